"""Plays the steps of one script. What a request means is left to the script's key or task."""

from __future__ import annotations

import asyncio
import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, Protocol

from kingslayer.history.op import Call
from kingslayer.history.scripts import Played
from kingslayer.workloads.scripts.clients import Answer, Pool, ScriptClient, least_busy
from kingslayer.workloads.scripts.script import (
    ANY,
    LASTING,
    Manner,
    Milestone,
    Script,
    ScriptRequest,
    ScriptStep,
    ScriptWait,
)
from kingslayer.workloads.scripts.sides import Sides
from kingslayer.workloads.scripts.times import INSTANT_S, Timer, Times, now_s, until

RACE_REPEATS_MAX: Final = 8
"""How often a rival asks while the other requests of a race are open."""
CROWD_FAILURES_MAX: Final = 10
"""The number of failures that count as the service's limit on a crowd. A few may be chance."""
CROWD_STEP_S: Final = 2.5
"""A crowd stops growing after this time, so a slow server gets a smaller crowd instead of a long run."""


@dataclass
class Outage:
    """The progress of one fault, or of several that overlap."""

    began: asyncio.Event = field(default_factory=asyncio.Event)
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    is_quiet_before: bool = False  # no request may follow the scripts' last steps

    @property
    def is_on(self) -> bool:
        """Whether the fault has begun, and the cluster has not recovered."""
        return self.began.is_set() and not self.ended.is_set()


class Journal(Protocol):
    """Where scripts say how they were played."""

    def next_index(self) -> int:
        """Return the index of the history's next event."""

    def record(self, key: str, played: Played) -> None:
        """Add the event about a script."""


@dataclass
class Stage:
    """What all scripts of a run share.

    Attributes:
        outage: the present one, or else the next.
        progress_s: when a script last got anywhere.
        is_hopeless: the service is too broken for scripts, so nobody waits for them.
    """

    pool: Pool
    times: Times
    journal: Journal
    outage: Outage = field(default_factory=Outage)
    run_ends: asyncio.Event = field(default_factory=asyncio.Event)
    progress_s: float = 0.0
    has_waited_in_vain: bool = False
    is_hopeless: bool = False
    sides: Sides | None = None
    moves_holders: bool = False


class Target(ABC):
    """The key or task of a script. It skips each request that the service's description does not allow.

    Attributes:
        has_missed: an error or bad timing has kept the script from the state that it tests.
    """

    name: str
    has_missed = False

    @property
    @abstractmethod
    def timer(self) -> Timer | None:
        """The time to live of its latest hold; None if there is none, or its holder has ended it."""

    @abstractmethod
    async def send(self, request: ScriptRequest) -> bool:
        """Send a request once. Return whether there is no point in repeating it, as after a grant."""

    @abstractmethod
    async def due_s(self, wait: ScriptWait) -> float:
        """Return the time of a moment in the life of its hold."""

    @abstractmethod
    async def give_back(self) -> None:
        """End the holds that the script's actors still have."""

    async def enter(self, position: int) -> None:  # noqa: B027 - only tasks need it
        """Get ready for a step."""

    @abstractmethod
    def give_up(self) -> None:
        """Note that the script has asked for a grant in vain."""

    @abstractmethod
    def patience_s(self) -> float:
        """Return for how long to ask for a grant."""

    def asking_clock_s(self) -> float:
        """Return the time on a clock that stands still while nobody may ask for a grant."""
        return now_s()


class Play:
    """One script in progress.

    Attributes:
        actors: the client of each actor that still has a request to send.
        is_required: it is played again if bad luck keeps it from the states that it tests.
        answer: the last answer to a probe. A grant leaves none.
        cue: lets it play its last step before a fault.
        is_in_fault: it is playing the steps that are meant for the time of the fault.
    """

    def __init__(self, script: Script, stage: Stage, new_target: Callable[[Play], Target]) -> None:
        self.script = script
        self.stage = stage
        self.actors: dict[str, ScriptClient] = {}
        self.targets: list[Target] = []
        self.cue = asyncio.Event()
        self.others_end = asyncio.Event()
        self.is_in_fault = script.begins_in_fault
        self.answer: Answer | None = None
        self.is_done = False
        self.is_required = False
        self.prefers_one_node = False
        self._new_target = new_target
        self._outage = stage.outage
        self._awaited: asyncio.Event | None = None
        self._former_actors: list[ScriptClient] = []
        self._prober: ScriptClient | None = None
        self._line_start_indexes: list[int] = []
        self._gap = ""

    @property
    def is_parked(self) -> bool:
        """Whether it is done, or waits for something that only the player can bring about."""
        return self.is_done or (self._awaited is not None and not self._awaited.is_set())

    @property
    def cued_steps(self) -> range:
        """The positions of the steps that are played just before the fault: the last, or all if the hold is short."""
        steps = self.script.steps
        fault = next((position for position, step in enumerate(steps) if step.awaits(Milestone.FAULT_BEGINS)), 0)
        outlasts_fault = self.script.requests[0].ttl in LASTING
        return range(max(0, fault - 1) if outlasts_fault else 0, fault)

    @property
    def cued_requests(self) -> list[ScriptRequest]:
        """The requests of the steps that are played just before the fault."""
        return [request for position in self.cued_steps for request in self.script.steps[position].requests]

    def prober(self, *, may_hang: bool) -> ScriptClient:
        """Return the client for a probe.

        It stays the same, because a fair lock keeps a place for the client that it has refused. A request that may
        hang goes to any idle client without a grant.
        """
        pool = self.stage.pool
        if may_hang or self.is_in_fault:
            outsiders = [client for client in pool.clients if not client.roles and client not in self._former_actors]
            return least_busy(outsiders or pool.probers)
        if self._prober is None:
            outsiders = [client for client in pool.probers if client not in self._former_actors]
            self._prober = least_busy(outsiders or pool.probers)
        return self._prober

    def roamer(self, request: ScriptRequest) -> ScriptClient | None:
        """Return a client for a request that any client can send; None unless the request names a side."""
        if not (request.side and self.stage.sides):
            return None
        return self.stage.sides.roamer(request.side, is_patient=request.manner is Manner.PATIENTLY)

    async def deliver(self, client: ScriptClient, call: Call, request: ScriptRequest) -> Answer:
        """Make a call that any process may make: at the request's side, or else at a node that serves."""
        sides = self.stage.sides
        if not (request.side and sides):
            return await client.deliver(call, self.stage.pool.nodes)
        node = await sides.bring(client, request.side)
        answer = await client.send(call)
        sides.note_answer(node, answer)
        return answer

    async def attempt(self) -> bool:
        """Play the script on fresh keys, and return whether it reached the states that it tests."""
        self.targets = [self._new_target(self) for _ in range(self.script.keys)]
        self._line_start_indexes = []
        self._gap = ""
        first_name = self.targets[0].name
        try:
            await self._play_steps()
        except asyncio.CancelledError:
            self.note_gap("the run stopped waiting for it")
            raise
        finally:
            self._record(first_name)

        has_reached_end = bool(self._live)
        await self.give_back()
        return has_reached_end

    async def go_on(self, part: Script) -> bool:
        """Play a part of a script on the key of the earlier parts. Return whether it went as it is written."""
        self.script = part
        self.targets = self.targets or [self._new_target(self)]
        self.answer = None
        self._line_start_indexes = []
        self._gap = ""
        await self._play_steps()
        return not self._gap

    def note_gap(self, why: str) -> None:
        """Note that the present step does not go as it is written. The first reason counts."""
        if self._line_start_indexes and not self._gap:
            current_line = self.script.lines[len(self._line_start_indexes) - 1]
            self._gap = f"at `{current_line}`, {why}"

    def note_unsent(self, request: ScriptRequest) -> None:
        """Note that an actor could not send a request about its grant."""
        if request.manner is not Manner.MEANWHILE:
            self.note_gap(f"{request.actor} had lost its grant with its connection, or needs `named_grants` to name it")

    def note_answer(self, request: ScriptRequest, answer: Answer) -> None:
        """Note a gap if the service has not answered a request that is sent only once, outside a fault."""
        self.answer = answer
        is_repeated = request.manner in (Manner.MEANWHILE, Manner.UNTIL_GRANTED, Manner.UNTIL_REFUSED)
        is_unanswered = answer.outcome == "info" or answer.is_undelivered
        if is_unanswered and not (is_repeated or self.is_in_fault):
            self.note_gap("the service gave no answer")

    async def give_back(self) -> None:
        """End the holds that the actors still have, so that nobody has to wait for them."""
        if not self.is_in_fault:
            await self._await_outage_end()
        while self.targets:
            await self.targets[-1].give_back()
            self.targets.pop()

    def dismiss(self, *actors: str) -> None:
        """Free the clients of these actors for other scripts."""
        for actor in actors:
            client = self.actors.pop(actor)
            client.roles -= 1
            self._former_actors.append(client)

    @property
    def _live(self) -> list[Target]:
        """The keys or tasks that have not missed the state that the script tests."""
        return [target for target in self.targets if not target.has_missed]

    async def _play_steps(self) -> None:
        """Play the steps in order. Stop with a gap if a grant does not come, or all keys have missed their state."""
        for position, step in enumerate(self.script.steps):
            is_first_cued = position in self.cued_steps[:1]
            if is_first_cued:
                await self._await(self.cue)
            begins_line = step.line == len(self._line_start_indexes)
            if begins_line:
                self._line_start_indexes.append(self.stage.journal.next_index())
            if step.requests and self.is_in_fault and self._outage.ended.is_set():
                self.note_gap("the fault was over; give it a longer `lasts`")

            for target in self.targets:
                await target.enter(position)
            if self._live and not await self._play(self._with_early_renewals(position), is_first=position == 0):
                self.note_gap("no grant came")
                return
            if not self._live:
                self.note_gap("a request failed, or came at the wrong time")
                return

            if self._must_leave_valid_hold(position) and self._has_expired():
                self.note_gap("the hold had already expired; it may need a longer `ttl`")
            if self.script.awaits(Milestone.FAULT_ENDS):
                self._dismiss_finished_actors(position)

    def _with_early_renewals(self, position: int) -> ScriptStep:
        """Return a step. A holder that renews at a side throughout a fault begins while it waits for that fault.

        Otherwise its short hold would expire while the other scripts play their last steps.
        """
        step = self.script.steps[position]
        if not step.awaits(Milestone.FAULT_BEGINS) or self._outage.is_quiet_before:
            return step
        holders = {request.actor for request in Script(self.script.steps[:position]).requests} - {ANY}
        following = Script(self.script.steps[position + 1 : position + 2])
        repeated = [request for request in following.requests if request.side and request.manner is Manner.MEANWHILE]
        if not repeated or not following.awaits(Milestone.FAULT_ENDS):
            return step
        return step._replace(requests=tuple(request for request in repeated if request.actor in holders))

    def _must_leave_valid_hold(self, position: int) -> bool:
        """Return whether a step is only of use if the hold is still valid after it."""
        step = self.script.steps[position]
        if not step.awaits(Milestone.FAULT_ENDS):
            return step.awaits(Milestone.AGED, Milestone.EXPIRING) and not step.requests
        earlier = Script(self.script.steps[:position])
        if earlier.last_ttl:
            return earlier.last_ttl in LASTING

        # The script names no time to live. A rival who asks right after the fault is meant to meet the hold.
        holders = {request.actor for request in earlier.requests} - {ANY}
        following = Script(self.script.steps[position + 1 : position + 2]).requests
        return any(request.actor not in holders and request.manner is not Manner.UNTIL_GRANTED for request in following)

    def _has_expired(self) -> bool:
        timer = self.targets[0].timer
        return timer is not None and not timer.is_running

    def _record(self, first_name: str) -> None:
        """Record the script in the history, under each name that its key or task has had. Crowds are not recorded."""
        if self.script.keys > 1 or not self._line_start_indexes:
            return
        journal = self.stage.journal
        played = Played(self.script.lines, (*self._line_start_indexes, journal.next_index()), self._gap)
        for name in dict.fromkeys((first_name, self.targets[0].name)):
            journal.record(name, played)

    def _dismiss_finished_actors(self, position: int) -> None:
        """Free the exclusive clients that have sent their last request, so that more scripts can share a fault."""
        needed = {request.actor for step in self.script.steps[position + 1 :] for request in step.requests}
        self.dismiss(*(actor for actor, client in self.actors.items() if client.is_exclusive and actor not in needed))

    async def _play(self, step: ScriptStep, *, is_first: bool) -> bool:
        """Play a step. Return False if it has asked for a grant in vain."""
        if is_first and self.script.keys > 1:
            await self._grow_crowd(step.requests[0])
            return True

        repeated = [request for request in step.requests if request.manner is Manner.MEANWHILE]
        single = [request for request in step.requests if request not in repeated]
        is_over = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            sending = [group.create_task(self._send(request)) for request in single]
            for request in repeated:
                repeat = self._repeat_in_race if step.is_instant else self._repeat
                group.create_task(repeat(request, is_over))
            if step.wait:
                await self._wait(step.wait)
            results = [await task for task in sending]
            is_over.set()
        return all(results)

    async def _grow_crowd(self, request: ScriptRequest) -> None:
        """Send the first request on as many keys as the service accepts in a short time, and drop the others."""
        end_s = now_s() + CROWD_STEP_S
        failures = 0
        for target in self.targets:
            if failures >= CROWD_FAILURES_MAX or now_s() >= end_s:
                target.has_missed = True
                continue
            await target.send(request)
            if target.has_missed:
                failures += 1

    async def _send(self, request: ScriptRequest) -> bool:
        """Send a request on each remaining key, in its manner. Return False if it has asked for a grant in vain."""
        if request.manner is Manner.UNTIL_GRANTED:
            return await self._ask_until_granted(request)
        if request.manner is Manner.LATER:
            await asyncio.sleep(self.stage.times.beat_s / 10)
        for target in self._live:
            await self._send_once(target, request)
        return True

    async def _send_once(self, target: Target, request: ScriptRequest) -> bool:
        if not (self.is_in_fault or request.side):
            await self._await_outage_end()
        return await target.send(request)

    async def _await_outage_end(self) -> None:
        """Wait until a running fault has ended. The timeouts of a late script would cost other scripts their grants."""
        if self.stage.outage.is_on:
            await self.stage.outage.ended.wait()

    async def _ask_until_granted(self, request: ScriptRequest) -> bool:
        """Ask for each key in turn, for as long as the service makes progress. Return whether all were granted."""
        times = self.stage.times
        pending = self._live
        clock_s = self.targets[0].asking_clock_s
        last_grant_s = clock_s()
        # A queue that runs only a few tasks at once would never let a whole crowd be held.
        holds_whole_crowd = self.script.keys > 1 and request.actor != ANY
        end_s = now_s() + CROWD_STEP_S if holds_whole_crowd else math.inf
        while True:
            refused = [target for target in pending if not await self._send_once(target, request)]
            if not refused or now_s() > end_s:
                return True
            if len(refused) < len(pending):
                last_grant_s = clock_s()
                self.stage.progress_s = now_s()
            pending = refused

            waited_s = clock_s() - last_grant_s
            if waited_s > pending[0].patience_s() or self.stage.is_hopeless:
                for target in pending:
                    target.give_up()
                self.stage.has_waited_in_vain = True
                return False
            # Ask often, because this measures the lag. Slow down, so that a long lock delay causes no flood.
            await asyncio.sleep(times.beat_s / 25 + waited_s / 50)

    async def _repeat(self, request: ScriptRequest, is_over: asyncio.Event) -> None:
        """Repeat a request so often that a holder that renews stays well within its time to live."""
        times = self.stage.times
        pause_s = 0.3 * (min(times.beat_s, times.short_s) if self.script.has_sides else times.beat_s)
        while not is_over.is_set() and not await self._send_once(self.targets[0], request):
            await within(pause_s, is_over.wait())

    async def _repeat_in_race(self, request: ScriptRequest, is_over: asyncio.Event) -> None:
        """Repeat a request at once. A wrong release does harm only if a rival comes between check and change."""
        for _ in range(RACE_REPEATS_MAX):
            if await self._send_once(self.targets[0], request) or is_over.is_set():
                return

    async def _wait(self, wait: ScriptWait) -> None:
        """Wait for a moment of the fault or of the run, or for one in the life of the hold."""
        match wait.moment:
            case Milestone.FAULT_BEGINS:
                if self._outage.began.is_set():
                    self.note_gap("the fault came before the earlier steps were done")
                await self._await(self._outage.began)
                self.is_in_fault = True
            case Milestone.SUCCESSOR_SERVES:
                sides = self.stage.sides
                assert sides is not None
                await until(lambda: sides.has_successor or self._outage.ended.is_set())
            case Milestone.FAULT_ENDS:
                await self._await(self._outage.ended)
                self.is_in_fault = False
                # The script may cross the next fault, too.
                self._outage = self.stage.outage
            case Milestone.OTHERS_END:
                await self._await(self.others_end)
            case Milestone.RUN_ENDS:
                await self._await(self.stage.run_ends)
            case _:
                due_s = max([await target.due_s(wait) for target in self._live], default=0.0)
                # A server may grant far more time than was asked for, and no run waits for that.
                if due_s < now_s() + self.stage.times.patience_s + self.stage.times.medium_s:
                    await asyncio.sleep(max(INSTANT_S, due_s - now_s()))
                else:
                    self.note_gap("the hold lasts longer than a run waits")

    async def _await(self, event: asyncio.Event) -> None:
        """Wait for an event of the player. Meanwhile `is_parked` is true."""
        self._awaited = event
        await event.wait()


async def within(seconds: float, work: Awaitable[object]) -> bool:
    """Await something for a limited time, and return whether it has ended."""
    try:
        async with asyncio.timeout(seconds):
            await work
    except TimeoutError:
        return False
    return True
