"""Turns the requests of a script into calls on one lock, election or lease."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from kingslayer.checkers.races import CROWD, RACE, TWIN_OF
from kingslayer.history.op import AGAIN, FORMER, HOLDER, Call
from kingslayer.workloads.holds.operations import HoldOperations
from kingslayer.workloads.scripts.clients import PATIENT_S, Answer, ScriptClient
from kingslayer.workloads.scripts.play import Play, Target
from kingslayer.workloads.scripts.script import ANY, Manner, Milestone, ScriptRequest, ScriptWait, Ttl
from kingslayer.workloads.scripts.times import DECIDING_S, INSTANT_S, LONG_MAX_S, Timer, now_s


@dataclass
class _Grant:
    """What an actor knows about its latest grant.

    Attributes:
        longer_s: the time to live that its renewals ask for, if not that of the grant.
        is_ended: the service has answered its release.
        has_erred: a request about it has cost its client the process.
    """

    process: int | str
    timer: Timer
    has_former: bool
    longer_s: float = 0.0
    is_ended: bool = False
    has_erred: bool = False


class HoldKey(Target):
    """A key that one script has to itself.

    Args:
        blocked: collects the keys that nobody has got, however long a script asked. The final phase asks again.
    """

    def __init__(self, play: Play, key: str, operations: HoldOperations, blocked: list[str]) -> None:
        self._play = play
        self.name = key
        self._operations = operations
        self._blocked = blocked
        self._times = play.stage.times
        # A lease belongs to no client, so any client can ask either side about it.
        self._can_move = play.stage.moves_holders or (play.script.has_sides and not operations.is_contended)
        self._grants: dict[str, _Grant] = {}
        self._first: _Grant | None = None
        self._latest: _Grant | None = None
        self._held_until_s = 0.0  # also by a request of unknown outcome
        self._is_timed_before_return = False

    @property
    def timer(self) -> Timer | None:
        """The time to live of the latest hold, unless it was released."""
        return self._latest.timer if self._latest and not self._latest.is_ended else None

    async def send(self, request: ScriptRequest) -> bool:
        """Send a request once. Return whether there is no point in repeating it."""
        operations = self._operations
        is_take = request.f in (operations.take, operations.wait)
        if request.actor == ANY:
            client = self._play.roamer(request) or self._play.prober(may_hang=request.f == operations.wait)
        elif self._can_move and not is_take:
            client = self._play.roamer(request) or self._play.actors[request.actor]
        else:
            client = self._play.actors[request.actor]

        async with client.turn():
            if is_take:
                is_settled = await self._take(client, request)
            elif request.actor == ANY:  # an outsider's request, which needs no grant
                call = Call(request.f, self.name, lasts_s=self._timeout_s(request))
                answer = await self._play.deliver(client, call, request)
                self._play.note_answer(request, answer)
                is_settled = False
            else:
                is_settled = not await self._ask_about_grant(client, request)
                if is_settled and request.actor in self._grants:  # a rival that was refused has nothing to send
                    self._play.note_unsent(request)

        is_polling = request.manner is Manner.UNTIL_GRANTED and self._play.script.keys == 1
        if is_polling and not is_settled:
            await self._play.stage.pool.await_slot()
        return is_settled

    async def due_s(self, wait: ScriptWait) -> float:
        """Return the time of a moment in the life of the latest hold."""
        times = self._times
        if self._first is None or self._latest is None:
            return now_s()
        if wait.moment is Milestone.OVERDUE and self._play.script.begins_in_fault:
            # The cluster has just recovered, and its last leader may have begun the time to live again.
            return await times.due_s(wait, Timer(now_s(), now_s(), self._latest.timer.ttl_s))
        if wait.moment is not Milestone.SETTLED:
            self._is_timed_before_return = wait.offset_ttls < 0
            return await times.due_s(wait, self._latest.timer)

        # A timer of the first hold may wrongly end a later one, which must be renewed to live so long.
        due_s = now_s() + 0.6 * times.beat_s
        if times.expires and self._operations.renew and self._latest is not self._first:
            first_returned_s = await times.due_s(ScriptWait(Milestone.RETURNED), self._first.timer)
            return max(due_s, first_returned_s + 0.3 * times.beat_s)
        return due_s

    async def give_back(self) -> None:
        """Release each grant that may still be valid."""
        for actor, grant in [*self._grants.items()]:
            is_open = not grant.is_ended and grant.timer.is_running
            if self._operations.end and is_open and actor in self._play.actors:
                await self.send(ScriptRequest(actor, self._operations.end))

    def give_up(self) -> None:
        """Leave an abandoned key to the final phase, which decides whether it is stuck."""
        if not self._is_released:
            self._blocked.append(self.name)

    def patience_s(self) -> float:
        """Return for how long a rival asks for the key. A released key must be free sooner than an abandoned one."""
        if self._is_released and self._play.script.prefix != CROWD:
            return self._times.late_s + 2 * DECIDING_S if self._operations.blocks else self._times.late_s + DECIDING_S
        # A server may begin a medium time to live again, and double it.
        return self._times.patience_s + 2 * max(0.0, self._awaited_ttl_s - self._times.usual_s)

    @property
    def _awaited_ttl_s(self) -> float:
        """The time to live of the latest hold, capped just above a medium one: no script waits for a long one."""
        return min(self._latest.timer.ttl_s, self._times.medium_s + 1) if self._latest else 0.0

    @property
    def _is_released(self) -> bool:
        """Whether the service has confirmed the release of the latest hold, which sets `_held_until_s` to 0."""
        return self._latest is not None and not self._held_until_s

    async def _take(self, client: ScriptClient, request: ScriptRequest) -> bool:
        """Ask for the key. Return whether it was granted, or will not be within a script's patience."""
        times = self._times
        previous_grant = self._grants.get(request.actor)
        if previous_grant and self._is_still_valid(previous_grant):
            self._play.note_gap(f"{request.actor} still had its grant")
            return True

        ttl_s = times.seconds(request.ttl)
        first_call, *further_calls = self._operations.calls(request.f, self.name, ttl_s)
        answer = await self._play.deliver(client, replace(first_call, lasts_s=self._timeout_s(request)), request)
        if not answer.is_ok:
            waits_behind_holder = request.f == self._operations.wait and self._latest is not None
            if answer.is_undelivered or not waits_behind_holder:
                self._play.note_answer(request, answer)
            # A given script does not say whether it expects a rival to get the key.
            is_probe = request.actor == ANY or (self._play.script.is_given and self._latest is not None)
            if not is_probe and request.manner is Manner.ONCE and self._is_alone(request):
                self.has_missed = True
            # The request may have got a hold that no script can outwait.
            if answer.outcome == "info" and (request.ttl is Ttl.LONG or not times.expires):
                self._held_until_s = math.inf
            return self._is_out_of_reach()

        has_former = previous_grant is not None and previous_grant.process == answer.process
        grant = self._note_grant(answer, ttl_s, has_former=has_former)
        for call in further_calls:
            if not (await client.send(call)).is_ok:
                self.has_missed = True
        if request.actor != ANY:
            self._grants[request.actor] = grant
        elif self._operations.end:  # a probe gives its grant back at once
            await asyncio.sleep(INSTANT_S)
            await self._ask(client, ScriptRequest(ANY, self._operations.end), grant, None)
        return True

    def _is_alone(self, request: ScriptRequest) -> bool:
        """Return whether no other request begins together with this one."""
        return any(step.requests == (request,) for step in self._play.script.steps)

    def _is_out_of_reach(self) -> bool:
        """Return whether the key may rightly stay held for longer than a script waits."""
        if self._times.awaits_expiry:
            return self._held_until_s == math.inf
        return self._held_until_s > now_s()

    def _expiry_s(self, ttl_s: float) -> float:
        """Return when a time to live that begins now ends; infinity for a long one, which a fault may restart."""
        times = self._times
        medium_s = min(times.seconds(Ttl.MEDIUM), LONG_MAX_S / 2)  # for a long outage, it would equal a long one
        awaited_max_s = max(times.usual_s, medium_s) + PATIENT_S if times.expires else 0.0
        return now_s() + ttl_s if ttl_s <= awaited_max_s else math.inf

    def _note_grant(self, answer: Answer, asked_ttl_s: float, *, has_former: bool) -> _Grant:
        """Record a new grant, and what it shows about the service: a cap on the time to live, or its expiry lag."""
        times = self._times
        granted_s = answer.value["ttl_s"] or math.inf
        is_capped = granted_s <= asked_ttl_s - 1  # a smaller difference may be the time that has passed
        if is_capped:
            times.reported_max_s = min(times.reported_max_s, math.floor(granted_s))
            times.longest_s = max(times.usual_s, math.floor(granted_s))

        previous = self._latest
        if previous and not previous.is_ended and not previous.timer.is_running:
            times.note_return(previous.timer)

        grant = _Grant(answer.process, Timer(answer.asked_s, now_s(), granted_s), has_former)
        self._first = self._first or grant
        self._latest = grant
        self._held_until_s = self._expiry_s(granted_s)
        return grant

    async def _ask_about_grant(self, client: ScriptClient, request: ScriptRequest) -> bool:
        """Renew, check or release a grant. Return whether the request could be sent."""
        operations = self._operations
        grant = self._grants.get(request.grant if request.is_of_twin else request.actor)
        if grant is None:
            return False

        # The call's value tells the client which grant to use: another client's, a replaced one, or a released one.
        mark: dict[str, Any] | None = None
        if request.is_of_twin:
            assert operations.is_portable
            assert self.name.startswith(RACE)
            mark = {TWIN_OF: grant.process} if operations.is_contended else None
            await client.send(Call(request.f, self.name, mark, PATIENT_S))
            return True

        has_lost_process = operations.is_contended and grant.process != client.process
        if has_lost_process and not self._can_move:
            # Another attempt helps only if another script's error has replaced the client.
            if not grant.has_erred and self._play.is_required:
                self.has_missed = True
            return False
        if request.grant == "former":
            if grant.is_ended or not grant.has_former:
                return False
            mark = FORMER
        elif grant.is_ended:
            mark = AGAIN
        if mark and request.f not in operations.named:  # the request could not say which grant it means
            return False

        await self._ask(client, request, grant, mark)
        return True

    async def _ask(
        self, client: ScriptClient, request: ScriptRequest, grant: _Grant, mark: dict[str, Any] | None
    ) -> None:
        """Send a request about a grant, and update the grant from the answer. `mark` is AGAIN, FORMER or None."""
        operations = self._operations
        must_succeed = mark is None and self._is_still_valid(grant) and not self._play.is_in_fault
        is_renewal = mark is None and request.f == operations.renew
        value = mark

        # A renewal may ask for a longer time to live. Later renewals then ask for the same.
        if is_renewal and operations.renews_longer and request.ttl:
            wanted_s = min(self._times.seconds(request.ttl), self._times.reported_max_s)
            if wanted_s > max(grant.timer.ttl_s, grant.longer_s):
                grant.longer_s = wanted_s
        if is_renewal and grant.longer_s:
            value = {"ttl_s": grant.longer_s}

        if self._can_move and operations.is_contended:
            value = {**(value or {}), HOLDER: grant.process}
        call = Call(request.f, self.name, value, self._timeout_s(request))
        answer = await (self._play.deliver(client, call, request) if self._can_move else client.send(call))
        if answer.is_undelivered:
            self._play.note_answer(request, answer)
        grant.has_erred = client.process != answer.process  # an error has replaced the client's process
        has_failed = must_succeed and not answer.is_ok
        if self._play.is_required and (self._is_too_late(grant) or has_failed):
            self.has_missed = True

        ttl_s = grant.longer_s or grant.timer.ttl_s
        is_accepted = answer.is_ok and is_renewal and answer.value["held"]
        if is_accepted:
            grant.timer = Timer(answer.asked_s, now_s(), ttl_s)
        may_have_renewed = is_accepted or (is_renewal and answer.outcome == "info")
        if grant is self._latest and may_have_renewed:
            self._held_until_s = max(self._held_until_s, self._expiry_s(ttl_s))

        is_ending = mark is None and request.f == operations.end
        if is_ending and answer.is_ok:
            grant.is_ended = True
            if grant is self._latest and answer.value["held"]:
                self._held_until_s = 0.0

    def _is_too_late(self, grant: _Grant) -> bool:
        """Return whether a request should have ended before a rival could get the hold, but ended later, as in a stall.

        This applies only to the first request after a wait with a negative offset.
        """
        is_timed = self._is_timed_before_return
        self._is_timed_before_return = False
        return is_timed and now_s() > grant.timer.answered_s + grant.timer.ttl_s + self._times.lag_s

    def _is_still_valid(self, grant: _Grant) -> bool:
        return grant is self._latest and not grant.is_ended and grant.timer.is_running

    def _timeout_s(self, request: ScriptRequest) -> float:
        """Return the minimum timeout of a request; 0 leaves the run's timeout to a request that may well time out."""
        times = self._times
        if self._play.is_in_fault or request.side:
            if request.side and request.manner is Manner.PATIENTLY:
                return times.medium_s  # a deposed leader may answer when it is back
            is_waiter = request.side and request.manner is Manner.UNTIL_GRANTED
            return times.short_s + PATIENT_S if is_waiter else 0.0
        cannot_block = request.f != self._operations.wait or (self._first is None and self._is_alone(request))
        if cannot_block:
            return PATIENT_S
        if request.manner is Manner.PATIENTLY:
            return times.patience_s + times.late_s + DECIDING_S
        if request.manner is Manner.UNTIL_GRANTED and self._is_released:
            return self.patience_s()
        if request.manner is Manner.UNTIL_GRANTED and not self._is_out_of_reach():
            # As with DynamoDB's client, a rival may itself have to watch the holder's whole time to live pass.
            return times.usual_s + max(times.usual_s, self._awaited_ttl_s) if times.expires else 2 * times.beat_s
        return 0.0
