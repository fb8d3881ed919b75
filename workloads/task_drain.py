"""The final phase of `task-claim`: workers claim and complete the remaining tasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from kingslayer.api.features import LASTING_STATUS
from kingslayer.checkers.tasks.redelivery import Redelivery
from kingslayer.generator import Context, Generator, Source, Wait, on_keys
from kingslayer.generator.base import SECOND_NS
from kingslayer.history.op import Call, EventType
from kingslayer.workloads.task_client import Board, report
from kingslayer.workloads.workload import MARGIN

POLL_NS: Final = SECOND_NS // 4
AGAIN_MAX: Final = 20
"""The number of redeliveries of a completed task after which the final phase gives up."""


def drain_queue(board: Board, delivery: Redelivery, delay_s: float, skills: Sequence[str]) -> Generator:
    """Claim and complete all tasks. Wait `delay_s` longer for abandoned ones, unless they were seen to return soon.

    A service that can be asked for each task needs no such wait: workers ask until its status says that it has ended.
    """
    if not delivery.features.keeps("claim_by_name", LASTING_STATUS):
        return _Drain(board, delivery, delay_s, skills)
    acknowledged = set(board.acknowledged)
    left = [task for task in board.left if task in acknowledged]
    return on_keys(lambda: left, 1, lambda task: _DrainOne(board, task, skills))


@dataclass
class _DrainOne(Generator, Source):
    """Claims and completes one task, until its status says that it has ended."""

    board: Board
    task: str
    skills: Sequence[str]
    _has_asked: bool = False
    _due_ns: int = 0

    def start(self, random: Random) -> Source:
        return _DrainOne(self.board, self.task, self.skills)

    def next(self, context: Context) -> Call | Wait | None:
        name = f"drain w{context.process}"
        if self.task not in self.board.left:
            return None
        if claims := self.board.held.get(name):
            return report(claims.pop(), "complete", name)
        if context.time_ns < self._due_ns:
            return Wait(self._due_ns)
        self._has_asked = not self._has_asked
        if self._has_asked:
            return Call("status", self.task)
        self._due_ns = context.time_ns + POLL_NS // 5
        return Call("claim", self.task, {"worker": name, "capabilities": [*self.skills]})


@dataclass
class _Drain(Generator, Source):
    board: Board
    delivery: Redelivery
    delay_s: float
    skills: Sequence[str]
    _asked_ns: dict[str, int] = field(default_factory=dict)
    _owed: list[str] | None = None
    _due_ns: dict[int, int] = field(default_factory=dict)
    _idle_s: float = 0.0
    _empty_claims: int = 0
    _empty_ns: int = 0
    _has_claim_error: bool = False
    _has_status_error: bool = False

    def start(self, random: Random) -> Source:
        return _Drain(self.board, self.delivery, self.delay_s, self.skills)

    def next(self, context: Context) -> Call | Wait | None:
        board, name = self.board, f"drain-w{context.process}"
        if claims := board.held.get(name) or board.held.get(f"w{context.process}"):
            claim, self._due_ns[context.worker] = claims.pop(), 0
            if board.claims[claim.task] > AGAIN_MAX:
                self._owed = []
            return report(claim, "complete", 0)
        self._count_idle_time(context.time_ns)
        if (owed := self._last_owed()) is None or self._idle_s >= self._patience_s(owed):
            return None
        can_ask = "status" in self.delivery.features and owed in board.claims and board.has_id(owed)
        is_down = self._has_claim_error and self._has_status_error  # rare statuses take minutes to reach each node
        if can_ask and not is_down and context.time_ns >= self._asked_ns.get(owed, 0):  # it may be dead by now
            self._asked_ns[owed] = context.time_ns + SECOND_NS
            board.states.pop(owed, None)
            context.on_end.append(self._asked)
            return Call("status", owed)
        if context.time_ns < (due_ns := self._due_ns.get(context.worker, 0)):
            return Wait(due_ns)
        self._due_ns[context.worker] = context.time_ns + POLL_NS
        context.on_end.append(self._claimed)
        return Call("claim", None, {"worker": name, "capabilities": [*self.skills]})

    def _asked(self, outcome: EventType) -> None:
        self._has_status_error = outcome != "ok"

    def _claimed(self, outcome: EventType) -> None:
        self._has_claim_error = outcome == "info"
        if outcome != "fail":
            self._idle_s = 0.0

    def _count_idle_time(self, now_ns: int) -> None:
        """Accumulate how long claims have found the queue empty, as the checker's `asked_for` measures it."""
        if self.board.empty_claims > self._empty_claims > 0:
            self._idle_s += min((now_ns - self._empty_ns) / SECOND_NS, self.delivery.wait_s / 10)
        if self.board.empty_claims != self._empty_claims:
            self._empty_claims, self._empty_ns = self.board.empty_claims, now_ns

    def _patience_s(self, task: str) -> float:
        wait_s = self.delivery.wait_s
        may_be_slow = task in self.board.claims and self.board.period_s >= wait_s / 2
        return MARGIN * wait_s + self.delay_s * may_be_slow

    def _last_owed(self) -> str | None:
        """Return a task that must still be handed out, preferably one that was claimed before."""
        if self._owed is None:
            self._owed = sorted(self.board.acknowledged, key=self.board.claims.__contains__)
        while self._owed and not self._is_owed(self._owed[-1]):
            self._owed.pop()
        return self._owed[-1] if self._owed else None

    def _is_owed(self, task: str) -> bool:
        board, delivery = self.board, self.delivery
        if task not in board.left or task in board.optional:
            return False
        may_be_claimed = task not in self._asked_ns or board.states.get(task, "claimed") == "claimed"
        is_watched = task in board.claims and board.has_id(task) and may_be_claimed
        if is_watched and delivery.must_not_stay_claimed(board.tasks[task], board.claims[task]):
            return True
        comes_back = delivery.expires or (task in board.disconnected and delivery.returns_on_disconnect)
        comes_back = delivery.retries_failures if task in board.failed else comes_back
        return board.claims[task] < (delivery.deliveries(board.tasks[task]) if comes_back else 1)
