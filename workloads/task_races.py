"""Plays races, reused ids and a crowd on a task queue.

The races follow from the specification of a task: each pair of its requests, in each of its standings. A queue gives a
task to whoever asks, so one script plays at a time, while the workers of the usual load claim nothing.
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
from kingslayer.workloads.stage import (
    CROWD_FAILURES_MAX,
    CROWD_SIZE,
    RACES,
    RACING_S,
    TICK_S,
    Actor,
    Do,
    Play,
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

Pair = tuple[str, str]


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
        self._can_repeat = any(cycle.state is State.FINISHED for cycle in cycles)
        is_fenced = promises.FENCED_REPORTS in self._promised and promises.OWNER_CHECK in self._promised
        self._has_twins = is_fenced and PORTABLE_GRANTS in self._promised.facts and not features.is_at_most_once
        self._can_abandon = self.expires and not features.needs_connection
        self._refuses_after_failure = False

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return one script for each phase. The stage alternates between one node and several."""
        self._board.is_lean = True
        scripts: list[Script] = [self._quick_races] * 2
        if self._can_abandon:
            scripts += [partial(self._slow_races, direction) for direction in (1, -1)]
        if promises.REUSABLE_IDS in self._promised:
            scripts += [partial(self._reuse, f) for f in self._reports]
        return [[partial(self._alone, script)] for script in (*scripts, self._crowd)]

    def _alone(self, script: Script, *actors: Actor) -> Play[bool]:
        yield Until(self.now_s + 4 * TICK_S)  # the usual load gets a turn
        with self._paused():
            yield Until(self.now_s + TICK_S)
            return (yield from script(_Roles(*actors)))

    def _pairs(self, standing: Standing) -> list[Pair]:
        """Return what the first worker and another client send at once."""
        has_ended = standing in (Standing.FAILED, Standing.COMPLETED)
        reports = self._reports if self._can_repeat or not has_ended else []
        pairs: list[Pair] = [(CLAIM, CLAIM)]
        if standing is Standing.TAKEN or (self._has_twins and not has_ended):
            pairs += itertools.product(reports, reports)
        else:
            pairs += [(f, CLAIM) for f in reports]
        if standing is not Standing.TAKEN and not self._refuses_after_failure:
            # A queue may answer a completion after a failure with success, and ignore it.
            pairs = [pair for pair in pairs if pair[1] != "fail" or pair[0] == "fail"]
        if promises.STATUS in self._promised:  # a status may be what makes a queue notice an expiry
            pairs += [(f, STATUS) for f in reports]

        # With `unique_ids` alone, an id may become free when its task is completed.
        if promises.LASTING_IDS in self._promised:
            pairs += [(f, SUBMIT) for f in (CLAIM, *reports)]
        elif promises.UNIQUE_IDS in self._promised and standing is not Standing.COMPLETED:
            pairs += [(f, SUBMIT) for f in (CLAIM, *reports) if f != "complete"]
        return pairs

    def _quick_races(self, roles: _Roles) -> Play[bool]:
        """Race for new tasks, and with claims that are valid or have ended. A slow queue gets fewer rounds."""
        end_s = self.now_s + RACING_S / 2
        ended = {Standing.COMPLETED: "complete", Standing.FAILED: "fail"}
        yield from self._try_reports_after_failure(roles.holder)
        for round_number in range(ROUNDS):
            yield from self._race_for_new_task(roles)
            standings = [Standing.VALID]
            if round_number == 0:
                standings[:0] = [standing for standing, f in ended.items() if f in self._reports]
            for standing in standings:
                for pair in self._pairs(standing):
                    is_required = standing is Standing.COMPLETED and pair == (CLAIM, SUBMIT)
                    if self.now_s > end_s + (0 if round_number else RACING_S) and not is_required:
                        continue
                    claim = yield from self._submit_and_claim(roles.holder, self._new_task(RACE))
                    if claim is None:
                        continue
                    if standing not in ended or (yield reporting(roles.holder, claim, ended[standing])) == "ok":
                        yield from self._race(standing, pair, claim, roles)
            if self.now_s > end_s:
                break
        return True

    def _try_reports_after_failure(self, holder: Actor) -> Play[None]:
        """Find out whether the queue refuses each report about a claim that has failed."""
        if not (self._has_twins and self._can_repeat and "fail" in self._reports):
            return
        claim = yield from self._submit_and_claim(holder, self._new_task(RACE))
        if claim and (yield reporting(holder, claim, "fail")) == "ok":
            outcomes = set()
            for f in self._reports:
                outcomes.add((yield reporting(holder, claim, f, AGAIN)))
            self._refuses_after_failure = outcomes == {"fail"} and self._board.claims[claim.task] == 1

    def _race_for_new_task(self, roles: _Roles) -> Play[None]:
        task = self._new_task(RACE)
        submitters = roles[:2] if promises.UNIQUE_IDS in self._promised else roles[:1]
        with self._kept(task.id):
            yield from together([*(submitting(actor, task) for actor in submitters), self._claiming(roles.rival)])
        idle = [actor for actor in roles if not self._claims_of(actor)]
        yield from together([self._claiming(actor) for actor in idle])
        yield from self._finish(roles)

    def _slow_races(self, direction: int, roles: _Roles) -> Play[bool]:
        """Let many claims expire together. Race with each, either at once or when a successor has its task.

        A slow queue leaves time for only some pairs, so the two scripts go through them in opposite directions.
        """
        expired = self._pairs(Standing.EXPIRED)[::direction]
        taken = self._pairs(Standing.TAKEN)[::direction]
        claims: dict[str, Claim] = {}
        end_s = self.now_s + min(0.8 * self.ttl_s, RACING_S)
        while len(claims) < len(expired) + len(taken) and self.now_s < end_s:
            if claim := (yield from self._submit_and_claim(roles.holder, self._new_task(RACE), is_burst=True)):
                claims[claim.task] = claim
        yield Until(self.now_s + 1.1 * self.ttl_s)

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
        return True

    def _race(self, standing: Standing, pair: Pair, claim: Claim, roles: _Roles) -> Play[None]:
        """Send two requests about one task at once, while a rival asks for a task. Then complete what they have got."""
        holder, second, rival = roles
        first_f, second_f = pair
        requests = []
        if first_f != CLAIM:
            has_ended = standing in (Standing.FAILED, Standing.COMPLETED)
            requests.append(reporting(holder, claim, first_f, AGAIN if has_ended else None))

        if second_f == SUBMIT:
            requests.append(submitting(second, self._board.tasks[claim.task]))
        elif second_f == STATUS:
            requests.append(Do(second, Call(STATUS, claim.task)))
        elif standing is Standing.TAKEN and second_f != CLAIM:
            held = self._claims_of(second)
            requests.append(reporting(second, held[-1] if second_f == "heartbeat" else held.pop(), second_f))
        elif second_f != CLAIM:
            requests.append(Do(second, report(claim, second_f, 0, {TWIN_OF: holder.process})))
        elif standing is not Standing.TAKEN:
            requests.append(self._claiming(second))
        # Among many expired tasks, each further claim would take one that a later race needs.
        if standing is not Standing.TAKEN or first_f == CLAIM:
            requests.append(self._claiming(rival)._replace(insists=standing is Standing.VALID))

        with self._kept(claim.task):
            outcomes = yield from together(requests)

        if standing is Standing.VALID and self._claims_of(rival) and not self._claims_of(second):
            yield self._claiming(second)
        if standing is Standing.VALID and {"complete", "fail"}.isdisjoint(pair):
            yield reporting(holder, claim, "complete")
        yield from self._finish(roles)
        if "info" in outcomes:  # a twin's request may arrive much later, and must not meet a new claim of its worker
            self._renamings += 1

    def _finish(self, roles: _Roles) -> Play[None]:
        for actor in roles:
            while claims := self._claims_of(actor):
                yield reporting(actor, claims.pop(), "complete")

    def _reuse(self, f: str, roles: _Roles) -> Play[bool]:
        """Submit the id of a completed task again. Its former worker sends `f` before that, and in each later state."""
        task = self._new_task(REUSE)
        former = yield from self._submit_and_claim(roles.holder, task)
        if former is None or (yield reporting(roles.holder, former, "complete")) != "ok":
            return False
        late = reporting(roles.holder, former, f, AGAIN) if promises.FENCED_REPORTS in self._promised else Until(0)
        yield late
        yield Until(self.now_s + 0.5 * self.ttl_s)  # so the first claim's timer fires during the second claim

        again = replace(task, id=task.id + SECOND_USE)
        if (yield submitting(roles.second, again)) != "ok":
            return False
        yield late
        claim = yield from self._await_claim(roles.second, again)
        if claim is None:
            return True  # the final phase decides whether it is lost

        yield late
        yield Until(self.now_s + 0.7 * self.ttl_s)
        yield self._claiming(roles.rival)
        # If the late report has completed the task, only a task that must come back shows that.
        yield reporting(roles.second, claim, "fail" if "fail" in self._reports else "complete")
        yield from self._finish(roles)
        return True

    def _crowd(self, roles: _Roles) -> Play[bool]:
        """Build a backlog, abandon its claims together, and complete it."""
        board = self._board
        can_choose = "timeouts" in self._features and not self._features.ttl_s
        timeout_s = max(self._timeout_s, CROWD_TIMEOUT_S) if can_choose else self._timeout_s
        waiting: set[str] = set()
        failures = 0
        end_s = self.now_s + RACING_S / 2
        while len(waiting) < CROWD_SIZE and failures < CROWD_FAILURES_MAX and self.now_s < end_s:
            task = replace(self._new_task(CROWD), timeout_s=timeout_s)
            if (yield submitting(roles.holder, task)._replace(is_burst=True)) == "ok":
                waiting.add(task.id)
            else:
                failures += 1

        end_s = self.now_s + min(timeout_s, RACING_S)
        while self._can_abandon and self.now_s < end_s:
            if (yield self._claiming(roles.holder, timeout_s=timeout_s)._replace(is_burst=True)) != "ok":
                break
            claim = self._claims_of(roles.holder).pop()
            if claim.task not in waiting or board.claims[claim.task] > 1:
                yield reporting(roles.holder, claim, "complete")
        if self._can_abandon:  # a queue that notices expiries during a claim now finds them all at once
            yield Until(self.now_s + timeout_s)
            yield from together([self._claiming(actor) for actor in roles])
            yield from self._finish(roles)

        progress_s = self.note_progress()
        while not waiting.isdisjoint(board.left) and self.now_s < progress_s + self.patience_s:
            if (yield self._claiming(roles.rival)._replace(is_burst=True)) != "ok":
                yield Until(self.now_s + 2 * TICK_S)
                continue
            claim = self._claims_of(roles.rival).pop()
            yield reporting(roles.rival, claim, "complete")._replace(is_burst=True)
            if claim.task in waiting:
                waiting.remove(claim.task)
                progress_s = self.note_progress()
        return True

    def _new_task(self, prefix: str) -> Task:
        name = f"{prefix}{next(self._numbers)}"
        return replace(self._task(), id=name, payload=name)
