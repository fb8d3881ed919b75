"""Plays the life cycles of claims: each report of a worker, in each state of its claim.

A queue gives a task to whoever asks, so the workers of the usual load are the successors and the third clients. The
scripts steer them through the board.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.facet_values import PRIORITIES, UNNUMBERED
from kingslayer.api.facets import Claim, Task
from kingslayer.api.features import EXACT_RETRIES, SINGLE_END, UNIQUE_IDS, Features
from kingslayer.checkers.life_cycles import NOTHING, Cycle, State
from kingslayer.history.op import AGAIN, FORMER, Call
from kingslayer.workloads.life_cycles import Timed
from kingslayer.workloads.stage import TICK_S, Actor, Do, Play, Script, Until
from kingslayer.workloads.task_client import Board, plain_task, report
from kingslayer.workloads.workload import RETURN_S

DEATHS: Final = 3
"""The number of workers that a poison task kills. With `exact_retries`, it has too few retries to reach the last."""


class TaskCycles(Timed):
    """The life cycles of claims, a task that kills its workers, and requests that are sent twice."""

    def __init__(
        self, cycles: Sequence[Cycle], board: Board, features: Features, timeout_s: float, wanted: str
    ) -> None:
        super().__init__(cycles, timeout_s, features.redelivery_s or RETURN_S, 1, is_shared=False, wanted=wanted)
        self._board, self._features, self._timeout_s = board, features, timeout_s
        self._names = (f"cycle{number}" for number in itertools.count(1))

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return first the scripts that need other workers to ask for tasks, and then those that need them to stop."""
        moments = [(cycle, at) for cycle, at in self.moments() if cycle.state is not State.RETAKEN]
        busy: list[Script] = [partial(self._play, cycle, at) for cycle, at in moments if (at or 0) <= 0]
        ends = [f for state, f in self.cycles if state is State.HELD and f != "heartbeat"]
        busy[:0] = [self._poison] * self.expires
        busy += [self._submit_twice] * self._features.keeps(UNIQUE_IDS)
        busy += [self._fail_twice] * (Cycle(State.FINISHED, "fail") in self.cycles)
        busy += [partial(self._end_twice, f) for f in ends if self._features.keeps(SINGLE_END)]
        reaped: list[Script] = [partial(self._play, cycle, at) for cycle, at in moments if (at or 0) > 0]
        return [busy, reaped, [self._retake] * any(each.state is State.RETAKEN for each in self.cycles)]

    def _play(self, cycle: Cycle, at: float | None, holder: Actor) -> Play[bool]:
        if not (yield from self.lead_in(at)):
            return True
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        (state, f), (claim, asked_s) = cycle, found
        if state is State.TAKEN:
            return (yield from self._outlast(holder, claim, asked_s, f))
        if state is State.FINISHED:
            if (yield _report(holder, claim, "complete")) != "ok":
                return False
            return (yield _report(holder, claim, f, AGAIN)) is not None
        is_reaped, got_s = (at or 0) > 0, self.now_s
        yield Until(asked_s + 0.8 * self.ttl_s * is_reaped)
        with self._paused() if is_reaped else nullcontext():
            yield from self.age(state, at, asked_s, got_s)
            is_taken, sent_s = self._board.claims[claim.task] > 1, self.now_s
            outcome = yield _report(holder, claim, f)
        if (f, outcome) == ("heartbeat", "ok"):
            yield Until(sent_s + 0.9 * self.ttl_s)
            yield _report(holder, claim, "complete")
        return outcome is not None and not (is_taken and is_reaped)

    def _outlast(self, holder: Actor, claim: Claim, asked_s: float, f: str) -> Play[bool]:
        """Report while a successor has the task, and again when the successor is done with it."""
        board = self._board
        with self._kept(claim):
            yield Until(asked_s + self.patience_s, lambda: board.claims[claim.task] > 1)
            self.note_return(asked_s)
            if f == NOTHING or board.claims[claim.task] == 1:
                return True
            outcome = yield _report(holder, claim, f)
            yield Until(self.now_s + 0.4 * self.ttl_s)
        if outcome == "fail":
            yield Until(self.now_s + self.ttl_s, lambda: claim.task not in board.left)
            yield _report(holder, claim, f)
        return outcome is not None

    def _retake(self, holder: Actor) -> Play[bool]:
        """Get a task a second time, and report on the first claim."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, asked_s = found
        yield Until(asked_s + 0.8 * self.ttl_s)
        with self._paused():
            yield Until(asked_s + 1.1 * self.ttl_s)
            while self._board.claims[claim.task] == 1 and self.now_s < asked_s + self._retake_s():
                if (new := (yield from self._claim(holder))) and new.task == claim.task:
                    break
                yield _report(holder, new, "complete") if new else Until(self.now_s + 2 * TICK_S)
            else:
                return self._board.claims[claim.task] == 1
        for state, f in self.cycles:
            is_new = new.epoch == UNNUMBERED or new.epoch != claim.epoch  # a queue may return the same claim again
            if state is State.RETAKEN and new.worker == claim.worker and is_new:
                yield _report(holder, claim, f, FORMER)
        yield Until(self.now_s + 0.3 * self.ttl_s)
        return (yield _report(holder, new, "complete")) is not None and new.worker == claim.worker

    def _retake_s(self) -> float:
        """Return how long a worker asks for its own task. A queue may prefer to give it to any other."""
        return min(self.patience_s, 3 * self.return_s + (self._features.redelivery_s or 0))

    def _fail_twice(self, holder: Actor) -> Play[bool]:
        """Report a failure, and repeat that at once, and when a successor has the task."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, _ = found
        with self._kept(claim):
            if (yield _report(holder, claim, "fail")) != "ok":
                return False
            yield _report(holder, claim, "fail", AGAIN)
            wait_s = 2 * self.ttl_s + (self._features.redelivery_s or 0)
            yield Until(self.now_s + wait_s, lambda: self._board.claims[claim.task] > 1)
            yield _report(holder, claim, "fail", AGAIN)
            yield Until(self.now_s + 0.4 * self.ttl_s)
        return True

    def _end_twice(self, f: str, holder: Actor) -> Play[bool]:
        """End a claim with `f`, and then complete it with another result."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, _ = found
        with self._paused():  # once a successor has the task, another check refuses the report
            is_ended = (yield _report(holder, claim, f)) == "ok"
            outcome = (yield Do(holder, report(claim, "complete", -1, AGAIN), is_owners=True)) if is_ended else None
        return outcome is not None

    def _submit_twice(self, holder: Actor) -> Play[bool]:
        """Submit a task again while a worker has it."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, _ = found
        yield _submit(holder, self._board.tasks[claim.task])
        yield Until(self.now_s + 0.4 * self.ttl_s)
        return (yield _report(holder, claim, "complete")) is not None

    def _poison(self, holder: Actor) -> Play[bool]:
        """Submit a task of which each worker dies."""
        task, board, is_counted = self._task(), self._board, self._features.keeps(EXACT_RETRIES)
        task = replace(task, retries_max=DEATHS - 2) if is_counted else task
        board.deaths[task.id] = DEATHS
        if (yield _submit(holder, task)) != "ok":
            return False
        if is_counted:
            yield Until(self.now_s + 2 * self.patience_s, lambda: board.claims[task.id] >= DEATHS - 1)
            wait_s = min(self.return_s, self.patience_s) + self.ttl_s + (self._features.redelivery_s or 0)
            yield Until(self.now_s + wait_s, lambda: board.claims[task.id] >= DEATHS)
        return True

    def _fresh_claim(self, holder: Actor) -> Play[tuple[Claim, float] | None]:
        """Return the first claim of a task that may be retried, and when it was asked for. Finish other tasks."""
        board, end_s = self._board, self.now_s + self.patience_s
        for turn in itertools.count():
            yield Until(end_s, lambda: not board.pauses)
            if self.now_s >= end_s or (turn % 10 == 0 and (yield _submit(holder, self._task())) != "ok"):
                break
            asked_s = self.now_s
            if (claim := (yield from self._claim(holder))) is None:
                yield Until(self.now_s + TICK_S * (1 + turn / 10))
            elif board.kills(claim):
                continue
            elif board.claims[claim.task] == 1 and _can_return(board.tasks.get(claim.task)):
                return claim, asked_s
            else:
                yield Until(end_s, partial(_is_free, board, claim))
                yield _report(holder, claim, "complete")
        return None

    def _claim(self, holder: Actor) -> Play[Claim | None]:
        skills = ["cpu", "gpu"] * ("capabilities" in self._features)
        outcome = yield Do(holder, lambda: Call("claim", None, {"worker": _name(holder), "capabilities": skills}))
        return self._board.held[_name(holder)].pop() if outcome == "ok" else None

    def _task(self) -> Task:
        """Return a new task. No backlog of more urgent ones may keep it waiting."""
        task = plain_task(next(self._names), self._timeout_s)
        return replace(task, priority=PRIORITIES - 1) if "priorities" in self._features else task

    @contextmanager
    def _paused(self) -> Iterator[None]:
        self._board.pauses += 1
        yield
        self._board.pauses -= 1

    @contextmanager
    def _kept(self, claim: Claim) -> Iterator[None]:
        self._board.kept.add(claim.task)
        yield
        self._board.kept.remove(claim.task)


def _can_return(task: Task | None) -> bool:
    return task is not None and task.deadline_s is None and task.retries_max > 1 and not task.excluded


def _is_free(board: Board, claim: Claim) -> bool:
    return claim.task not in board.kept


def _name(actor: Actor) -> str:
    return f"cycle-w{actor.process}"


def _submit(actor: Actor, task: Task) -> Do:
    return Do(actor, Call("submit", task.id, msgspec.to_builtins(task)))


def _report(actor: Actor, claim: Claim, f: str, mark: dict[str, Any] | None = None) -> Do:
    return Do(actor, report(claim, f, 0, mark), is_owners=True)
