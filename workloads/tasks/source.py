"""Puts the scripts of a task queue into rounds."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.features import PORTABLE_GRANTS, Features
from kingslayer.checkers.life_cycles import cycles_of
from kingslayer.checkers.races import RACE
from kingslayer.checkers.tasks.operations import REPORTS
from kingslayer.checkers.tasks.specification import DISPATCH_S, ClaimState
from kingslayer.history.op import DISCONNECT
from kingslayer.primitives import tasks as promises
from kingslayer.promises.facts import RETURN_S
from kingslayer.promises.row import Promised
from kingslayer.workloads.scripts.options import Mode
from kingslayer.workloads.scripts.play import Play, Stage, Target
from kingslayer.workloads.scripts.script import ANY, Manner, Milestone, Script, ScriptRequest, ScriptWait, Ttl, script
from kingslayer.workloads.scripts.source import DRAWN, RACING_S, FaultPlan, Round, ScriptSource, UsualLoad
from kingslayer.workloads.scripts.times import DECIDING_S, SLOW_S, Times
from kingslayer.workloads.tasks import across_faults, drawn, life_cycles, races
from kingslayer.workloads.tasks.client import Board
from kingslayer.workloads.tasks.dispatcher import Dispatcher
from kingslayer.workloads.tasks.operations import COMES_BACK, OBSERVE, TaskOperations, claim
from kingslayer.workloads.tasks.owed import OwedTasks
from kingslayer.workloads.tasks.task import ScriptTask

RACE_REPEATS: Final = 30
"""How often each race with a rightful worker is played, if the time allows."""


class TaskScripts(ScriptSource):
    """The scripts of one queue.

    Args:
        comes_back: whether an abandoned claim is known to expire soon.
    """

    clients_min = 2  # a worker and its successor
    shares_state = True
    run_long_s = 30.0  # the end of the run may have to wait for such a claim
    renewal = "heartbeat"
    takes = ("claim",)

    def __init__(
        self, options: Mapping[str, Any], board: Board, features: Features, timeout_s: float, *, comes_back: bool
    ) -> None:
        promised = board.ledger.promised
        reports = [f for f in REPORTS if features.has_method("tasks", f)]
        named = [f for f in reports if promised.covers(promises.NAMED_GRANTS, f) and not features.is_at_most_once]
        expires = comes_back and promises.REDELIVERY in promised
        late_s = max(DISPATCH_S, features.redelivery_s or 0)
        delay_s = max(late_s, features.redelivery_s or RETURN_S)
        times = Times(features, timeout_s, late_s, delay_s, expires=expires)
        if "timeouts" not in features:
            times.longest_s = timeout_s
            times.briefest_s = timeout_s
        super().__init__(options, cycles_of(reports, expires=expires, has_successors=True, named=named), times)

        self.operations = _arguments(features, reports, promised)
        self.of_outsiders = [f for f in self.operations if f not in (*reports, DISCONNECT)]
        self.changes = ["claim", "submit", *reports]
        self.has_attempt_limit = features.attempts_max is not None
        self.holds_many = expires and not features.needs_connection
        repeatable = reports if promises.SINGLE_END in promised else named
        self._operations = TaskOperations(reports, promised, expires, repeatable)
        self._numbers = itertools.count(1)
        self._board = board
        # A twin's report may lose its race, so the queue must refuse and ignore reports about a replaced claim.
        self._refused = [f for f in self._operations.fenced if promised.covers(promises.OWNER_CHECK, f)]
        has_twins = bool(self._refused) and PORTABLE_GRANTS in promised.facts and not features.is_at_most_once
        self._dispatcher = Dispatcher(board, features, has_twins=has_twins)
        # Some mistakes show only if the store is nearly empty. And the dispatcher must work through any backlog.
        board.is_lean = self.mode in (Mode.FAULTS, Mode.RACES)

    def new_target(self, play: Play) -> Target:
        """Return a task that has not been submitted yet."""
        return ScriptTask(play, f"{play.script.prefix}{next(self._numbers)}", self._dispatcher)

    async def serve(self, stage: Stage) -> None:
        """Claim tasks for the scripts."""
        await self._dispatcher.run(stage)

    def allow_usual_load(self, allowed: UsualLoad) -> None:
        """Keep the other workers from claiming tasks, or let them go on."""
        self._board.usual_load = allowed

    def trial(self, ttl: Ttl) -> Script:
        """Return a script that only gets a task."""
        return script(claim("a", f"ttl={ttl}"))

    def takeover(self) -> Script:
        """Return a script in which a worker abandons its task."""
        return script(claim("a"), COMES_BACK)

    def allows_twin(self, f: str) -> bool:
        """Return whether a twin's report can be judged without knowing how the queue answers after a failure."""
        return self._dispatcher.has_twins and f not in ("fail", DISCONNECT)

    def check_request(self, request: ScriptRequest, earlier: Sequence[ScriptRequest]) -> None:
        """Refuse a request about a task that does not exist yet, and one whose effect the queue leaves open."""
        is_repeated_submit = earlier and request.f == "submit" and not request.id
        if is_repeated_submit:
            may_be_completed = any(other.f == "complete" for other in earlier)
            needed_promise = promises.LASTING_IDS if may_be_completed else promises.UNIQUE_IDS
            if needed_promise not in self._operations.promised:
                hint = "that needs the promise `unique_ids`, or `lasting_ids` after a completion"
                raise UsageError("the task has already been submitted", hint)
        if not earlier and (request.f == "status" or request.id):
            raise UsageError("there is no task yet", "put `any: submit` or `a: claim` before it")
        if request.f == DISCONNECT and promises.DISCONNECT not in self._operations.promised:
            raise UsageError(
                "the claims of this queue do not end with their connection", "if they do, say so in `ends`"
            )

    def adapted(self, given: Script) -> Script:
        """Leave each claim outside a race to the dispatcher, because a single request may get any copy's task.

        The first claim, and the claim of an actor who reports later, become `until granted`. Any other claim becomes
        `meanwhile`, with a short wait.
        """
        steps = [*given.steps]
        for position, step in enumerate(steps):
            # Only a step that is one plain claim changes.
            if step.wait or [(request.f, request.manner) for request in step.requests] != [("claim", Manner.ONCE)]:
                continue
            (request,) = step.requests
            is_first = all(other.f != "claim" for other in Script(given.steps[:position]).requests)
            later_actors = {other.actor for other in Script(given.steps[position + 1 :]).requests} - {ANY}
            if is_first or request.actor in later_actors:
                steps[position] = step._replace(requests=(replace(request, manner=Manner.UNTIL_GRANTED),))
            else:
                asking = replace(request, manner=Manner.MEANWHILE)
                steps[position] = step._replace(requests=(asking,), wait=ScriptWait(Milestone.SETTLED))
        return given._replace(steps=tuple(steps))

    def whole_run(self) -> Script:
        """Return the script that shows a hidden limit on the timeout. Any claim of the run could get its task."""
        return script(claim("a", "ttl=long"), "wait until the run ends")

    def life_cycles(self, random: Random) -> Iterator[Round]:
        """Yield the life cycles in rounds that need the same of the dispatcher: one timeout, and claims or a pause."""
        operations = self._operations
        times = self.times
        at_once = self.at_once()
        yield Round([*life_cycles.beside_claims(operations, self.cycles)], at_once=at_once)

        # Report on an expired claim both before and after the queue has taken its task back.
        before_return = ["expired", *(f"returned {offset:+}" for offset in self.sweep())]
        unclaimed = [*life_cycles.expired(operations, self.cycles, before_return)]
        returned = [*life_cycles.expired(operations, self.cycles, ["returned +0.2"])]
        returned += [*life_cycles.after_failure(operations), *life_cycles.stale_heartbeats(operations)]
        if times.usual_s > SLOW_S:  # each round would wait for a timeout again
            yield Round(unclaimed + returned, self._drawn(random, Ttl.USUAL), at_once=at_once)
        else:
            yield Round(unclaimed, self._drawn(random, Ttl.USUAL), at_once=at_once)
            yield Round(returned, at_once=at_once)

        yield Round(life_cycles.retaken([cycle for cycle in self.cycles if self.is_wanted(cycle)]))
        if operations.retries and times.seconds(Ttl.LONG) > times.usual_s:
            yield Round([*life_cycles.failed_long_claims(operations)])
        if times.seconds(Ttl.BRIEF) < times.usual_s:
            yield Round([script(claim("a", "ttl=brief"), COMES_BACK)])

    def races(self, random: Random) -> Iterator[Round]:
        """Yield the quick races one at a time, since a claim may get any task; then those that wait, and the crowds."""
        operations = self._operations
        ended = races.in_standing(operations, ClaimState.COMPLETED, ())
        if "fail" in operations.reports:
            ended.append(script(claim("a"), "a: fail", *operations.each_report("a"), prefix=RACE))
            ended += races.in_standing(operations, ClaimState.FAILED, ())
        yield Round(ended, at_once=1)

        twins = self._reports_of_twins()
        valid = [races.for_new_task(operations), *races.in_standing(operations, ClaimState.VALID, twins)]
        repeats = [race for _ in range(RACE_REPEATS) for race in random.sample(valid, len(valid))]
        yield Round(valid, repeats, RACING_S, at_once=1)

        if self.holds_many:
            yield Round(races.in_standing(operations, ClaimState.EXPIRED, twins))
            can_last = self.times.seconds(Ttl.LONG) > self.times.usual_s
            background_crowd = [races.healthy_crowd()] if can_last else []
            yield Round([*background_crowd, *races.in_standing(operations, ClaimState.TAKEN, twins)])
        yield Round([*races.reuse(operations)], at_once=self.at_once())
        yield Round([races.crowd(can_abandon=self.holds_many)])

    def across(self, plan: FaultPlan, random: Random) -> Iterator[Round]:
        """Yield the scripts with long claims, and then those with medium ones."""
        operations = self._operations
        others = across_faults.each_report(operations) + self._drawn(random, Ttl.LONG, faults=1)
        random.shuffle(others)
        scripts = across_faults.each_state(operations, plan)
        if plan.has_backlog:
            scripts += across_faults.backlog(operations)
        yield Round(scripts, others, optional_s=0.2, at_once=self.at_once())
        if plan.awaits_medium:
            yield Round(across_faults.medium_claims(operations, plan))

    def on_both_sides(self, plan: FaultPlan) -> list[Script]:
        """Return the scripts of workers on each side; none if they would use up the clients of all other scripts."""
        if not self.holds_many:
            return []
        return across_faults.on_both_sides(self._operations, plan, can_move=self.moves_holders)

    async def await_returns(self) -> Sequence[str]:
        """Claim until each task that is owed has come back, and return those that have not."""
        times = self.times
        if self._dispatcher.stage.is_hopeless:
            return []
        # A script that has given up has asked for the whole patience, so one more timeout is enough.
        has_asked = self._dispatcher.stage.has_waited_in_vain
        patience_s = times.usual_s + times.late_s + DECIDING_S if has_asked else times.patience_s
        return await OwedTasks(self._dispatcher).collect(patience_s)

    def fresh_hold(self) -> Script:
        """Return the script whose long claim is made during a fault."""
        return script(claim("a", "ttl=long"), "wait until the fault ends", OBSERVE)

    def roles(self, script: Script) -> dict[str, bool]:
        """Return the worker of a script that begins in a fault. The dispatcher chooses all other workers."""
        return {"a": True} if script.begins_in_fault else {}

    def at_once(self, *, are_races: bool = False) -> float:
        """Return how many scripts can be played side by side. The claim of a race may get any task."""
        if are_races:
            return 1

        # If a client can keep only one claim, a script needs two clients: a worker and its successor.
        return math.inf if self.holds_many else max(1, len(self._dispatcher.stage.pool.clients) // 2 - 1)

    def _drawn(self, random: Random, ttl: Ttl, faults: int = 0) -> list[Script]:
        return [drawn.draw(self._operations, random, ttl, faults, self.length) for _ in range(DRAWN)]

    def _reports_of_twins(self) -> list[str]:
        """Return the reports that a twin may race with any other.

        After a twin's failure, a queue may acknowledge the worker's own report, and ignore it. So a twin fails a task
        only if the queue was seen to refuse such reports.
        """
        if not self._dispatcher.has_twins:
            return []
        if all(self._dispatcher.refuses_after_failure.get(f) for f in self._operations.reports):
            return self._refused
        return [f for f in self._refused if f != "fail"]


def _arguments(features: Features, reports: Sequence[str], promised: Promised) -> dict[str, Sequence[str]]:
    """Return a queue's operations, each with the names of its arguments. The first claim also submits the task."""
    parts = {"retries": "retries", "priority": "priorities", "deadline": "deadlines"}
    fields = ["ttl", *(name for name, part in parts.items() if part in features)]
    operations: dict[str, Sequence[str]] = {
        "claim": fields,
        "submit": [*fields, "id"] if promises.REUSABLE_IDS in promised else fields,
    }
    if promises.STATUS in promised:
        operations["status"] = ()
    return operations | dict.fromkeys((*reports, DISCONNECT), ("grant",))
