"""The final phase of `task-claim`: workers claim and complete the remaining tasks.

The ledger decides from what the clients have seen which tasks are owed. The drain ends when no task is owed, or when
the queue has been empty for long enough to call the rest lost.

The checker of lost tasks needs an empty queue for `delivery.wait_s`.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from kingslayer.checkers.tasks.ledger import LONGER_MAX_S, Fate
from kingslayer.checkers.tasks.redelivery import Redelivery
from kingslayer.generator import Context, Generator, Source, Wait, on_keys
from kingslayer.history.op import DISCONNECT, Call, EventType
from kingslayer.primitives import tasks as promises
from kingslayer.units import SECOND_NS
from kingslayer.workloads.tasks.client import Board, report
from kingslayer.workloads.workload import MARGIN

POLL_NS: Final = SECOND_NS // 4
"""The pause between two claims of one worker on an empty queue."""
SLOW_POLL_NS: Final = SECOND_NS
"""The pause once a task keeps coming back. The polls may use up a rate limit, and leave nothing for completions."""
EAGER_NS: Final = 3 * SECOND_NS
"""For this long, a worker that waits for a certain task asks five times as often.

That outlasts a claim with the default timeout. Through a claim of a minute, such a rate would only load the server.
"""
AGAIN_MAX: Final = 20
"""The number of claims of a completed task after which the final phase gives up."""
SLOW_NS: Final = SECOND_NS // 2
"""A completion that is refused after this long has probably expired in the server's backlog.

It is half of the default timeout of a claim.
"""
OPEN_MIN: Final = 2
"""The lowest limit for open requests. One request that hangs must not stop the drain."""
_DEPEND_ON_STATUS: Final = (Fate.BACKING_OFF, Fate.USED_UP, Fate.STILL_CLAIMED, Fate.MAYBE_COMPLETED)


def drain_queue(board: Board, delivery: Redelivery, delay_s: float, skills: Sequence[str]) -> Generator:
    """Claim and complete all tasks. Wait `delay_s` longer for abandoned ones, unless they were seen to return soon.

    A service that can be asked for each task needs no such wait: workers ask until its status says that it has ended.
    """
    needs_open_claims = "claim_by_name" not in delivery.features or promises.LASTING_STATUS not in board.ledger.promised
    if needs_open_claims:
        return _Drain(board, delivery, delay_s, skills)
    # A task whose submit had no answer need not exist. Each of the others gets one worker.
    acknowledged = set(board.acknowledged)
    left = [task for task in board.left if task in acknowledged and _can_await(board, task)]
    return on_keys(lambda: left, 1, lambda task: _DrainOne(board, task, skills))


def _can_await(board: Board, task: str) -> bool:
    """Return whether each claim that may have a task ends soon enough for the run to wait."""
    return board.ledger.longer_s(board.tasks[task]) <= LONGER_MAX_S


@dataclass
class _DrainOne(Generator, Source):
    """Claims and completes one task, until its status says that it has ended."""

    board: Board
    task: str
    skills: Sequence[str]
    _is_status_turn: bool = False
    _due_ns: int = 0
    _eager_until_ns: int | None = None

    def start(self, random: Random) -> Source:
        return _DrainOne(self.board, self.task, self.skills)

    def next(self, context: Context) -> Call | Wait | None:
        """Complete the task if this worker has it. Otherwise alternate between a status and a claim."""
        name = f"drain w{context.process}"
        if self.task not in self.board.left:
            return None
        if claims := self.board.held.get(name):
            return report(claims.pop(), "complete", name)
        if context.time_ns < self._due_ns:
            return Wait(self._due_ns)
        self._is_status_turn = not self._is_status_turn
        if self._is_status_turn:
            return Call("status", self.task)

        if self._eager_until_ns is None:
            self._eager_until_ns = context.time_ns + EAGER_NS
        pause_ns = POLL_NS // 5 if context.time_ns < self._eager_until_ns else POLL_NS
        self._due_ns = context.time_ns + pause_ns
        return Call("claim", self.task, {"worker": name, "capabilities": [*self.skills]})


@dataclass
class _Backlog:
    """Limits the open requests once claims expire while their completions wait at the server.

    The final phase has no rate. With 20 workers on a server that manages ten requests a second, each completion would
    wait for two seconds and be refused, so the queue would never become empty.
    """

    _limit: float = math.inf
    _sent_ns: dict[int, int] = field(default_factory=dict)
    _refused: dict[int, int] = field(default_factory=dict)
    """By worker, when its refused completion was sent."""

    def add(self, call: Call, context: Context) -> None:
        """Count a request as open until it ends."""
        self._sent_ns[context.worker] = context.time_ns
        context.on_end.append(partial(self._ended, context.worker, call.f))

    def has_room(self, context: Context) -> bool:
        """Return whether a worker may send a request. If its completion came too late, lower the limit first.

        The new limit is the number of the other workers' open requests, so each late completion takes one worker out.
        """
        sent_ns = self._refused.pop(context.worker, None)
        if sent_ns is not None and context.time_ns - sent_ns > SLOW_NS:
            self._limit = max(OPEN_MIN, min(self._limit, len(self._sent_ns)))
        return len(self._sent_ns) < self._limit

    def _ended(self, worker: int, f: str, outcome: EventType) -> None:
        """Count a request as closed. Remember a refused completion, so that `has_room` can see how long it took."""
        sent_ns = self._sent_ns.pop(worker)
        if f == "complete" and outcome == "fail":
            self._refused[worker] = sent_ns


@dataclass
class _Drain(Generator, Source):
    """Lets all workers claim any task and complete it, for as long as a task is owed and may still come."""

    board: Board
    delivery: Redelivery
    delay_s: float
    skills: Sequence[str]
    _next_status_ns: dict[str, int] = field(default_factory=dict)
    _owed: list[str] | None = None
    _due_ns: dict[int, int] = field(default_factory=dict)
    _disconnected: set[int] = field(default_factory=set)
    _backlog: _Backlog = field(default_factory=_Backlog)
    _poll_ns: int = POLL_NS
    _idle_s: float = 0.0
    _empty_claims: int = 0
    _empty_ns: int = 0
    _has_claim_error: bool = False
    _has_status_error: bool = False

    def start(self, random: Random) -> Source:
        return _Drain(self.board, self.delivery, self.delay_s, self.skills)

    def next(self, context: Context) -> Call | Wait | None:
        """Return a worker's next step, and count a call as an open request."""
        step = self._choose(context)
        if type(step) is Call:
            self._backlog.add(step, context)
        return step

    def _choose(self, context: Context) -> Call | Wait | None:
        """Return a worker's next call or wait; None when the drain is over."""
        board = self.board
        name = f"drain-w{context.process}"
        # First complete what the worker has, also under its name from the main phase.
        if claims := board.held.get(name) or board.held.get(f"w{context.process}"):
            claim = claims.pop()
            self._due_ns[context.worker] = 0
            if board.claims[claim.task] > AGAIN_MAX // 2:
                self._poll_ns = SLOW_POLL_NS
            if board.claims[claim.task] > AGAIN_MAX:  # completions have no effect, so the drain would never end
                self._owed = []
            return report(claim, "complete", 0)
        if disconnect := self._disconnect(context):
            return disconnect

        self._count_idle_time(context.time_ns)
        owed = self._last_owed()
        if owed is None or self._is_patience_over():
            return None
        if not self._backlog.has_room(context):
            return Wait(context.time_ns + POLL_NS)
        return self._probe(context, name, owed)

    def _probe(self, context: Context, worker_name: str, owed_task: str) -> Call | Wait:
        """Return a claim or, once a second, a status of the owed task, which may be dead by now."""
        # If everything fails, send only claims. An outage is proved once each node has failed an operation, and the
        # rare statuses would take minutes to reach each node.
        is_down = self._has_claim_error and self._has_status_error
        is_status_due = context.time_ns >= self._next_status_ns.get(owed_task, 0)
        if self._can_read_status(owed_task) and is_status_due and not is_down:
            self._next_status_ns[owed_task] = context.time_ns + SECOND_NS
            context.on_end.append(self._status_ended)
            return Call("status", owed_task)

        due_ns = self._due_ns.get(context.worker, 0)
        if context.time_ns < due_ns:
            return Wait(due_ns)
        self._due_ns[context.worker] = context.time_ns + self._poll_ns
        context.on_end.append(self._claim_ended)
        return Call("claim", None, {"worker": worker_name, "capabilities": [*self.skills]})

    def _status_ended(self, outcome: EventType) -> None:
        """Remember whether the last status failed; see `_probe`."""
        self._has_status_error = outcome != "ok"

    def _claim_ended(self, outcome: EventType) -> None:
        """Restart the idle time if a claim may have got a task, because the queue was then not known to be empty."""
        self._has_claim_error = outcome == "info"
        if outcome != "fail":
            self._idle_s = 0.0

    def _count_idle_time(self, now_ns: int) -> None:
        """Accumulate how long claims have found the queue empty, as the checker's `asked_for` measures it."""
        is_still_empty = self.board.empty_claims > self._empty_claims > 0
        if is_still_empty:
            # One gap counts for a tenth of the wait at most, so that a stall cannot fill it.
            self._idle_s += min((now_ns - self._empty_ns) / SECOND_NS, self.delivery.wait_s / 10)
        if self.board.empty_claims != self._empty_claims:
            self._empty_claims = self.board.empty_claims
            self._empty_ns = now_ns

    def _is_patience_over(self) -> bool:
        """Return whether the queue has been empty for long enough to give up on each owed task."""
        awaited = (task for task in reversed(self._owed or ()) if self._idle_s < self._patience_s(task))
        return not any(map(self._is_owed, awaited))

    def _wait_s(self, task: str) -> float:
        """Return for how long the checker needs an empty queue to call a task lost."""
        board = self.board
        longer_s = board.ledger.longer_s(board.tasks[task]) if _can_await(board, task) else 0.0
        return self.delivery.wait_s + longer_s

    def _patience_s(self, task: str) -> float:
        """Return for how long the queue must be empty before workers give up on a task.

        An abandoned task gets `delay_s` more, unless the queue was seen to look for such tasks often.
        MARGIN lets workers ask a little longer than the checker needs.
        """
        wait_s = self._wait_s(task)
        may_be_claimed = task in self.board.claims or self.board.has_unknown_claims
        # The board has measured how often the queue's reaper runs.
        if may_be_claimed and self.board.period_s >= self.delivery.wait_s / 2:
            return MARGIN * wait_s + self.delay_s
        return MARGIN * wait_s

    def _last_owed(self) -> str | None:
        """Return a task that must still be handed out, preferably one that was claimed before."""
        if self._owed is None:
            self._owed = sorted(self.board.acknowledged, key=self.board.claims.__contains__)
        while self._owed and not self._is_owed(self._owed[-1]):
            self._owed.pop()
        return self._owed[-1] if self._owed else None

    def _is_owed(self, task: str) -> bool:
        """Return whether the ledger says that a task must be handed out, or may say so after its next status."""
        board = self.board
        # Waiting proves nothing about a task whose deadline would pass meanwhile.
        by_s = board.ledger.now_s + max(0.0, self._wait_s(task) - self._idle_s)
        fate = board.ledger.fate(board.tasks[task], by_s)
        if fate in _DEPEND_ON_STATUS and self._can_read_status(task):
            # Keep it until the drain has asked for its status, and the ledger has an answer.
            return task not in self._next_status_ns or not board.ledger.entries[task].state
        return fate is Fate.OWED

    def _can_read_status(self, task: str) -> bool:
        """Return whether a status may explain why a task is missing. Only a task that was claimed can have ended."""
        board = self.board
        return promises.STATUS in board.ledger.promised and task in board.claims and board.has_id(task)

    def _disconnect(self, context: Context) -> Call | None:
        """Return the call that ends a worker's abandoned claims, if only the end of its connection does that.

        Each worker is considered once, because one disconnect ends all of its claims.
        """
        board = self.board
        if promises.DISCONNECT not in board.ledger.promised or context.worker in self._disconnected:
            return None
        self._disconnected.add(context.worker)
        for task in board.acknowledged:
            if board.ledger.fate(board.tasks[task], board.ledger.now_s) is Fate.STILL_CLAIMED:
                worker = board.ledger.entries[task].attempts[-1].worker
                is_own_claim = worker.endswith(f"w{context.process}")
                if is_own_claim:
                    context.on_end.append(self._forget_owed)
                    return Call(DISCONNECT, task, {"worker": worker})
        return None

    def _forget_owed(self, outcome: EventType) -> None:
        """Have the owed tasks listed anew, because a disconnect has ended claims."""
        self._owed = None
