"""Plays the life cycles of claims: each report of a worker, in each state of its claim.

A queue gives a task to whoever asks, so the workers of the usual load are the successors and the third clients. The
scripts steer them through the board.

A *report* is `complete`, `fail` or `heartbeat`. The *board* is the state that all clients share; `board.claims` counts
the claims of each task. An *offset* says when a worker reports on an expired claim: before (negative) or after
(positive) the moment at which the queue takes an abandoned task back.

The scripts are those of stage.py: a yielded `Request` evaluates to its outcome ("ok", "fail", or "info" for unknown),
or to None if it was not sent, as when an error has replaced the client that had the grant. `f` is the name of an
operation. AGAIN marks a call about a grant that its client has ended. FORMER marks one about the claim before its
current one.

The state TAKEN means that another worker has the task, RETAKEN that the same worker has got it anew, and FINISHED that
the claim was ended. NOTHING stands for a silent worker. A task is *dead* once it has used up its attempts. `ttl_s` is
the timeout of a claim, `return_s` the measured time until an abandoned task comes back (infinite until then), and
`patience_s` the longest wait for one event. `redelivery_s` is the longest back-off that the queue declares.

Some scripts need a promise of the queue:

- FENCED_REPORTS: a former worker's report changes nothing.
- SINGLE_END: after a completion or a failure, further reports about that claim change nothing.
- UNIQUE_IDS: a task that is submitted twice exists once.
- RETRY_LIMIT: failures use up the retries. With EXACT_RETRIES timeouts do too, and the dead task is kept.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any, Final, NamedTuple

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
from kingslayer.workloads.life_cycles import EXPIRED_TTLS, EXPIRING_TTLS, TimedStage
from kingslayer.workloads.stage import TICK_S, Actor, Play, Played, Request, Script, Until
from kingslayer.workloads.task_client import Board, plain_task, report

LAST_ATTEMPT: Final = 3
"""Workers complete a task at this claim. Many queues have a limit of three attempts, or a back-off that grows."""
LONGER_S: Final = 2.5
"""A claim outlasts the back-off by this much to test `fail`: the specification's grace period, and a few claims."""
LONG_CLAIM_MAX_S: Final = 8.0
"""The longest timeout for that test. The checkers allow any task ten seconds more than the run's timeout."""

_OBSERVE_TTLS: Final = 0.4
"""How long a script leaves a task alone after a request, as a share of the timeout.

If the request has wrongly freed the task, another worker gets it in this time, while the rightful claim is still valid.
"""
_RESUBMIT_TURNS: Final = 10
"""A script that has not got its task after this many claims submits another one. A fault may have lost the first."""


class _FreshClaim(NamedTuple):
    """The first claim of a task, and when it was asked for."""

    claim: Claim
    asked_s: float


class TaskCycles(TimedStage):
    """The life cycles of claims, a task that kills its workers, and requests that are sent twice."""

    def __init__(
        self, cycles: Sequence[Cycle], board: Board, features: Features, timeout_s: float, wanted: str
    ) -> None:
        # If the queue declares no back-off, scripts allow the generous RETURN_S for an abandoned task to come back.
        delay_s = max(DISPATCH_S, features.redelivery_s or RETURN_S)
        super().__init__(cycles, timeout_s, delay_s, roles=1, is_shared=False, wanted=wanted)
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
        # The user has asked for a single life cycle.
        if self.only:
            return self._phases_of(self.only)

        phases = [self._scripts_beside_workers(), self._cycle_scripts(after_return=True)]
        if any(cycle.state is State.RETAKEN for cycle in self.cycles):
            phases.append([self._retake])
        if promises.UNIQUE_IDS in promised and len(self._players) > 1:
            phases.append([self._submit_at_once])
        if promised.can_test(promises.RETRY):
            phases.append([self._fail_early])
        if promises.SINGLE_END in promised and self._board.ledger.keeps_dead_tasks and "fail" in reports:
            phases.append([partial(self._report_when_dead, reports)])
        return phases

    def _scripts_beside_workers(self) -> list[Script]:
        """Return the scripts that need other workers to ask for tasks, as far as the queue promises what they test."""
        promised = self._promised
        reports = self._reports
        scripts: list[Script] = []
        if self.expires:
            scripts.append(self._poison)
        if self.expires and promises.FENCED_REPORTS in promised:
            scripts += [partial(self._report_as_former_worker, f) for f in reports if f != "fail"]
            scripts.append(partial(self._report_between_claims, reports))
        if promises.RETRY_LIMIT in promised:
            scripts.append(self._use_up_retries)
        scripts += self._cycle_scripts(after_return=False)
        if promises.DISCONNECT in promised:
            scripts.append(self._disconnect)
        if promises.UNIQUE_IDS in promised:
            scripts.append(self._submit_twice)

        can_fail_again = Cycle(State.FINISHED, "fail") in self.cycles
        if can_fail_again:
            scripts.append(self._fail_twice)
        if promises.SINGLE_END in promised:
            scripts.append(partial(self._end_twice, "complete", "complete"))
        if can_fail_again or (promises.SINGLE_END in promised and "fail" in reports):
            scripts += [partial(self._end_twice, "fail", f) for f in reports if f != "fail"]
        return scripts

    def _cycle_scripts(self, *, after_return: bool) -> list[Script]:
        """Return the life cycles with a positive offset, or all others. `_retake` plays those of retaken tasks."""
        return [
            partial(self._play, cycle, offset)
            for cycle, offset in self.moments()
            if cycle.state is not State.RETAKEN and _is_after_return(offset) == after_return
        ]

    def _phases_of(self, only: Cycle) -> list[list[Script]]:
        """Return the phases with the scripts that send one report in one state."""
        busy = self._cycle_scripts(after_return=False)
        paused = self._cycle_scripts(after_return=True)
        if only.state is State.FINISHED and "fail" in self._reports:
            busy.append(self._fail_twice if only.f == "fail" else partial(self._end_twice, "fail", only.f))
        if any(cycle.state is State.RETAKEN for cycle in self.cycles):
            paused.append(self._retake)
        return [busy, paused]

    def _play(self, cycle: Cycle, offset: float | None, holder: Actor) -> Play[Played]:
        """Bring a new claim into the cycle's state, and let its worker report.

        `stagger` delays the claim until `return_s` will be known in time. An offset at which the claim would still be
        valid tests nothing new, and is skipped.
        """
        yield from self.stagger(offset)
        if self.is_before_expiry(offset):
            return Played.DONE
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN

        if cycle.state is State.TAKEN:
            return (yield from self._report_after_takeover(holder, fresh.claim, fresh.asked_s, cycle.f))
        if cycle.state is State.FINISHED:
            if (yield reporting(holder, fresh.claim, "complete")) != "ok":
                return Played.TRY_AGAIN
            outcome = yield reporting(holder, fresh.claim, cycle.f, AGAIN)
            return _done_if_sent(outcome)
        return (yield from self._report_at_age(cycle, offset, holder, fresh))

    def _report_at_age(self, cycle: Cycle, offset: float | None, holder: Actor, fresh: _FreshClaim) -> Play[Played]:
        """Report on a claim that is valid, about to expire or expired, before another worker has its task."""
        state, f = cycle
        claim, asked_s = fresh
        granted_s = self.now_s

        # A task that the queue has taken back stays unclaimed only if the others pause. They do so as late as possible.
        is_reaped = _is_after_return(offset)
        yield Until(asked_s + EXPIRING_TTLS * self.ttl_s if is_reaped else asked_s)
        with self._paused() if is_reaped else nullcontext():
            yield from self.age(state, offset, asked_s, granted_s)
            # A status may make the queue notice the expiry, so only one of the reports gets one first.
            if is_reaped and f == "complete" and promises.STATUS in self._promised:
                yield Request(None, Call("status", claim.task), before_s=self.now_s + self.ttl_s)
            is_taken = self._board.claims[claim.task] > 1
            sent_s = self.now_s
            outcome = yield reporting(holder, claim, f)

        # An accepted heartbeat must keep the task for another timeout, so wait for nearly all of it. But a claim that
        # was renewed at once is abandoned, because a faulty heartbeat may remove the timeout.
        if (f, outcome) == ("heartbeat", "ok") and state is not State.HELD:
            yield Until(sent_s + 0.9 * self.ttl_s)
            yield reporting(holder, claim, "complete")
        elif (f, outcome) == ("heartbeat", "fail") and is_reaped:
            yield from self._repeat_report(holder, claim, f)

        if is_taken and is_reaped:  # the report has met another state than the one to test
            return Played.TRY_AGAIN
        return _done_if_sent(outcome)

    def _report_after_takeover(self, holder: Actor, claim: Claim, asked_s: float, f: str) -> Play[Played]:
        """Report while a successor has the task, and again when the successor is done with it."""
        board = self._board
        with self._kept(claim.task):
            yield Until(asked_s + self.patience_s, lambda: board.claims[claim.task] > 1)
            self.note_return(asked_s)
            # There is nothing to send, or no successor came. The checker of lost tasks judges the latter.
            if f == NOTHING or board.claims[claim.task] == 1:
                return Played.DONE
            yield Until(self.now_s + 0.001)  # in virtual time, the report would tie with the successor's claim
            outcome = yield reporting(holder, claim, f)
            yield Until(self.now_s + _OBSERVE_TTLS * self.ttl_s)
        if outcome is not None:
            yield Until(self.now_s + self.ttl_s, lambda: claim.task not in board.left)
            yield reporting(holder, claim, f)
        return _done_if_sent(outcome)

    def _retake(self, holder: Actor) -> Play[Played]:
        """Get a task a second time, and report on the first claim. A queue that checks only the worker accepts that.

        The other workers pause from just before the expiry, so that this worker is the one that gets the task.
        """
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        first, asked_s = fresh

        yield Until(asked_s + EXPIRING_TTLS * self.ttl_s)
        with self._paused():
            yield Until(asked_s + EXPIRED_TTLS * self.ttl_s)
            second = yield from self._claim_again(holder, first.task, asked_s)
        if second is None:
            was_other_faster = self._board.claims[first.task] != 1
            return Played.TRY_AGAIN if was_other_faster else Played.DONE

        is_same_worker = second.worker == first.worker  # an unknown outcome gives the worker a new name
        is_new = second.epoch == UNNUMBERED or second.epoch != first.epoch  # a queue may return the same claim again
        if is_same_worker and is_new:
            for state, f in self.cycles:
                if state is State.RETAKEN:
                    yield reporting(holder, first, f, FORMER)

        yield Until(self.now_s + 0.3 * self.ttl_s)  # if a report has freed the task, another worker gets it now
        outcome = yield reporting(holder, second, "complete")
        return _done_if_sent(outcome) if is_same_worker else Played.TRY_AGAIN

    def _claim_again(self, holder: Actor, task: str, asked_s: float) -> Play[Claim | None]:
        """Return the second claim of a task, if this worker gets it in time. Complete the tasks that come before it."""
        while self._board.claims[task] == 1 and self.now_s < asked_s + self._retake_s():
            claim = yield from self._claim(holder)
            if claim is None:
                yield Until(self.now_s + 2 * TICK_S)
            elif claim.task == task:
                return claim
            else:
                yield reporting(holder, claim, "complete")
        return None

    def _retake_s(self) -> float:
        """Return how long a worker asks for its own task. A queue may prefer to give it to any other.

        All other workers pause meanwhile, so it gives up after a few times the usual wait.
        """
        return min(self.patience_s, 3 * self.return_s + (self._features.redelivery_s or 0))

    def _fail_twice(self, holder: Actor) -> Play[Played]:
        """Report a failure, and repeat that at once, and when a successor has the task."""
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        claim = fresh.claim

        with self._kept(claim.task):
            if (yield reporting(holder, claim, "fail")) != "ok":
                return Played.TRY_AGAIN
            yield reporting(holder, claim, "fail", AGAIN)
            wait_s = 2 * self.ttl_s + (self._features.redelivery_s or 0)
            yield Until(self.now_s + wait_s, lambda: self._board.claims[claim.task] > 1)
            yield reporting(holder, claim, "fail", AGAIN)
            yield Until(self.now_s + _OBSERVE_TTLS * self.ttl_s)
        return Played.DONE

    def _end_twice(self, f: str, second_f: str, holder: Actor) -> Play[Played]:
        """End a claim with `f`, and then report on it again. A second completion has another result."""
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        claim = fresh.claim

        with self._paused():  # once a successor has the task, another check refuses the report
            if (yield reporting(holder, claim, f)) != "ok":
                return Played.TRY_AGAIN
            if second_f == "complete" and promises.STATUS in self._promised:
                yield Request(None, Call("status", claim.task), before_s=self.now_s + self.ttl_s)
            outcome = yield Request(holder, report(claim, second_f, result=-1, mark=AGAIN), needs_grant=True)
        # Whatever it answers, a faulty heartbeat may keep the failed task from coming back. Repeats make that visible.
        if second_f == "heartbeat" and (outcome == "fail" or promises.SINGLE_END in self._promised):
            yield from self._repeat_report(holder, claim, second_f, AGAIN)
        return _done_if_sent(outcome)

    def _report_when_dead(self, reports: Sequence[str], holder: Actor) -> Play[Played]:
        """Fail the only attempt of a task. Then send each report, and see whether the task stays dead."""
        task = replace(self._task(), retries_max=0)
        claim = yield from self._submit_and_claim(holder, task)
        if claim is None or (yield reporting(holder, claim, "fail")) != "ok":
            return Played.TRY_AGAIN
        for f in reports:
            yield reporting(holder, claim, f, AGAIN)
            yield Request(holder, Call("status", task.id))
        return Played.DONE

    def _submit_twice(self, holder: Actor) -> Play[Played]:
        """Submit a task again while a worker has it. With unique ids, no second worker may get it."""
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        claim = fresh.claim

        yield submitting(holder, self._board.tasks[claim.task])
        yield Until(self.now_s + _OBSERVE_TTLS * self.ttl_s)
        outcome = yield reporting(holder, claim, "complete")
        return _done_if_sent(outcome)

    def _submit_at_once(self, holder: Actor) -> Play[Played]:
        """Let two clients submit one task at the same moment. task_races.py has all other races."""
        task = self._task()
        outcomes: list[EventType] = []
        with self._kept(task.id):
            # Any other client sends the first submit, and the script does not wait for it. The second ignores the rate
            # limit.
            yield submitting(holder, task)._replace(actor=None, on_end=outcomes.append)
            yield submitting(holder, task)._replace(is_burst=True)
            yield Until(self.now_s + self.patience_s, lambda: outcomes)
        return Played.DONE

    def _poison(self, holder: Actor) -> Play[Played]:
        """Submit a task that its first workers abandon, as if it crashed them.

        If the queue counts retries exactly, these workers use up all attempts, and one more claim is an anomaly.
        """
        board = self._board
        is_counted = promises.EXACT_RETRIES in self._promised
        # n retries allow n + 1 claims, so claim number LAST_ATTEMPT is then the one too many. `deaths` makes the
        # workers of all earlier claims abandon the task.
        task = replace(self._task(), retries_max=LAST_ATTEMPT - 2) if is_counted else self._task()
        board.deaths[task.id] = LAST_ATTEMPT - 1
        if (yield submitting(holder, task)) != "ok":
            return Played.TRY_AGAIN
        if is_counted:
            yield from self._await_one_claim_too_many(task)
        return Played.DONE

    def _use_up_retries(self, holder: Actor) -> Play[Played]:
        """Submit a task with few retries, for which each worker reports a failure.

        n retries allow n + 1 claims, so claim number LAST_ATTEMPT is one too many.
        """
        task = replace(self._task(), retries_max=LAST_ATTEMPT - 2)
        self._board.doomed.add(task.id)
        if (yield submitting(holder, task)) != "ok":
            return Played.TRY_AGAIN
        yield Until(self.now_s + self.patience_s, lambda: self._board.claims[task.id])
        # Wait out the back-off before each further claim. The last of them is one too many, and should not come.
        for claims in range(2, LAST_ATTEMPT + 1):
            wait_s = (self._features.redelivery_s or 0) + 0.5
            yield Until(self.now_s + wait_s, partial(_has_claims, self._board, task.id, claims))
        return Played.DONE

    def _await_one_claim_too_many(self, task: Task) -> Play[None]:
        """Wait for the last allowed claim of a task, and then for as long as a faulty queue would need for another."""
        yield Until(self.now_s + 2 * self.patience_s, partial(_has_claims, self._board, task.id, LAST_ATTEMPT - 1))
        yield Until(self.now_s + self.patience_s, lambda: self.return_s < math.inf)
        wait_s = min(self.return_s, self.patience_s) + self.ttl_s + (self._features.redelivery_s or 0)
        yield Until(self.now_s + wait_s, partial(_has_claims, self._board, task.id, LAST_ATTEMPT))

    def _report_as_former_worker(self, f: str, holder: Actor) -> Play[Played]:
        """Repeat a report while a successor abandons the task. The task must come back all the same."""
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        claim, asked_s = fresh

        board = self._board
        board.deaths[claim.task] = 1
        yield Until(asked_s + self.patience_s, partial(_has_claims, board, claim.task, 2))
        if board.claims[claim.task] == 2:
            yield from self._repeat_report(holder, claim, f)
        return Played.DONE

    def _repeat_report(
        self, holder: Actor, claim: Claim, f: str, mark: dict[str, Any] | None = None, *, also_claims: bool = False
    ) -> Play[None]:
        """Repeat a report that must have no effect, until the task is handed out again or is overdue.

        Args:
            also_claims: the worker itself asks for tasks after each report.
        """
        board = self._board
        is_back = partial(_has_claims, board, claim.task, board.claims[claim.task] + 1)
        # Without a declared back-off, no wait is long enough to decide, so the report is sent once. With one, the task
        # is overdue after the claim's expiry, the time that a queue may take to hand it out, and the checker's grace.
        end_s = self.now_s
        if self._features.redelivery_s:
            end_s += self.ttl_s + max(DISPATCH_S, self._features.redelivery_s) + LONGER_S

        while (yield reporting(holder, claim, f, mark)) is not None:
            # A task that is no longer owed, such as a completed or a dead one, will not come back.
            if self.now_s >= end_s or board.ledger.fate(board.tasks[claim.task]) is not Fate.OWED:
                return
            other = (yield from self._claim(holder)) if also_claims else None
            if other:
                yield from self._work_on(holder, other)
            else:
                yield Until(self.now_s + _OBSERVE_TTLS * self.ttl_s, is_back)
            if is_back():
                return

    def _report_between_claims(self, reports: Sequence[str], holder: Actor) -> Play[Played]:
        """Report after a successor has failed or timed out, and before a third worker has the task."""
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        claim, asked_s = fresh

        board = self._board
        # Tell the successor to fail the task or, if the queue has no such call, to abandon it.
        if "fail" in reports:
            board.doomed.add(claim.task)
        else:
            board.deaths[claim.task] = 1
        with self._kept(claim.task):
            yield Until(asked_s + self.patience_s, partial(_has_claims, board, claim.task, 2))
        with self._paused():
            attempts = board.ledger.entries[claim.task].attempts
            yield Until(self.now_s + EXPIRED_TTLS * self.ttl_s, lambda: attempts[-1].is_given_back)
            board.doomed.discard(claim.task)
            for f in reports:
                yield reporting(holder, claim, f)
            if "heartbeat" in reports:  # while others pause, each heartbeat finds the task before a claim does
                yield from self._repeat_report(holder, claim, "heartbeat", also_claims=True)
        return Played.DONE

    def _disconnect(self, holder: Actor) -> Play[Played]:
        """Close the connection of a worker that has a task. The queue must hand the task out again."""
        fresh = yield from self._fresh_claim(holder)
        if fresh is None:
            return Played.TRY_AGAIN
        outcome = yield reporting(holder, fresh.claim, DISCONNECT)
        return _done_if_sent(outcome)

    def _fail_early(self, holder: Actor) -> Play[Played]:
        """Fail a claim that would outlast the back-off, so that its timeout cannot be what brings the task back."""
        wait_s = (self._features.redelivery_s or 0) + LONGER_S
        # This needs a claim with a longer timeout. If ordinary claims are long enough, other scripts test the same.
        can_choose = "timeouts" in self._features and not self._features.ttl_s
        if not can_choose or not self._timeout_s < wait_s <= LONG_CLAIM_MAX_S:
            return Played.DONE
        task = replace(self._task(), timeout_s=float(math.ceil(wait_s)))  # some queues take only whole seconds
        claim = yield from self._submit_and_claim(holder, task)
        if claim is None or (yield reporting(holder, claim, "fail")) != "ok":
            return Played.TRY_AGAIN
        yield Until(self.now_s + wait_s, partial(_has_claims, self._board, task.id, 2))
        return Played.DONE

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

    def _fresh_claim(self, holder: Actor) -> Play[_FreshClaim | None]:
        """Return the first claim of a task that may be retried, and when it was asked for. Finish other tasks."""
        board = self._board
        end_s = self.now_s + self.patience_s
        task = None
        for turn in itertools.count():
            yield Until(end_s, lambda: not board.pauses)
            if self.now_s >= end_s:
                break

            # Submit a task at first, and again if another worker was faster or the task seems lost.
            if task is None or board.claims[task.id] or turn % _RESUBMIT_TURNS == 0:
                task = self._task()
                if (yield submitting(holder, task)) != "ok":
                    break
            asked_s = self.now_s
            claim = yield from self._claim(holder)
            if claim is None:  # poll ever more slowly
                yield Until(self.now_s + TICK_S * (1 + turn / 10))
            elif board.claims[claim.task] == 1 and _can_return(board, claim.task):
                return _FreshClaim(claim, asked_s)
            else:
                yield from self._work_on(holder, claim)
        return None

    def _work_on(self, holder: Actor, claim: Claim) -> Play[None]:
        """Do with a task what the other scripts expect of any worker.

        They may want it abandoned (`kills`), kept claimed for a while, or failed (`doomed`). Otherwise it is completed.
        """
        board = self._board
        if not board.kills(claim):
            yield Until(self.now_s + self.patience_s, partial(_may_report, board, claim))
            yield reporting(holder, claim, "fail" if claim.task in board.doomed else "complete")

    def _claim(self, holder: Actor) -> Play[Claim | None]:
        """Ask for any task once, and return the claim if there was one."""
        outcome = yield self._claiming(holder)
        return self._claims_of(holder).pop() if outcome == "ok" else None

    def _claiming(self, actor: Actor, **details: float) -> Request:
        """Return the step in which an actor asks for any task.

        The call is built when it is sent, because the worker's name depends on the actor's process.
        """
        # These are all capabilities that the workload's tasks may need.
        asked = {"capabilities": ["cpu", "gpu"] if "capabilities" in self._features else [], **details}
        return Request(actor, lambda: Call("claim", None, {"worker": self._name(actor), **asked}))

    def _claims_of(self, actor: Actor) -> list[Claim]:
        """Return the claims that an actor has got, and that no script has taken from this list yet."""
        return self._board.held.get(self._name(actor), [])

    def _name(self, actor: Actor) -> str:
        """Return an actor's name as a worker.

        Races change all names, so that a delayed request matches no new claim.
        """
        return f"cycle-w{actor.process}" + (f"-{self._renamings}" if self._renamings else "")

    def _task(self) -> Task:
        """Return a new task. No backlog of more urgent ones may keep it waiting."""
        task = plain_task(next(self._names), self._timeout_s)
        # If the queue deletes a task that has used up its retries, that looks like a loss. So allow many retries.
        if "retries" in self._features and not self._board.ledger.keeps_dead_tasks:
            task = replace(task, retries_max=self._board.retries.choose())
        return replace(task, priority=PRIORITIES - 1) if "priorities" in self._features else task

    @contextmanager
    def _paused(self) -> Iterator[None]:
        """Keep the other workers from claiming tasks."""
        self._board.pauses += 1
        yield
        self._board.pauses -= 1

    @contextmanager
    def _kept(self, task: str) -> Iterator[None]:
        """Keep whoever claims this task from reporting on it, so that it stays claimed."""
        self._board.kept.add(task)
        yield
        self._board.kept.remove(task)


def _done_if_sent(outcome: EventType | None) -> Played:
    """Return the result of a script whose decisive request had this outcome. Any answer or error will do."""
    return Played.TRY_AGAIN if outcome is None else Played.DONE


def _is_after_return(offset: float | None) -> bool:
    return offset is not None and offset > 0


def _can_return(board: Board, name: str) -> bool:
    """Return whether any worker can get a task after it was abandoned, and no other script has plans for it.

    Some scripts need a third claim, so the task must allow at least two retries.
    """
    task = board.tasks.get(name)
    if task is None or board.deaths[name]:
        return False
    return task.deadline_s is None and task.retries_max > 1 and not task.excluded


def _has_claims(board: Board, task: str, count: int) -> bool:
    return board.claims[task] >= count


def _may_report(board: Board, claim: Claim) -> bool:
    """Return whether a worker may report on its claim, because no script needs the task to stay claimed."""
    return claim.task not in board.kept


def submitting(actor: Actor, task: Task) -> Request:
    """Return the step in which an actor submits a task."""
    return Request(actor, Call("submit", task.id, msgspec.to_builtins(task)))


def reporting(actor: Actor, claim: Claim, f: str, mark: dict[str, Any] | None = None) -> Request:
    """Return the step in which the worker of a claim reports on it."""
    return Request(actor, report(claim, f, result=0, mark=mark), needs_grant=True)
