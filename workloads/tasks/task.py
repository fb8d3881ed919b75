"""Turns the requests of a script into calls on one task.

An actor is whichever client the dispatcher has claimed the task with. A script's first claim submits its task.
"""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.facet_values import PRIORITIES, UNNUMBERED
from kingslayer.api.facets import Claim, Task
from kingslayer.checkers.races import SECOND_USE, TWIN_OF
from kingslayer.checkers.tasks.ledger import Fate
from kingslayer.checkers.tasks.operations import REPORTS
from kingslayer.history.op import AGAIN, DISCONNECT, FORMER, HOLDER, Call
from kingslayer.primitives import tasks as promises
from kingslayer.workloads.scripts.clients import PATIENT_S, Answer, ScriptClient, least_busy
from kingslayer.workloads.scripts.play import Play, Target, within
from kingslayer.workloads.scripts.script import ANY, Manner, Milestone, ScriptRequest, ScriptStep, ScriptWait, Ttl
from kingslayer.workloads.scripts.times import INSTANT_S, Timer, now_s, until
from kingslayer.workloads.tasks.client import plain_task, report
from kingslayer.workloads.tasks.dispatcher import Dispatcher, Wish

FAR_DEADLINE_S: Final = 3600.0
NEAR_DEADLINE_S: Final = 1.0
_ENDS: Final = ("complete", "fail", DISCONNECT)


@dataclass(eq=False)
class _Claimed:
    """A claim of the script's task. `ended_by` is the report that may have ended it."""

    actor: str
    client: ScriptClient
    process: int | str
    claim: Claim
    timer: Timer
    ended_by: str = ""
    has_erred: bool = False
    is_revived: bool = False


class ScriptTask(Target):
    """A task that one script has to itself."""

    def __init__(self, play: Play, name: str, dispatcher: Dispatcher) -> None:
        self._play = play
        self.name = name
        self._dispatcher = dispatcher
        self._board = dispatcher.board
        self._promised = dispatcher.board.ledger.promised
        self._times = play.stage.times
        self._task: Task | None = None
        self._claims: list[_Claimed] = []
        self._position = 0
        self._entered_s = 0.0
        self._served: set[tuple[int, ScriptRequest]] = set()
        self._has_claim = asyncio.Event()
        self._must_stay_from_s = math.inf
        self._open_submits = 0

    @property
    def awaited_claim(self) -> ScriptRequest | None:
        """The script's request for which the dispatcher should claim now, if any."""
        request = _dispatched_claim(self._step)
        if request is None or (self._position, request) in self._served:
            return None
        is_waiting = self._task and not self.has_missed and not self._play.is_parked
        return request if is_waiting else None

    @property
    def wish(self) -> Wish | None:
        """The claim that the dispatcher should try to get now, if any."""
        request = self.awaited_claim
        if request is None:
            return None

        # A probe takes any timeout and any client. A named actor keeps its client.
        # Otherwise the clients that have had the task are avoided.
        if request.actor == ANY:
            return Wish(None, None, [claimed.client for claimed in self._claims])
        actors_claims = self._claims_of(request.actor)
        client = actors_claims[-1].client if actors_claims else self._play.actors.get(request.actor)
        return Wish(self._times.seconds(request.ttl), client, [claimed.client for claimed in self._claims])

    @property
    def must_stay(self) -> bool:
        """Whether the task may be in the queue, and the script's next request must find it there."""
        if self._must_stay_from_s == math.inf:  # as for each task of a crowd, before each claim
            return False
        return now_s() >= self._must_stay_from_s and not self.has_missed and not self._play.is_parked

    @property
    def timer(self) -> Timer | None:
        """The timeout of the latest claim, unless a report has ended it."""
        return self._claims[-1].timer if self._claims and not self._claims[-1].ended_by else None

    def asking_clock_s(self) -> float:
        """Return the time on a clock that stands still while the dispatcher pauses."""
        return now_s() - self._dispatcher.paused_s

    async def enter(self, position: int) -> None:
        """Stop the dispatcher if this step frees the task, and the next one must find it unclaimed."""
        self._position = position
        self._entered_s = self.asking_clock_s()
        self._dispatcher.has_news.set()
        step = self._step
        following = self._play.script.steps[position + 1 : position + 2]
        needs_task = bool(following and following[0].requests and not _dispatched_claim(following[0]))
        if _dispatched_claim(step) or step.awaits(Milestone.FAULT_BEGINS):
            self._must_stay_from_s = math.inf
        elif needs_task and step.awaits(Milestone.EXPIRED, Milestone.RETURNED):
            self._must_stay_from_s = await self.due_s(ScriptWait(Milestone.EXPIRING))
        elif needs_task and any(request.f in ("fail", "submit") for request in step.requests):
            self._must_stay_from_s = now_s()
            async with self._dispatcher.sweep:
                pass  # only wait until the dispatcher's open claims have returned

    async def send(self, request: ScriptRequest) -> bool:
        """Send a request once. Return whether there is no point in repeating it."""
        if request.f == "claim":
            return await self._claim(request)
        if request.f == "submit":
            await self._submit(request)
        elif request.f == "status":
            answer = await self._deliver(Call("status", self.name, lasts_s=self._timeout_s(request)), request)
            self._play.note_answer(request, answer)
        elif request.is_of_twin:
            await self._report_as_twin(request.f, self._claims_of(request.grant))
        elif not await self._report(request):
            if self._claims_of(request.actor):  # a rival that got no claim has nothing to send
                self._play.note_unsent(request)
            return True
        return False

    async def repeat_reports(self) -> bool:
        """Send the reports that the present step repeats, and return whether there were any."""
        reports = [request for request in self._step.requests if request.f in REPORTS]
        sent = [await self._report(request) for request in reports if request.manner is Manner.MEANWHILE and self.wish]
        return any(sent)

    async def due_s(self, wait: ScriptWait) -> float:
        """Return the time of a moment in the life of the latest claim."""
        if self._claims and wait.moment is not Milestone.SETTLED:
            return await self._times.due_s(wait, self._claims[-1].timer)
        # If a request has wrongly freed the task, another worker gets it while the rightful claim is still valid.
        has_failed = self._claims and self._claims[-1].ended_by == "fail"
        back_off_s = (self._dispatcher.features.redelivery_s or 0) if has_failed else 0
        return now_s() + 0.4 * self._times.beat_s + back_off_s

    async def receive(self, client: ScriptClient, claim: Claim, timer: Timer) -> None:
        """Give a claim to the actor that asks for it now or next. Complete it if none does."""
        previous = self._claims[-1] if self._claims else None
        if previous and not previous.ended_by and not previous.timer.is_running:
            self._times.note_return(previous.timer)

        actor = ANY
        if wanted := self._wanted_claims():
            self._served.add(wanted[0])
            _, request = wanted[0]
            if self._suits(request, client, timer):
                actor = request.actor
            else:
                self.has_missed = True
        elif self._play.is_required and self._must_meet_own_claim():
            self.has_missed = True

        claimed = _Claimed(actor, client, client.process, claim, timer, ended_by="complete" if actor == ANY else "")
        self._claims.append(claimed)
        if self._reserves_client(claimed):
            client.roles += 1
        elif actor == ANY and await until(lambda: not self._open_submits, PATIENT_S):
            # Open submits had to end first: a submit after the completion could make a second task.
            await client.send(replace(report(claim, "complete", 0), lasts_s=PATIENT_S))
        self._has_claim.set()

    async def give_back(self) -> None:
        """Complete the task if an actor has it. If that actor is gone, a twin spares the run a long wait."""
        self.has_missed = True  # it wants no further claim
        # A task that has not come back stays as it is, for the final phase to judge.
        is_awaited = any(request.manner is Manner.UNTIL_GRANTED for request in self._step.requests)
        for claimed in [*self._claims]:
            has_task = claimed.timer.is_running or (claimed is self._claims[-1] and not is_awaited)
            if has_task and not claimed.ended_by:
                await self._report(ScriptRequest(claimed.actor, "complete"))

        # If the last claimant's process is gone, only a twin can end its claim.
        latest = self._claims[-1] if self._claims else None
        if latest and latest.process != latest.client.process and self._dispatcher.has_twins:
            is_long = latest.timer.is_running and latest.timer.ttl_s > self._times.usual_s
            if is_long and self._fate() is not Fate.COMPLETED:
                await self._report_as_twin("complete", [latest])

        for claimed in self._claims:
            if self._reserves_client(claimed):
                claimed.client.roles -= 1
        self._dispatcher.tasks.pop(self.name, None)

    def give_up(self) -> None:
        """Mark a life cycle that got no claim for another attempt. The final phase decides whether the task is lost."""
        self.has_missed = bool(self._play.script.cycles) and not self._claims

    def patience_s(self) -> float:
        """Return for how long to ask for a claim."""
        return self._times.patience_s

    @property
    def _step(self) -> ScriptStep:
        return self._play.script.steps[self._position]

    def _claims_of(self, actor: str) -> list[_Claimed]:
        return [claimed for claimed in self._claims if claimed.actor == actor]

    def _reserves_client(self, claimed: _Claimed) -> bool:
        """Return whether a claim reserves its client, which keeps the client from risky calls.

        A claim that is made during a fault does not: in a walk, the next fault needs the client for a new claim.
        """
        return claimed.actor != ANY and not self._play.script.begins_in_fault

    def _fate(self) -> Fate:
        assert self._task is not None
        return self._board.ledger.fate(self._task, now_s())

    def _wanted_claims(self) -> list[tuple[int, ScriptRequest]]:
        """Return the claims of this step and the next that are still to come. Those of named actors are first."""
        if self.has_missed:
            return []
        steps = self._play.script.steps[self._position : self._position + 2]
        claims = [
            (position, request)
            for position, step in enumerate(steps, self._position)
            for request in step.requests
            if request.f == "claim" and (position, request) not in self._served
        ]
        return sorted(claims, key=lambda wanted: wanted[1].actor == ANY)

    def _must_meet_own_claim(self) -> bool:
        """Return whether the script is waiting to report on an expired claim, before anybody else has the task."""
        return self._step.awaits(Milestone.EXPIRED, Milestone.RETURNED)

    def _suits(self, request: ScriptRequest, client: ScriptClient, timer: Timer) -> bool:
        """Return whether a claim has the timeout that an actor asks for, and a client that can play the actor."""
        if request.actor == ANY or request.manner is not Manner.UNTIL_GRANTED:
            return True
        actors_claims = self._claims_of(request.actor)
        is_new_client = all(claimed.process != client.process for claimed in self._claims)
        is_right_client = actors_claims[-1].process == client.process if actors_claims else is_new_client
        return is_right_client and timer.ttl_s == self._times.seconds(request.ttl)

    async def _claim(self, request: ScriptRequest) -> bool:
        """Claim once in a race, or else wait a moment for the dispatcher. Return whether the wait is over."""
        if self._task is None:
            await self._submit(request)

        def is_settled() -> bool:
            return self.has_missed or (self._position, request) in self._served

        if self._play.script.begins_in_fault and request.actor != ANY:
            await self._claim_in_fault(request)
            return True
        if roamer := self._play.roamer(request):
            await self._dispatcher.claim(roamer, self._times.seconds(request.ttl), request.side)
            return is_settled() or not self._play.stage.outage.is_on
        is_in_race = request != _dispatched_claim(self._step)
        if is_in_race:
            await self._dispatcher.claim(self._outsider(), self._times.usual_s)
            return is_settled()
        if request.manner is Manner.MEANWHILE:
            return True  # the dispatcher sees the wish

        if not is_settled():
            self._has_claim.clear()
            await within(self._times.beat_s / self._play.script.keys, self._has_claim.wait())
        if not is_settled() and not self._may_come(request):
            self._served.add((self._position, request))
            self.has_missed = not self._claims
        return is_settled()

    async def _claim_in_fault(self, request: ScriptRequest) -> None:
        """Claim until the task comes. The dispatcher pauses, but the actor's submit has shown that its node serves."""
        client = self._play.actors[request.actor]
        while not self.has_missed and not self._board.claims[self.name]:
            if not await self._dispatcher.claim(client, self._times.seconds(request.ttl)):
                break
        if not self._claims:
            self.has_missed = True

    def _may_come(self, request: ScriptRequest) -> bool:
        """Return whether it is worth waiting longer for a claim of the task."""
        times = self._times
        latest = self._claims[-1] if self._claims else None
        # Do not wait for a long claim to expire.
        if latest and latest.timer.ttl_s > times.usual_s and latest.timer.is_running:
            is_given_back = self._board.ledger.entries[self.name].attempts[-1].is_given_back
            if not is_given_back and latest.timer.asked_s + latest.timer.ttl_s > now_s() + times.medium_s:
                return False

        # The ledger owes a task whose last status is "claimed". After its last attempt, it can only die.
        assert self._task is not None
        ledger = self._board.ledger
        if ledger.attempts_left(self._task) <= 0 and ledger.entries[self.name].state != "submitted":
            return False

        # An undeclared back-off may outlast the run. And a queue may prefer to give a task to any other worker.
        fate = self._fate()
        return_s = times.usual_s + times.lag_s if times.lag_s < math.inf else times.beat_s
        back_off_s = self._dispatcher.features.redelivery_s or 0
        waited_s = self.asking_clock_s() - self._entered_s
        if fate is Fate.BACKING_OFF or (request.actor != ANY and self._claims_of(request.actor)):
            return waited_s < 2 * return_s + back_off_s

        # Another worker may have taken a long task during the fault. The next fault does not wait until that claim
        # has expired; the final phase does.
        has_met_fault = self._play.script.awaits(Milestone.FAULT_ENDS) and not self._play.script.is_given
        may_be_held_long = has_met_fault and self._task.timeout_s > times.seconds(Ttl.MEDIUM) and not self.timer
        is_owed = fate is Fate.OWED and not ledger.entries[self.name].may_be_completed
        return is_owed and not (may_be_held_long and waited_s > return_s + back_off_s)

    async def _submit(self, request: ScriptRequest) -> None:
        """Submit the task. A second submit is sent only if the queue promises what becomes of it."""
        dispatcher = self._dispatcher
        is_new = self._task is None or request.id == "reused"
        if request.id == "reused":
            # The id is free only after the first task has been claimed, and is completed or dead.
            if self._fate() not in (Fate.COMPLETED, Fate.USED_UP) or not self._board.ledger.entries[self.name].attempts:
                self.has_missed = True
                return
            # The suffix tells the two tasks apart in the history. The client removes it, so the server sees one id.
            del dispatcher.tasks[self.name]
            self.name += SECOND_USE
        if is_new:
            self._task = self._new_task(request)
            dispatcher.tasks[self.name] = self
        elif not self._keeps_its_id():
            self._play.note_gap("the queue does not promise what becomes of a second submit")
            return

        self._open_submits += 1
        answer = await self._deliver(
            Call("submit", self.name, msgspec.to_builtins(self._task), self._timeout_s(request)), request
        )
        self._open_submits -= 1
        dispatcher.has_news.set()
        has_failed_outside_race = is_new and not answer.is_ok and len(self._step.requests) == 1
        if has_failed_outside_race:
            self.has_missed = True

    def _keeps_its_id(self) -> bool:
        """Return whether a second submit must find the task. With `unique_ids` alone, a completion may free its id."""
        if promises.LASTING_IDS in self._promised:
            return True
        is_finishing = any(claimed.ended_by == "complete" for claimed in self._claims)
        has_outside_claims = self._board.claims[self.name] > len(self._claims)
        may_be_completed = is_finishing or has_outside_claims or self._board.ledger.entries[self.name].may_be_completed
        return promises.UNIQUE_IDS in self._promised and not may_be_completed

    def _new_task(self, request: ScriptRequest) -> Task:
        """Return a task with the fields that the request gives, as far as the queue has them."""
        features = self._dispatcher.features
        task = plain_task(self.name, self._times.seconds(request.ttl))
        task = replace(task, payload=self.name.removesuffix(SECOND_USE))
        if request.retries is not None:
            task = replace(task, retries_max=request.retries)
        elif "retries" in features and not self._board.ledger.keeps_dead_tasks:  # a dead task would look lost
            task = replace(task, retries_max=self._board.retries.choose())
        if "priorities" in features:  # by default, no backlog of more urgent tasks keeps it waiting
            task = replace(task, priority=PRIORITIES - 1 if request.priority is None else request.priority)
        if "deadlines" in features and request.deadline:
            task = replace(task, deadline_s=FAR_DEADLINE_S if request.deadline == "far" else NEAR_DEADLINE_S)
        return task

    async def _report(self, request: ScriptRequest) -> bool:
        """Let an actor report on its claim. Return whether the request could be sent."""
        actors_claims = self._claims_of(request.actor)
        if request.grant == "former":
            actors_claims = actors_claims[:-1]
        if not actors_claims:
            return False
        claimed = actors_claims[-1]
        if request.manner is Manner.MEANWHILE and claimed.is_revived and not request.side:
            return False  # further heartbeats would rightly keep the task
        await asyncio.sleep(INSTANT_S)

        can_move = self._play.stage.moves_holders
        client = (self._play.roamer(request) if can_move else None) or claimed.client
        async with client.turn():
            if claimed.process != client.process and not can_move:
                # Another attempt helps only if another script's error has replaced the client.
                if not claimed.has_erred and self._play.is_required:
                    self.has_missed = True
                return False
            mark = self._mark_of(claimed, request)
            if mark is None:
                return False
            await self._send_report(client, claimed, request, mark)
        return True

    def _mark_of(self, claimed: _Claimed, request: ScriptRequest) -> dict[str, Any] | None:
        """Return a report's mark: FORMER if its process has claimed again, AGAIN if the claim has ended, or else {}.

        Return None if the report must not be sent, because the queue need not tell its claim from another one.
        """
        promised = self._promised
        is_named = promised.covers(promises.NAMED_GRANTS, request.f) and not self._dispatcher.features.is_at_most_once
        later_claims = self._claims[self._claims.index(claimed) + 1 :]
        if reclaims := [other.claim for other in later_claims if other.process == claimed.process]:
            is_distinct = reclaims[0].epoch == UNNUMBERED or reclaims[0].epoch != claimed.claim.epoch
            is_previous = len(reclaims) == 1 and reclaims[0].worker == claimed.claim.worker
            return FORMER if request.grant and is_named and is_distinct and is_previous else None

        if not claimed.ended_by:
            return {}
        is_reused = claimed.claim.task != self.name and promised.covers(promises.FENCED_REPORTS, request.f)
        return AGAIN if is_named or is_reused or promises.SINGLE_END in promised else None

    async def _send_report(
        self, client: ScriptClient, claimed: _Claimed, request: ScriptRequest, mark: dict[str, Any]
    ) -> None:
        """Send a report, and note what its answer says. A second completion has another result than the first."""
        f = request.f
        is_latest = claimed is self._claims[-1]
        is_rightful = not mark and is_latest and claimed.timer.is_running
        timeout = self._dispatcher.timeout_field(claimed.timer.ttl_s) if f == "heartbeat" else {}
        result = -1 if mark else 0
        call = report(claimed.claim, f, result, mark | timeout)
        is_ending = not mark and f in _ENDS
        if is_ending:  # first, because the script may be cancelled while the request is open
            claimed.ended_by = f
        if self._play.stage.moves_holders:
            moved = replace(call, value=call.value | {HOLDER: claimed.process}, lasts_s=self._timeout_s(request))
            answer = await self._play.deliver(client, moved, request)
        else:
            answer = await client.send(replace(call, lasts_s=PATIENT_S))

        claimed.has_erred = client.process != answer.process
        if is_ending and answer.outcome == "fail":
            claimed.ended_by = ""
        if answer.is_ok and f == "heartbeat" and not mark:
            claimed.timer = Timer(answer.asked_s, now_s(), claimed.timer.ttl_s)
        if answer.outcome != "fail" and f == "heartbeat" and is_latest:
            # The heartbeat may have renewed the claim, unless the claim had ended and the queue makes ends final.
            claimed.is_revived = not mark or promises.SINGLE_END not in self._promised
        if mark is AGAIN and claimed.ended_by == "fail" and claimed is self._claims[-1]:
            # This shows whether the queue refuses such a report about a failed claim.
            self._dispatcher.refuses_after_failure.setdefault(f, answer.outcome == "fail")
        # Each report must be seen to work for a rightful worker, and one error may be bad luck.
        has_failed = not answer.is_ok if is_rightful else answer.is_undelivered
        if has_failed and self._play.is_required and not self._play.is_in_fault:
            self.has_missed = True

    async def _report_as_twin(self, f: str, claims: list[_Claimed]) -> None:
        """Let another client report on the latest of some claims."""
        for claimed in claims[-1:]:
            call = report(claimed.claim, f, 0, {TWIN_OF: claimed.process})
            if (await self._deliver(call, ScriptRequest(ANY, f))).outcome == "info":
                self._dispatcher.rename_workers()

    def _outsider(self) -> ScriptClient:
        """Return an idle client that has had no claim of the task. Half of the scripts prefer the worker's node."""
        pool = self._play.stage.pool
        claimants = [claimed.client for claimed in self._claims]
        outsiders = [client for client in pool.clients if client not in claimants] or pool.clients
        if claimants and self._play.prefers_one_node:
            neighbours = [
                client for client in outsiders if pool.on_same_node(client, claimants[0]) and not client.users
            ]
            outsiders = neighbours or outsiders
        return least_busy(outsiders)

    async def _deliver(self, call: Call, request: ScriptRequest) -> Answer:
        """Send a call through a roamer, the client that is reserved for the actor `a`, or an outsider."""
        client = self._play.roamer(request) or self._play.actors.get("a") or self._outsider()
        async with client.turn():
            return await self._play.deliver(client, call, request)

    def _timeout_s(self, request: ScriptRequest) -> float:
        """Return the minimum timeout of a request. One to a side gets the run's timeout, or outwaits the fault."""
        if not request.side:
            return PATIENT_S
        return self._times.medium_s if request.manner is Manner.PATIENTLY else 0.0


def _dispatched_claim(step: ScriptStep) -> ScriptRequest | None:
    """Return the claim of a step that the dispatcher makes. The claims of a race are sent by the script itself."""
    for request in step.requests:
        is_polled = request.manner is Manner.UNTIL_GRANTED or (request.manner is Manner.MEANWHILE and step.wait)
        if request.f == "claim" and is_polled and not request.side:
            return request
    return None
