"""Plays rounds of scripts on some of a run's clients. The others keep up the usual load.

`--rate` limits how fast scripts begin and poll, but never delays a holder. No event shows when a server notices an
expiry, so holders act at varying times before an abandoned hold is granted again. A life cycle that ends in an error
counts as played only for a former holder, and only if a later probe could have shown the request's effect.
"""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable
from random import Random
from typing import Any, Final

from kingslayer.checkers.races import RACE
from kingslayer.generator.base import Context, Source, Wait, shared_wait
from kingslayer.history.op import Call
from kingslayer.units import SECOND_NS
from kingslayer.workloads.scripts.clients import PATIENT_S, Pool, ScriptClient, Wake, least_busy
from kingslayer.workloads.scripts.given import given_script
from kingslayer.workloads.scripts.options import ACROSS_FAULTS, Mode
from kingslayer.workloads.scripts.play import Journal, Play, Stage, within
from kingslayer.workloads.scripts.script import Milestone, Script, Ttl
from kingslayer.workloads.scripts.sides import ROAMERS, Sides
from kingslayer.workloads.scripts.source import RACING_S, Round, ScriptSource, UsualLoad
from kingslayer.workloads.scripts.times import LONG_MAX_S, SLOW_S, TICK_S, now_s, until

USUAL_S: Final = 5.0
"""Unless a run is about the scripts, all its clients keep the usual load for so long."""
TURN_S: Final = 2.0
"""Where the usual load and the scripts take turns, the first turn of the usual load lasts so long."""
ATTEMPTS_MAX: Final = 8
"""The most attempts at one life cycle. A broken service must not block the round."""
FALLBACK_TTLS_S: Final = (30.0, 10.0, 5.0)
"""The long times to live to try, in order, if the service refuses a longer one."""
LOAD_CLIENTS_MIN: Final = 3
"""Scripts cross faults only if this many clients are left for the usual load, which shows when the cluster is back."""
COPIES: Final = 6
"""How many given scripts are played side by side. If there are fewer, copies fill the places, on other nodes."""
RACE_COPIES: Final = 60
"""How often a given race is played, if the time allows."""
_IDLE_NS: Final = SECOND_NS


def script_workers(source: ScriptSource, clients: int, nodes: int) -> range:
    """Return the workers that play scripts; none if there are too few. The first workers keep up the usual load.

    Those workers stay at their nodes.
    """
    needs_load = source.mode is Mode.FAULTS_UNDER_LOAD or source.shares_state
    load_clients = clients // 2 if needs_load else max(min(nodes, clients // 2), clients // 4)
    if source.mode in ACROSS_FAULTS:
        load_clients = max(load_clients, LOAD_CLIENTS_MIN)
    else:
        needed = source.clients_min + 1 if source.mode is Mode.RACES else source.clients_min
        load_clients = max(0, min(load_clients, clients - needed))
    return range(load_clients, clients) if clients - load_clients >= source.clients_min else range(0)


class Player:
    """Begins scripts as clients become free, and repeats those that have missed their life cycle.

    Attributes:
        given: the scripts that it plays in place of the source's own.
        plays: the scripts in progress.
        is_played: each script has been played once.
        longest_hold_s: the longest time to live that scripts ask for.
        is_quiet: the usual load sends nothing.
        asks_sides: scripts address the old leader and its successor, so the run must set `sides`.
        busy: the workers of the usual load that have a call open.
    """

    stage: Stage

    def __init__(self, source: ScriptSource, workers: range, seed: int, journal: Journal) -> None:
        self.source = source
        self.given = [given_script(lines, source) for lines in source.given]
        self.random = Random(f"scripts-{seed}")  # noqa: S311 - reproducible, not secret
        self.plays: dict[Play, asyncio.Task[None]] = {}
        self.is_played = False
        self.longest_hold_s = 0.0
        self.is_quiet = False
        self.asks_sides = False
        self.sides: Sides | None = None
        self.busy: set[int] = set()
        self.has_begun = asyncio.Event()
        self._workers = workers
        self._journal = journal
        self._contexts: dict[int, Context] = {}
        self._clients: dict[int, ScriptClient] = {}
        self._group = asyncio.TaskGroup()
        self._rounds: asyncio.Task[None] | None = None
        self._has_ended = asyncio.Event()

    def next(self, context: Context, usual: Source) -> Call | Wait | None:
        """Return a worker's next call, from a script or from `usual`."""
        self._contexts[context.worker] = context
        self.busy.discard(context.worker)
        if client := self._clients.get(context.worker):
            return client.fetch() or shared_wait(context.time_ns + _IDLE_NS)

        is_set_aside = context.worker in self._workers and self.source.mode is not Mode.SOME
        if self.is_quiet or is_set_aside:
            return shared_wait(context.time_ns + int(TICK_S * SECOND_NS))
        action = usual.next(context)
        if type(action) is Call:
            self.busy.add(context.worker)
        return action

    async def run(self, wake: Wake, nodes: int, rate: Callable[[], float], *, has_faults: bool) -> None:
        """Keep the scripts going until `finish` is called."""
        source = self.source
        await until(lambda: self._contexts.keys() >= {*self._workers})

        # With cycles=some, all clients begin with the usual load. A short run may end before any script.
        if source.mode is Mode.SOME and await within(USUAL_S, self._has_ended.wait()):
            return

        holders = defaultdict[object, dict[type, Any]](dict) if source.moves_holders else None
        self._clients = {worker: ScriptClient(self._contexts[worker], wake, holders) for worker in self._workers}
        clients = [*self._clients.values()]
        roamers = min(ROAMERS, len(clients) // 2, len(clients) - source.clients_min) if self.sides else 0
        pool = Pool(clients[roamers:], nodes, rate, holds_many=source.holds_many)
        if self.sides:
            self.sides.roamers = clients[:roamers] or pool.probers
        self.stage = Stage(pool, source.times, self._journal, sides=self.sides, moves_holders=source.moves_holders)
        async with self._group:
            serving = self.spawn(source.serve(self.stage))
            if source.mode not in ACROSS_FAULTS:
                self._rounds = self.spawn(self._play_rounds(LONG_MAX_S if has_faults else math.inf))
            await asyncio.sleep(0)  # the source gets its stage
            self.has_begun.set()
            await self._has_ended.wait()
            serving.cancel()

    async def finish(self) -> None:
        """Play the steps that wait for the end of the run, stop all other scripts, and give their holds back."""
        if self.has_begun.is_set():
            if self._rounds:
                self._rounds.cancel()
            self.stage.run_ends.set()
            await self._stop(play for play in self.plays if not play.script.awaits(Milestone.RUN_ENDS))
            await until(lambda: not self.plays, 2 * PATIENT_S)
            await self._stop(self.plays)
        self._has_ended.set()

    def why_slow(self) -> str:
        """Say when an abandoned hold comes back, if that explains why the scripts take long."""
        times = self.source.times
        if times.expires and times.lag_s == math.inf:
            return f"no abandoned hold has come back yet, and clients wait for up to {times.patience_s:.0f} s"
        if times.expires and times.usual_s + times.lag_s > SLOW_S / 2:
            return f"an abandoned hold comes back after {times.usual_s + times.lag_s:.0f} s"
        return ""

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Do something in the background. Its exception ends the run."""
        return self._group.create_task(work)

    async def find_limits(self, long_s: float) -> None:
        """Find the longest and the briefest time to live that the service accepts. A refused one accuses nobody."""
        times = self.source.times
        end_s = now_s() + times.patience_s  # a service that grants nothing is not asked for ever
        for ttl_s in (long_s, *FALLBACK_TTLS_S, times.usual_s):
            times.longest_s = max(times.usual_s, min(times.longest_s, ttl_s))
            times.long_s = times.longest_s
            if times.longest_s == times.usual_s or await self._is_accepted(Ttl.LONG, end_s):
                break
        self.longest_hold_s = times.longest_s
        if times.briefest_s < times.short_s and not await self._is_accepted(Ttl.BRIEF, end_s):
            times.briefest_s = times.short_s

    async def given_round(self) -> Round:
        """Return a round with copies of the given scripts.

        If their waits depend on how late the server frees an expired hold, measure that first.
        """
        source = self.source
        needs_lag = any(script.awaits(Milestone.RETURNED, Milestone.SETTLED) for script in self.given)
        if needs_lag and source.times.expires and source.times.lag_s == math.inf:
            await self._play_round(Round([source.takeover()]))

        never_waits = all(step.is_instant for script in self.given for step in script.steps)
        if never_waits:
            races = [script for script in self.given if script.prefix == RACE]
            if races:
                return Round(self.given, races * RACE_COPIES, RACING_S, source.at_once(are_races=True))
        extra_copies = COPIES // len(self.given) - 1
        return Round(self.given, self.given * extra_copies, at_once=source.at_once())

    async def begin(self, script: Script, within_s: float = math.inf) -> Play | None:
        """Begin a script as soon as it has its clients. Return None if they do not become free in time."""
        if len(self.source.roles(script)) > len(self.stage.pool.holders):
            return None
        play = Play(script, self.stage, self.source.new_target)
        play.is_required = script.is_given
        play.prefers_one_node = self.random.random() < 0.5
        if not await until(lambda: self._assign_clients(play), within_s):
            return None
        self.plays[play] = self.spawn(self._perform(play))
        return play

    async def await_parked(self, within_s: float = math.inf) -> None:
        """Wait until no script can go on by itself."""
        await until(lambda: all(play.is_parked for play in self.plays) or self._is_stuck(), within_s)

    async def _play_rounds(self, long_max_s: float) -> None:
        """Play all rounds again and again, whatever faults the run has."""
        source = self.source

        # In a queue, the usual load and the scripts take turns, and the usual load is first.
        if source.shares_state and source.mode is not Mode.SOME:
            await asyncio.sleep(TURN_S)
        source.allow_usual_load(UsualLoad.PAUSED)
        self.stage.progress_s = now_s()
        await self.find_limits(min(source.run_long_s, long_max_s))
        if self.given:
            await self._play_round(await self.given_round())
            self.is_played = True
            source.allow_usual_load(UsualLoad.FREE)
            return

        pool = self.stage.pool
        has_spare_client = len(pool.holders) > source.clients_min
        if source.mode is not Mode.RACES and source.only is None and has_spare_client:
            await self._play_round(Round([source.whole_run()]))

        while True:
            make_rounds = source.races if source.mode is Mode.RACES else source.life_cycles
            for scripts in make_rounds(self.random):
                await self._play_round(scripts)
            self.is_played = True
            source.allow_usual_load(UsualLoad.FREE)
            await asyncio.sleep(USUAL_S if source.shares_state else 1.0)
            self.stage.progress_s = now_s()
            source.allow_usual_load(UsualLoad.PAUSED)

    async def _play_round(self, scripts: Round) -> None:
        """Begin a round's scripts, and the optional ones that fit. Wait for them, and stop those that are stuck."""
        for script in scripts.scripts:
            await self._admit(script, scripts.at_once, math.inf)
        end_s = now_s() + scripts.optional_s
        for script in scripts.optional:
            if now_s() < end_s:
                await self._admit(script, scripts.at_once, end_s - now_s())

        await self.await_parked()
        for play in self.plays:
            play.others_end.set()
        await self.await_parked()
        await self._stop(play for play in self.plays if not play.is_parked)

    async def _admit(self, script: Script, at_once: float, within_s: float) -> None:
        """Begin a script when the round has room for it."""
        if self._is_stuck() or not self.source.is_wanted(*script.cycles):
            return
        while len(active := [task for play, task in self.plays.items() if not play.is_parked]) >= at_once:
            if self._is_stuck():
                return
            await asyncio.wait(active, timeout=TICK_S, return_when=asyncio.FIRST_COMPLETED)
        await self.stage.pool.await_slot(calls=1 if at_once < math.inf else 3)
        if play := await self.begin(script, min(within_s, 2 * self.source.times.patience_s)):
            is_best_effort = script.prefix == RACE or script.keys > 1 or script.awaits(Milestone.RUN_ENDS)
            is_mandatory = within_s == math.inf or script.is_given  # only optional scripts have a time limit
            play.is_required = is_mandatory and not is_best_effort
        if script.awaits(Milestone.OTHERS_END):  # the others play beside its holds
            await self.await_parked()

    def _is_stuck(self) -> bool:
        """Return whether no script has got anywhere for clearly longer than one wait may take."""
        times = self.source.times
        return self.stage.is_hopeless or now_s() > self.stage.progress_s + 2 * times.patience_s + times.medium_s

    def _assign_clients(self, play: Play, *, is_alone: bool = False) -> bool:
        """Give each actor a client, and return True. If too few clients are free, assign none, and return False."""
        pool = self.stage.pool
        wants_one_node = play.prefers_one_node
        for actor, may_hang in self.source.roles(play.script).items():
            is_exclusive = may_hang or is_alone or not pool.holds_many
            taken = [*play.actors.values()]
            candidates = pool.candidates(taken, is_exclusive=is_exclusive)
            if play.is_in_fault:  # the holders may all be waiting with their grants
                candidates += [client for client in pool.probers if not client.roles and not client.users]
            if not candidates:
                for client in taken:
                    client.roles -= 1
                play.actors.clear()
                return False

            # Some scripts want their actors on the first actor's node, and the others want them on other nodes.
            if taken:
                preferred = [client for client in candidates if pool.on_same_node(client, taken[0]) == wants_one_node]
                candidates = preferred or candidates
            client = least_busy(candidates)
            client.roles += 1
            client.is_exclusive = is_exclusive
            play.actors[actor] = client
        return True

    async def _perform(self, play: Play) -> None:
        """Play a script, and again if it misses its life cycle. A failed attempt is no progress."""
        # A given script has its copies instead, and a fault does not come again.
        may_repeat = play.is_required and not play.script.is_given
        for attempt in range(ATTEMPTS_MAX if may_repeat else 1):
            if attempt:
                # Another script's error may have cost the grants, so this one gets clients of its own.
                play.dismiss(*play.actors)
                await asyncio.sleep(TICK_S * attempt**2)  # one short outage must not use up all attempts
                await until(lambda: self._assign_clients(play, is_alone=True))
            if await play.attempt():
                self.stage.progress_s = now_s()
                break
        self._end(play)

    def _end(self, play: Play) -> None:
        play.dismiss(*play.actors)
        play.is_done = True
        self.plays.pop(play, None)

    async def _stop(self, plays: Iterable[Play]) -> None:
        """Cancel some scripts, and give their holds back."""
        tasks = {play: self.plays[play] for play in plays}
        for task in tasks.values():
            task.cancel()
        await asyncio.gather(*tasks.values(), return_exceptions=True)
        await asyncio.gather(*(within(PATIENT_S, play.give_back()) for play in tasks))
        for play in tasks:
            self._end(play)

    async def _is_accepted(self, ttl: Ttl, end_s: float) -> bool:
        """Return whether a client that has just got a usual hold also gets one with this time to live."""
        play = Play(self.source.trial(Ttl.USUAL), self.stage, self.source.new_target)
        play.actors["a"] = self.stage.pool.clients[0]
        refusals = 0
        while now_s() < end_s and refusals < 2 and not self.stage.is_hopeless:  # one may be bad luck
            # A usual hold comes first, to tell an outage from a refusal of this time to live.
            begin_s = now_s()
            play.script = self.source.trial(Ttl.USUAL)
            if not await play.attempt():
                await asyncio.sleep(TICK_S)
                continue

            play.script = self.source.trial(ttl)
            try:
                async with asyncio.timeout(PATIENT_S + 3 * (now_s() - begin_s)):
                    if await play.attempt():
                        return True
            except TimeoutError:
                await play.give_back()
            refusals += 1
        return False
