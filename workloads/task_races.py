"""Plays races, reused ids and a crowd on a task queue.

The races follow from the specification of a task: each pair of its requests, in each of its standings. A queue gives a
task to whoever asks, so one script plays at a time, while the workers of the usual load claim nothing.

- A *report* is `complete`, `fail` or `heartbeat`. The *standing* of a claim is its state when a request arrives.
- A *twin* is a second client that sends a report about the first worker's claim.
- A *crowd* is hundreds of claims that expire together. It finds reapers that stop after one batch.

The scripts are those of stage.py: a yielded `Request` evaluates to its outcome ("ok", "fail", or "info" for unknown),
or to None if it was not sent, as when an error has replaced the client that had the grant. `f` is the name of an
operation. AGAIN marks a call about a grant that its client has ended.

On the *board*, which all clients share, `claims` counts the claims of each task. `_kept` stops other workers from
reporting on a task, and a *burst* ignores the run's rate limit. A queue may promise that a task which is submitted
twice exists once (UNIQUE_IDS), even after its completion (LASTING_IDS), or that a completed task's id can name a new
task (REUSABLE_IDS).
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.facets import Claim, Task
from kingslayer.api.features import PORTABLE_GRANTS, Features
from kingslayer.checkers.life_cycles import Cycle, State
from kingslayer.checkers.races import CROWD, RACE, REUSE, SECOND_USE, TWIN_OF
from kingslayer.checkers.tasks.specification import Standing
from kingslayer.history.op import AGAIN, Call
from kingslayer.promises import tasks as promises
from kingslayer.workloads.life_cycles import EXPIRED_TTLS, EXPIRING_TTLS
from kingslayer.workloads.stage import (
    AT_ONCE,
    CROWD_FAILURES_MAX,
    CROWD_SIZE,
    RACES,
    RACING_S,
    TICK_S,
    Actor,
    Play,
    Played,
    Request,
    Script,
    Until,
    together,
)
from kingslayer.workloads.task_client import Board, report
from kingslayer.workloads.task_cycles import TaskCycles, reporting, submitting

ROUNDS: Final = 15
"""Each quick race is played twice in each round: through one node, and through several."""
CROWD_TIMEOUT_S: Final = 3.0
"""The timeout of a crowd's claims, if clients can choose it. One client gets hundreds of claims in half of that."""
CLAIM: Final = "claim"
STATUS: Final = "status"
SUBMIT: Final = "submit"

_REPORT_FOR: Final = {Standing.COMPLETED: "complete", Standing.FAILED: "fail"}
"""The standings of a claim that has ended, and the report that leads to each."""


class Pair(NamedTuple):
    """The operations that the first holder and a second client send at the same moment."""

    first_f: str
    second_f: str


class _Roles(NamedTuple):
    """The worker that claims a task first, the client that races with it, and a worker that asks for tasks."""

    holder: Actor
    second: Actor
    rival: Actor


class TaskRaces(TaskCycles):
    """The races, reused ids and crowds of a task queue."""

    def __init__(self, cycles: Sequence[Cycle], board: Board, features: Features, timeout_s: float) -> None:
        super().__init__(cycles, board, features, timeout_s, RACES)
        self._roles = 3
        self._alternates_nodes = True
        self._numbers = itertools.count(1)
        # Whether a worker can still report on a claim that it has ended.
        self._can_repeat = any(cycle.state is State.FINISHED for cycle in cycles)
        # A twin needs claims that work from any client. Its report may lose the race, so the queue must also refuse and
        # ignore reports about a claim that has passed on.
        is_fenced = promises.FENCED_REPORTS in self._promised and promises.OWNER_CHECK in self._promised
        self._has_twins = is_fenced and PORTABLE_GRANTS in self._promised.facts and not features.is_at_most_once
        self._can_abandon = self.expires and not features.needs_connection
        self._refuses_after_failure = False

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return one script for each phase. The stage alternates between one node and several."""
        # The usual load keeps no backlog, or the actors would have to work through it to get their own tasks.
        self._board.is_lean = True
        scripts: list[Script] = [self._quick_races] * 2
        if self._can_abandon:
            scripts += [partial(self._slow_races, direction) for direction in (1, -1)]
        if promises.REUSABLE_IDS in self._promised:
            scripts += [partial(self._reuse, f) for f in self._reports]
        return [[partial(self._alone, script)] for script in (*scripts, self._crowd)]

    def _alone(self, script: Script, *actors: Actor) -> Play[Played]:
        """Play a script while the other workers claim nothing, so that only its actors get its tasks."""
        yield Until(self.now_s + 4 * TICK_S)  # the usual load gets a turn
        with self._paused():
            yield Until(self.now_s + TICK_S)  # their open claims return
            return (yield from script(_Roles(*actors)))

    def _pairs(self, standing: Standing) -> list[Pair]:
        """Return what the first worker and another client send at once."""
        has_ended = standing in (Standing.FAILED, Standing.COMPLETED)
        reports = self._reports if self._can_repeat or not has_ended else []
        pairs = [Pair(CLAIM, CLAIM)]
        # Two reports can race only if the second client has a claim: as the successor, or as a twin.
        if standing is Standing.TAKEN or (self._has_twins and not has_ended):
            pairs += itertools.starmap(Pair, itertools.product(reports, reports))
        else:
            pairs += [Pair(f, CLAIM) for f in reports]
        if standing is not Standing.TAKEN and not self._refuses_after_failure:
            # A queue may answer a completion after a failure with success, and ignore it.
            pairs = [pair for pair in pairs if pair.second_f != "fail" or pair.first_f == "fail"]
        if promises.STATUS in self._promised:  # a status may be what makes a queue notice an expiry
            pairs += [Pair(f, STATUS) for f in reports]

        # With `unique_ids` alone, an id may become free when its task is completed.
        if promises.LASTING_IDS in self._promised:
            pairs += [Pair(f, SUBMIT) for f in (CLAIM, *reports)]
        elif promises.UNIQUE_IDS in self._promised and standing is not Standing.COMPLETED:
            pairs += [Pair(f, SUBMIT) for f in (CLAIM, *reports) if f != "complete"]
        return pairs

    def _quick_races(self, roles: _Roles) -> Play[Played]:
        """Race for new tasks, and with claims that are valid or have ended. A slow queue gets fewer rounds."""
        end_s = self.now_s + RACING_S / 2  # this script is played twice
        yield from self._try_reports_after_failure(roles.holder)
        for round_number in range(ROUNDS):
            yield from self._race_for_new_task(roles)
            if round_number == 0:  # it gets more time, so that even a slow queue meets each race once
                ended = [standing for standing, f in _REPORT_FOR.items() if f in self._reports]
                for standing in (*ended, Standing.VALID):
                    yield from self._race_each_pair(standing, roles, end_s + RACING_S)
            else:
                yield from self._race_each_pair(Standing.VALID, roles, end_s)
            if self.now_s > end_s:
                break
        return Played.DONE

    def _race_each_pair(self, standing: Standing, roles: _Roles, end_s: float) -> Play[None]:
        """Play each race of a standing on a new task, as far as the time allows."""
        for pair in self._pairs(standing):
            # The promise that a completed task keeps its id is tested only by a submit after a completion.
            is_required = standing is Standing.COMPLETED and pair == Pair(CLAIM, SUBMIT)
            if self.now_s > end_s and not is_required:
                continue

            claim = yield from self._submit_and_claim(roles.holder, self._new_task(RACE))
            if claim is None:
                continue
            if standing in _REPORT_FOR:
                outcome = yield reporting(roles.holder, claim, _REPORT_FOR[standing])
                if outcome != "ok":
                    continue
            yield from self._race(standing, pair, claim, roles)

    def _try_reports_after_failure(self, holder: Actor) -> Play[None]:
        """Find out whether the queue refuses each report about a claim that has failed.

        Only then does `_pairs` let a twin's failure race with other reports. If the task was claimed again meanwhile,
        the new claim may be the reason for the refusals, so they do not count.
        """
        if not (self._has_twins and self._can_repeat and "fail" in self._reports):
            return
        claim = yield from self._submit_and_claim(holder, self._new_task(RACE))
        if claim and (yield reporting(holder, claim, "fail")) == "ok":
            outcomes = set()
            for f in self._reports:
                outcomes.add((yield reporting(holder, claim, f, AGAIN)))
            self._refuses_after_failure = outcomes == {"fail"} and self._board.claims[claim.task] == 1

    def _race_for_new_task(self, roles: _Roles) -> Play[None]:
        """Submit a task while a rival claims, and then let all idle actors claim at once. Only one may get the task.

        If the queue promises unique ids, two clients submit the task at the same moment.
        """
        task = self._new_task(RACE)
        submitters = [roles.holder, roles.second] if promises.UNIQUE_IDS in self._promised else [roles.holder]
        with self._kept(task.id):
            yield from together([*(submitting(actor, task) for actor in submitters), self._claiming(roles.rival)])
        idle = [actor for actor in roles if not self._claims_of(actor)]
        yield from together([self._claiming(actor) for actor in idle])
        yield from self._finish(roles)

    def _slow_races(self, direction: int, roles: _Roles) -> Play[Played]:
        """Let many claims expire together. Race with each, either at once or when a successor has its task.

        A slow queue leaves time for only some pairs, so the two scripts go through them in opposite directions.
        """
        expired = self._pairs(Standing.EXPIRED)[::direction]
        taken = self._pairs(Standing.TAKEN)[::direction]
        claims: dict[str, Claim] = {}
        end_s = self.now_s + min(EXPIRING_TTLS * self.ttl_s, RACING_S)
        while len(claims) < len(expired) + len(taken) and self.now_s < end_s:
            if claim := (yield from self._submit_and_claim(roles.holder, self._new_task(RACE), is_burst=True)):
                claims[claim.task] = claim
        yield Until(self.now_s + EXPIRED_TTLS * self.ttl_s)

        # Most queues hand out the oldest task first, so the rival's claim meets the report about that task.
        for pair in expired[: len(claims) // 2]:
            if oldest := next((task for task in claims if self._board.claims[task] == 1), None):
                yield from self._race(Standing.EXPIRED, pair, claims.pop(oldest), roles)

        end_s = self.now_s + self.patience_s
        while taken and self.now_s < end_s and any(self._board.claims[task] == 1 for task in claims):
            if (yield self._claiming(roles.second)) != "ok":
                yield Until(self.now_s + 2 * TICK_S)
            elif former := claims.pop(self._claims_of(roles.second)[-1].task, None):
                yield from self._race(Standing.TAKEN, taken.pop(), former, roles)
            yield from self._finish(roles)
        return Played.DONE

    def _race(self, standing: Standing, pair: Pair, claim: Claim, roles: _Roles) -> Play[None]:
        """Send two requests about one task at once, while a rival asks for a task. Then complete what they have got."""
        holder, second, rival = roles
        requests = self._racing_requests(standing, pair, claim, roles)
        with self._kept(claim.task):
            outcomes = yield from together(requests)

        # If the race has put the task back twice, a second worker gets it while the rival has it.
        if standing is Standing.VALID and self._claims_of(rival) and not self._claims_of(second):
            yield self._claiming(second)
        # Neither request has ended the claim, and it must not expire into a later race.
        if standing is Standing.VALID and {"complete", "fail"}.isdisjoint(pair):
            yield reporting(holder, claim, "complete")
        yield from self._finish(roles)
        if "info" in outcomes:  # a twin's request may arrive much later, and must not meet a new claim of its worker
            # This gives every actor a new worker name.
            self._renamings += 1

    def _racing_requests(self, standing: Standing, pair: Pair, claim: Claim, roles: _Roles) -> list[Request]:
        """Return the requests of the holder, the second client and the rival. The rival sends a pair's first CLAIM."""
        holder, second, rival = roles
        first_f, second_f = pair
        requests = []
        if first_f != CLAIM:
            has_ended = standing in (Standing.FAILED, Standing.COMPLETED)
            requests.append(reporting(holder, claim, first_f, AGAIN if has_ended else None))

        if second_f == SUBMIT:
            requests.append(submitting(second, self._board.tasks[claim.task]))
        elif second_f == STATUS:
            requests.append(Request(second, Call(STATUS, claim.task)))
        elif standing is Standing.TAKEN and second_f != CLAIM:
            # The successor reports on its own claim. After a heartbeat, that claim is still to be completed.
            held = self._claims_of(second)
            requests.append(reporting(second, held[-1] if second_f == "heartbeat" else held.pop(), second_f))
        elif second_f != CLAIM:
            requests.append(Request(second, report(claim, second_f, 0, {TWIN_OF: holder.process})))
        elif standing is not Standing.TAKEN:
            requests.append(self._claiming(second))
        # Among many expired tasks, each further claim would take one that a later race needs.
        if standing is not Standing.TAKEN or first_f == CLAIM:
            requests.append(self._claiming(rival)._replace(retries_if_refused=standing is Standing.VALID))
        return requests

    def _finish(self, roles: _Roles) -> Play[None]:
        """Complete all tasks that the actors have, so that none comes back during a later race."""
        for actor in roles:
            while claims := self._claims_of(actor):
                yield reporting(actor, claims.pop(), "complete")

    def _reuse(self, f: str, roles: _Roles) -> Play[Played]:
        """Submit the id of a completed task again. Its former worker sends `f` before that, and in each later state."""
        task = self._new_task(REUSE)
        former = yield from self._submit_and_claim(roles.holder, task)
        if former is None or (yield reporting(roles.holder, former, "complete")) != "ok":
            return Played.TRY_AGAIN

        # Without fenced reports, a late one may rightly end the new claim, so none is sent.
        late_report = (
            reporting(roles.holder, former, f, AGAIN) if promises.FENCED_REPORTS in self._promised else AT_ONCE
        )
        yield late_report
        yield Until(self.now_s + 0.5 * self.ttl_s)  # so the first claim's timer fires during the second claim

        # The suffix tells the two tasks apart in the history. The client removes it, so the server sees the same id.
        again = replace(task, id=task.id + SECOND_USE)
        if (yield submitting(roles.second, again)) != "ok":
            return Played.TRY_AGAIN
        yield late_report
        claim = yield from self._await_claim(roles.second, again)
        if claim is None:
            return Played.DONE  # the final phase decides whether it is lost

        yield late_report
        yield Until(self.now_s + 0.7 * self.ttl_s)  # the first timer has fired, and the second claim is still valid
        yield self._claiming(roles.rival)
        # If the late report has completed the task, only a task that must come back shows that.
        yield reporting(roles.second, claim, "fail" if "fail" in self._reports else "complete")
        yield from self._finish(roles)
        return Played.DONE

    def _crowd(self, roles: _Roles) -> Play[Played]:
        """Build a backlog, abandon its claims together, and complete it."""
        # `features.ttl_s` is set if the server dictates the timeout. Otherwise take one that leaves time to claim them
        # all.
        can_choose = "timeouts" in self._features and not self._features.ttl_s
        timeout_s = max(self._timeout_s, CROWD_TIMEOUT_S) if can_choose else self._timeout_s
        waiting = yield from self._submit_crowd(roles, timeout_s)
        if self._can_abandon:
            yield from self._abandon_crowd(roles, waiting, timeout_s)
        yield from self._complete_crowd(roles, waiting)
        return Played.DONE

    def _submit_crowd(self, roles: _Roles, timeout_s: float) -> Play[set[str]]:
        """Submit as many tasks as the queue accepts in a few seconds, and return their ids."""
        waiting: set[str] = set()
        failures = 0
        end_s = self.now_s + RACING_S / 2
        while len(waiting) < CROWD_SIZE and failures < CROWD_FAILURES_MAX and self.now_s < end_s:
            task = replace(self._new_task(CROWD), timeout_s=timeout_s)
            if (yield submitting(roles.holder, task)._replace(is_burst=True)) == "ok":
                waiting.add(task.id)
            else:
                failures += 1
        return waiting

    def _abandon_crowd(self, roles: _Roles, waiting: set[str], timeout_s: float) -> Play[None]:
        """Claim each waiting task once, and let all these claims expire. Complete any other task."""
        end_s = self.now_s + min(timeout_s, RACING_S)
        while self.now_s < end_s:
            if (yield self._claiming(roles.holder, timeout_s=timeout_s)._replace(is_burst=True)) != "ok":
                break
            claim = self._claims_of(roles.holder).pop()
            if claim.task not in waiting or self._board.claims[claim.task] > 1:
                yield reporting(roles.holder, claim, "complete")

        # A queue that notices expiries during a claim now finds them all at once.
        yield Until(self.now_s + timeout_s)
        yield from together([self._claiming(actor) for actor in roles])
        yield from self._finish(roles)

    def _complete_crowd(self, roles: _Roles, waiting: set[str]) -> Play[None]:
        """Claim and complete the waiting tasks. The queue may take its time, for as long as it makes progress."""
        progress_s = self.note_progress()
        while not waiting.isdisjoint(self._board.left) and self.now_s < progress_s + self.patience_s:
            if (yield self._claiming(roles.rival)._replace(is_burst=True)) != "ok":
                yield Until(self.now_s + 2 * TICK_S)
                continue
            claim = self._claims_of(roles.rival).pop()
            yield reporting(roles.rival, claim, "complete")._replace(is_burst=True)
            if claim.task in waiting:
                waiting.remove(claim.task)
                progress_s = self.note_progress()

    def _new_task(self, prefix: str) -> Task:
        """Return a new task. Its prefix tells the checkers whether it belongs to a race, a reuse or a crowd."""
        name = f"{prefix}{next(self._numbers)}"
        return replace(self._task(), id=name, payload=name)
