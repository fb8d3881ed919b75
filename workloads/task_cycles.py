"""Plays the life cycles of claims: each report of a worker, in each state of its claim.

A queue gives a task to whoever asks, so the workers of the usual load are the successors and the third clients. The
scripts steer them through the board.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.facet_values import PRIORITIES, UNNUMBERED
from kingslayer.api.facets import Claim, Task
from kingslayer.api.features import Features
from kingslayer.checkers.life_cycles import NOTHING, PREFIX, Cycle, State
from kingslayer.checkers.tasks.ledger import Fate
from kingslayer.checkers.tasks.specification import DISPATCH_S
from kingslayer.history.op import AGAIN, DISCONNECT, FORMER, Call, EventType
from kingslayer.promises import tasks as promises
from kingslayer.promises.facts import RETURN_S
from kingslayer.workloads.life_cycles import Timed
from kingslayer.workloads.stage import TICK_S, Actor, Do, Play, Script, Until
from kingslayer.workloads.task_client import Board, plain_task, report

LAST_ATTEMPT: Final = 3
"""Workers complete a task at this claim. Many queues have a limit of three attempts, or a back-off that grows."""
LONGER_S: Final = 2.5
"""A claim outlasts the back-off by this much to test `fail`: the specification's grace period, and a few claims."""
LONG_CLAIM_MAX_S: Final = 8.0
"""The longest timeout for that test. The checkers allow any task ten seconds more than the run's timeout."""


class TaskCycles(Timed):
    """The life cycles of claims, a task that kills its workers, and requests that are sent twice."""

    def __init__(
        self, cycles: Sequence[Cycle], board: Board, features: Features, timeout_s: float, wanted: str
    ) -> None:
        delay_s = max(DISPATCH_S, features.redelivery_s or RETURN_S)
        super().__init__(cycles, timeout_s, delay_s, 1, is_shared=False, wanted=wanted)
        self._board = board
        self._renamings = 0
        self._reports = [f for state, f in cycles if state is State.HELD]
        self._features = features
        self._promised = board.ledger.promised
        self._timeout_s = timeout_s
        self._names = (f"{PREFIX}{number}" for number in itertools.count(1))

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return first the scripts that need other workers to ask for tasks, and then those that need them to stop."""
        self._board.is_lean = not self._board.is_lean  # every other round has a backlog, which priorities need
        promised = self._promised
        reports = self._reports
        moments = [(cycle, at) for cycle, at in self.moments() if cycle.state is not State.RETAKEN]

        if self.only:
            return self._phases_of(self.only, moments)

        busy: list[Script] = []
        if self.expires:
            busy.append(self._poison)
        if self.expires and promises.FENCED_REPORTS in promised:
            busy += [partial(self._outwait, f) for f in reports if f != "fail"]
            busy.append(partial(self._report_between_claims, reports))
        if promises.RETRY_LIMIT in promised:
            busy.append(self._use_up_retries)
        busy += [partial(self._play, cycle, at) for cycle, at in moments if (at or 0) <= 0]
        if promises.DISCONNECT in promised:
            busy.append(self._disconnect)
        if promises.UNIQUE_IDS in promised:
            busy.append(self._submit_twice)
        if Cycle(State.FINISHED, "fail") in self.cycles:
            busy.append(self._fail_twice)
        if promises.SINGLE_END in promised:
            busy.append(partial(self._end_twice, "complete", "complete"))
        if Cycle(State.FINISHED, "fail") in self.cycles or (promises.SINGLE_END in promised and "fail" in reports):
            busy += [partial(self._end_twice, "fail", f) for f in reports if f != "fail"]

        phases: list[list[Script]] = [busy, [partial(self._play, cycle, at) for cycle, at in moments if (at or 0) > 0]]
        if any(cycle.state is State.RETAKEN for cycle in self.cycles):
            phases.append([self._retake])
        if promises.UNIQUE_IDS in promised and len(self._players) > 1:
            phases.append([self._submit_at_once])
        if promised.can_test(promises.RETRY):
            phases.append([self._fail_early])
        if promises.SINGLE_END in promised and self._board.ledger.keeps_dead_tasks and "fail" in reports:
            phases.append([partial(self._report_when_dead, reports)])
        return phases

    def _phases_of(self, only: Cycle, moments: Sequence[tuple[Cycle, float | None]]) -> list[list[Script]]:
        """Return the phases with the scripts that send one report in one state."""
        busy: list[Script] = [partial(self._play, cycle, at) for cycle, at in moments if (at or 0) <= 0]
        paused: list[Script] = [partial(self._play, cycle, at) for cycle, at in moments if (at or 0) > 0]
        if only.state is State.FINISHED and "fail" in self._reports:
            busy.append(self._fail_twice if only.f == "fail" else partial(self._end_twice, "fail", only.f))
        if any(cycle.state is State.RETAKEN for cycle in self.cycles):
            paused.append(self._retake)
        return [busy, paused]

    def _play(self, cycle: Cycle, at: float | None, holder: Actor) -> Play[bool]:
        if not (yield from self.lead_in(at)):
            return True
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        state, f = cycle
        claim, asked_s = found
        if state is State.TAKEN:
            return (yield from self._outlast(holder, claim, asked_s, f))
        if state is State.FINISHED:
            if (yield reporting(holder, claim, "complete")) != "ok":
                return False
            return (yield reporting(holder, claim, f, AGAIN)) is not None
        is_reaped = (at or 0) > 0
        got_s = self.now_s
        yield Until(asked_s + 0.8 * self.ttl_s * is_reaped)
        with self._paused() if is_reaped else nullcontext():
            yield from self.age(state, at, asked_s, got_s)
            # A status may make the queue notice the expiry, so only one of the reports gets one first.
            if is_reaped and f == "complete" and promises.STATUS in self._promised:
                yield Do(None, Call("status", claim.task), before_s=self.now_s + self.ttl_s)
            is_taken = self._board.claims[claim.task] > 1
            sent_s = self.now_s
            outcome = yield reporting(holder, claim, f)
        # A claim that was renewed at once is abandoned, because a heartbeat may remove the timeout.
        if (f, outcome) == ("heartbeat", "ok") and state is not State.HELD:
            yield Until(sent_s + 0.9 * self.ttl_s)
            yield reporting(holder, claim, "complete")
        elif (f, outcome) == ("heartbeat", "fail") and is_reaped:
            yield from self._insist(holder, claim, f)
        return outcome is not None and not (is_taken and is_reaped)

    def _outlast(self, holder: Actor, claim: Claim, asked_s: float, f: str) -> Play[bool]:
        """Report while a successor has the task, and again when the successor is done with it."""
        board = self._board
        with self._kept(claim.task):
            yield Until(asked_s + self.patience_s, lambda: board.claims[claim.task] > 1)
            self.note_return(asked_s)
            if f == NOTHING or board.claims[claim.task] == 1:
                return True
            yield Until(self.now_s + 0.001)  # in virtual time, the report would tie with the successor's claim
            outcome = yield reporting(holder, claim, f)
            yield Until(self.now_s + 0.4 * self.ttl_s)
        if outcome is not None:
            yield Until(self.now_s + self.ttl_s, lambda: claim.task not in board.left)
            yield reporting(holder, claim, f)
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
                yield reporting(holder, new, "complete") if new else Until(self.now_s + 2 * TICK_S)
            else:
                return self._board.claims[claim.task] == 1
        for state, f in self.cycles:
            is_new = new.epoch == UNNUMBERED or new.epoch != claim.epoch  # a queue may return the same claim again
            if state is State.RETAKEN and new.worker == claim.worker and is_new:
                yield reporting(holder, claim, f, FORMER)
        yield Until(self.now_s + 0.3 * self.ttl_s)
        return (yield reporting(holder, new, "complete")) is not None and new.worker == claim.worker

    def _retake_s(self) -> float:
        """Return how long a worker asks for its own task. A queue may prefer to give it to any other."""
        return min(self.patience_s, 3 * self.return_s + (self._features.redelivery_s or 0))

    def _fail_twice(self, holder: Actor) -> Play[bool]:
        """Report a failure, and repeat that at once, and when a successor has the task."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, _ = found
        with self._kept(claim.task):
            if (yield reporting(holder, claim, "fail")) != "ok":
                return False
            yield reporting(holder, claim, "fail", AGAIN)
            wait_s = 2 * self.ttl_s + (self._features.redelivery_s or 0)
            yield Until(self.now_s + wait_s, lambda: self._board.claims[claim.task] > 1)
            yield reporting(holder, claim, "fail", AGAIN)
            yield Until(self.now_s + 0.4 * self.ttl_s)
        return True

    def _end_twice(self, f: str, then: str, holder: Actor) -> Play[bool]:
        """End a claim with `f`, and then report on it again. A second completion has another result."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, _ = found
        with self._paused():  # once a successor has the task, another check refuses the report
            if (yield reporting(holder, claim, f)) != "ok":
                return False
            if then == "complete" and promises.STATUS in self._promised:
                yield Do(None, Call("status", claim.task), before_s=self.now_s + self.ttl_s)
            outcome = yield Do(holder, report(claim, then, -1, AGAIN), is_owners=True)
        if then == "heartbeat" and (outcome == "fail" or promises.SINGLE_END in self._promised):
            yield from self._insist(holder, claim, then, AGAIN)
        return outcome is not None

    def _report_when_dead(self, reports: Sequence[str], holder: Actor) -> Play[bool]:
        """Fail the only attempt of a task. Then send each report, and see whether the task stays dead."""
        task = replace(self._task(), retries_max=0)
        claim = yield from self._submit_and_claim(holder, task)
        if claim is None or (yield reporting(holder, claim, "fail")) != "ok":
            return False
        for f in reports:
            yield reporting(holder, claim, f, AGAIN)
            yield Do(holder, Call("status", task.id))
        return True

    def _submit_twice(self, holder: Actor) -> Play[bool]:
        """Submit a task again while a worker has it."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, _ = found
        yield submitting(holder, self._board.tasks[claim.task])
        yield Until(self.now_s + 0.4 * self.ttl_s)
        return (yield reporting(holder, claim, "complete")) is not None

    def _submit_at_once(self, holder: Actor) -> Play[bool]:
        """Let two clients submit one task at the same moment. task_races.py has all other races."""
        task = self._task()
        outcomes: list[EventType] = []
        with self._kept(task.id):
            yield submitting(holder, task)._replace(actor=None, on_end=outcomes.append)
            yield submitting(holder, task)._replace(is_burst=True)
            yield Until(self.now_s + self.patience_s, lambda: outcomes)
        return True

    def _poison(self, holder: Actor) -> Play[bool]:
        """Submit a task of which each worker dies."""
        board = self._board
        is_counted = promises.EXACT_RETRIES in self._promised
        task = replace(self._task(), retries_max=LAST_ATTEMPT - 2) if is_counted else self._task()
        board.deaths[task.id] = LAST_ATTEMPT - 1
        if (yield submitting(holder, task)) != "ok":
            return False
        if is_counted:
            yield from self._await_one_claim_too_many(task)
        return True

    def _use_up_retries(self, holder: Actor) -> Play[bool]:
        """Submit a task with few retries, for which each worker reports a failure."""
        task = replace(self._task(), retries_max=LAST_ATTEMPT - 2)
        self._board.doomed.add(task.id)
        if (yield submitting(holder, task)) != "ok":
            return False
        yield Until(self.now_s + self.patience_s, lambda: self._board.claims[task.id])
        for claims in range(2, LAST_ATTEMPT + 1):
            wait_s = (self._features.redelivery_s or 0) + 0.5
            yield Until(self.now_s + wait_s, partial(_has_claims, self._board, task.id, claims))
        return True

    def _await_one_claim_too_many(self, task: Task) -> Play[None]:
        yield Until(self.now_s + 2 * self.patience_s, partial(_has_claims, self._board, task.id, LAST_ATTEMPT - 1))
        yield Until(self.now_s + self.patience_s, lambda: self.return_s < math.inf)
        wait_s = min(self.return_s, self.patience_s) + self.ttl_s + (self._features.redelivery_s or 0)
        yield Until(self.now_s + wait_s, partial(_has_claims, self._board, task.id, LAST_ATTEMPT))

    def _outwait(self, f: str, holder: Actor) -> Play[bool]:
        """Repeat a report while a successor abandons the task. The task must come back all the same."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, asked_s = found
        board = self._board
        board.deaths[claim.task] = 1
        yield Until(asked_s + self.patience_s, partial(_has_claims, board, claim.task, 2))
        if board.claims[claim.task] == 2:
            yield from self._insist(holder, claim, f)
        return True

    def _insist(
        self, holder: Actor, claim: Claim, f: str, mark: dict[str, Any] | None = None, *, claims: bool = False
    ) -> Play[None]:
        """Repeat a report that must have no effect, until the task is handed out again or is overdue.

        Args:
            claims: the worker itself asks for tasks after each report.
        """
        board = self._board
        is_back = partial(_has_claims, board, claim.task, board.claims[claim.task] + 1)
        # Without a declared back-off, no wait is long enough to decide.
        end_s = self.now_s
        if self._features.redelivery_s:
            end_s += self.ttl_s + max(DISPATCH_S, self._features.redelivery_s) + LONGER_S

        while (yield reporting(holder, claim, f, mark)) is not None:
            if self.now_s >= end_s or board.ledger.fate(board.tasks[claim.task]) is not Fate.OWED:
                return
            if claims and (other := (yield from self._claim(holder))):
                yield from self._work_on(holder, other)
            else:
                yield Until(self.now_s + 0.4 * self.ttl_s, is_back)
            if is_back():
                return

    def _report_between_claims(self, reports: Sequence[str], holder: Actor) -> Play[bool]:
        """Report after a successor has failed or timed out, and before a third worker has the task."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        claim, asked_s = found
        board = self._board
        if "fail" in reports:
            board.doomed.add(claim.task)
        else:
            board.deaths[claim.task] = 1
        with self._kept(claim.task):
            yield Until(asked_s + self.patience_s, partial(_has_claims, board, claim.task, 2))
        with self._paused():
            attempts = board.ledger.entries[claim.task].attempts
            yield Until(self.now_s + 1.1 * self.ttl_s, lambda: attempts[-1].is_given_back)
            board.doomed.discard(claim.task)
            for f in reports:
                yield reporting(holder, claim, f)
            if "heartbeat" in reports:  # while others pause, each heartbeat finds the task before a claim does
                yield from self._insist(holder, claim, "heartbeat", claims=True)
        return True

    def _disconnect(self, holder: Actor) -> Play[bool]:
        """Close the connection with a task."""
        if not (found := (yield from self._fresh_claim(holder))):
            return False
        return (yield reporting(holder, found[0], DISCONNECT)) is not None

    def _fail_early(self, holder: Actor) -> Play[bool]:
        """Fail a claim that would outlast the back-off, so that its timeout cannot be what brings the task back."""
        wait_s = (self._features.redelivery_s or 0) + LONGER_S
        can_choose = "timeouts" in self._features and not self._features.ttl_s
        if not can_choose or not self._timeout_s < wait_s <= LONG_CLAIM_MAX_S:
            return True
        task = replace(self._task(), timeout_s=float(math.ceil(wait_s)))  # some queues take only whole seconds
        claim = yield from self._submit_and_claim(holder, task)
        if claim is None or (yield reporting(holder, claim, "fail")) != "ok":
            return False
        yield Until(self.now_s + wait_s, partial(_has_claims, self._board, task.id, 2))
        return True

    def _submit_and_claim(self, holder: Actor, task: Task, *, is_burst: bool = False) -> Play[Claim | None]:
        """Submit a task while the other workers claim nothing, and return its first claim."""
        with self._paused():
            if (yield submitting(holder, task)._replace(is_burst=is_burst)) != "ok":
                return None
            return (yield from self._await_claim(holder, task, is_burst=is_burst))

    def _await_claim(self, holder: Actor, task: Task, *, is_burst: bool = False) -> Play[Claim | None]:
        """Return the first claim of a new task, with the task's own timeout. Complete the tasks that come before it."""
        end_s = self.now_s + self.patience_s
        while self.now_s < end_s and not self._board.claims[task.id]:
            if (yield self._claiming(holder, timeout_s=task.timeout_s)._replace(is_burst=is_burst)) != "ok":
                yield Until(self.now_s + TICK_S)
                continue
            claim = self._claims_of(holder).pop()
            if claim.task == task.id:
                return claim
            yield reporting(holder, claim, "complete")
        return None

    def _fresh_claim(self, holder: Actor) -> Play[tuple[Claim, float] | None]:
        """Return the first claim of a task that may be retried, and when it was asked for. Finish other tasks."""
        board = self._board
        end_s = self.now_s + self.patience_s
        task = None
        for turn in itertools.count():
            yield Until(end_s, lambda: not board.pauses)
            if self.now_s >= end_s:
                break
            if task is None or board.claims[task.id] or turn % 10 == 0:  # another worker was faster, or it is lost
                task = self._task()
                if (yield submitting(holder, task)) != "ok":
                    break
            asked_s = self.now_s
            if (claim := (yield from self._claim(holder))) is None:
                yield Until(self.now_s + TICK_S * (1 + turn / 10))
            elif board.claims[claim.task] == 1 and _can_return(board, claim.task):
                return claim, asked_s
            else:
                yield from self._work_on(holder, claim)
        return None

    def _work_on(self, holder: Actor, claim: Claim) -> Play[None]:
        """Do with a task what the other scripts expect of any worker."""
        board = self._board
        if not board.kills(claim):
            yield Until(self.now_s + self.patience_s, partial(_is_free, board, claim))
            yield reporting(holder, claim, "fail" if claim.task in board.doomed else "complete")

    def _claim(self, holder: Actor) -> Play[Claim | None]:
        outcome = yield self._claiming(holder)
        return self._claims_of(holder).pop() if outcome == "ok" else None

    def _claiming(self, actor: Actor, **details: float) -> Do:
        asked = {"capabilities": ["cpu", "gpu"] if "capabilities" in self._features else [], **details}
        return Do(actor, lambda: Call("claim", None, {"worker": self._name(actor), **asked}))

    def _claims_of(self, actor: Actor) -> list[Claim]:
        """Return the claims that an actor has got, and that no script has taken from this list yet."""
        return self._board.held.get(self._name(actor), [])

    def _name(self, actor: Actor) -> str:
        return f"cycle-w{actor.process}" + (f"-{self._renamings}" if self._renamings else "")

    def _task(self) -> Task:
        """Return a new task. No backlog of more urgent ones may keep it waiting."""
        task = plain_task(next(self._names), self._timeout_s)
        if "retries" in self._features and not self._board.ledger.keeps_dead_tasks:
            task = replace(task, retries_max=self._board.retries.choose())
        return replace(task, priority=PRIORITIES - 1) if "priorities" in self._features else task

    @contextmanager
    def _paused(self) -> Iterator[None]:
        self._board.pauses += 1
        yield
        self._board.pauses -= 1

    @contextmanager
    def _kept(self, task: str) -> Iterator[None]:
        self._board.kept.add(task)
        yield
        self._board.kept.remove(task)


def _can_return(board: Board, name: str) -> bool:
    task = board.tasks.get(name)
    if task is None or board.deaths[name]:
        return False
    return task.deadline_s is None and task.retries_max > 1 and not task.excluded


def _has_claims(board: Board, task: str, count: int) -> bool:
    return board.claims[task] >= count


def _is_free(board: Board, claim: Claim) -> bool:
    return claim.task not in board.kept


def submitting(actor: Actor, task: Task) -> Do:
    """Return the step in which an actor submits a task."""
    return Do(actor, Call("submit", task.id, msgspec.to_builtins(task)))


def reporting(actor: Actor, claim: Claim, f: str, mark: dict[str, Any] | None = None) -> Do:
    """Return the step in which the worker of a claim reports on it."""
    return Do(actor, report(claim, f, 0, mark), is_owners=True)
