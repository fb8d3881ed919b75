"""Failpoints: a server's thread is suspended at a system call or a function, and then the fault strikes.

A *point* is one visit to a site. Sites cannot be planned from the seed, because they are discovered by tracing the
running server. A fault first traces briefly to find the *steady* (frequently visited) sites. It then waits in stages:
for a rare site, for the least-hit steady site, and for any site. The site that was hit is stored in the schedule, so a
replay waits for the same one.

Periodic work, such as compaction, may not occur during a fault's usual wait. Crash faults therefore wait longer for
such work, until each of its calls has been tested with a crash before it and a crash after it.

The activity "work" is the server's ordinary load, for which a fault provokes nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Any, Final, Literal, NamedTuple

import msgspec

from kingslayer.api.capabilities import actions_of
from kingslayer.api.errors import Definite
from kingslayer.api.parts import Hit, Points, Site
from kingslayer.api.protocols import Cluster, HasAdministration, Node
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import Wording, log_uniform
from kingslayer.nemesis.measure import (
    LOGS,
    PAUSE_S,
    every,
    require_running,
    restart_dead,
    signal_servers,
    until,
    wait_states,
)
from kingslayer.nemesis.targets import TargetParams
from kingslayer.platforms.signals import SIGKILL
from kingslayer.text.short_forms import plain

WHY_NOT_IN_ALL: Final = "it traces the servers, which slows them down; ask for it by name"
INTERVAL_S: Final = 3.0
"""The default interval between failpoint faults. It is short, because a run has many failpoints to cover."""
ANY_SITE: Final = "any"
ALL_SITES: Final = "all"
NEW_SITE: Final = "new"
SERVES_WITHIN_S: Final = 30.0
"""The wait for a new site begins only when the target serves, since an earlier fault may just have restarted it."""
IS_SILENT: Final = "is_silent"
"""The field of an injection that has found no new site, because its target did not serve in that time."""
AFTER: Final = "-after"
"""The suffix, as in "kill-after", for an action that happens after the system call instead of before it."""
CRASHES: Final = ("kill", "power")
REPEATS_MAX: Final = 8
"""If periodic work, such as compaction, repeats a system call, crashes are tried at up to this many of the calls."""
HOLD_MS_MAX: Final = 5000
LOOK_S: Final = 0.3
"""How long to trace the servers before choosing a failpoint. Failpoints reached in this time count as frequent."""
RARE_VISITS_MAX: Final = 100
"""A site with more visits than this counts as steady, even if the latest tracing did not see it."""
RARE_STAGE_END: Final = 0.4
STEADY_STAGE_END: Final = 0.8
"""The fractions of the timeout at which the waits for a rare site and for one steady site end.

The rest is left for any site, so that a fault seldom ends without a hit.
"""
PERIOD_S_MAX: Final = 10.0
"""A crash does not wait for work with a longer period, which would leave the run too little time for other faults."""
SHORT_PERIOD_S: Final = 2.0
"""While frequently reached failpoints are untested, a crash only waits for work that recurs at least this often.

This applies only if the server renames or truncates files frequently, as in snapshots or compactions. Otherwise the
limit is PERIOD_S_MAX.
"""
PERIODS: Final = 2
"""How many cycles of a server's periodic work, such as compaction, a fault waits for a failpoint in that work."""
OTHERS_S: Final = 0.25
"""After the first target node reaches its failpoint, how long to wait for the other targets to reach theirs."""
DONE_POLLS: Final = 750
"""The number of polls (15 s) for a failpoint's action to finish, including the exit of a busy server."""
KILLED_WITHIN_S: Final = 2.5
"""How long to wait for the site of `killed_at`, unless the fault's own timeout is longer."""
CAUSES_MAX: Final = 3
"""How many crashes one fault repeats in order to reach a new site of a recovery."""
START_POLLS: Final = 500
"""The number of polls (10 s) for a restarted server to make its first traced call."""
During = Literal["work", "start", "compact", "defragment", "snapshot"]
DURING: Final[Mapping[During, int]] = {"work": 15, "start": 2, "compact": 1, "defragment": 1, "snapshot": 1}
"""The server activities during which a failpoint can trigger, with their weights in random plans."""
DEADLY: Final = ("kill", "power", "tear")
_VERBS: Final = {
    "kill": "killed {}",
    "power": "cut the power of {}",
    "tear": "killed {}",
    "fail": "gave {} an I/O error",
    "delay": "held {}",
}


class PointParams(TargetParams, frozen=True, kw_only=True):
    """The parameters that all failpoint faults share."""

    hold_ms: float = 20.0
    """How long the thread is held before the action, up to 5000. The server's other threads go on."""
    site: str = ""
    """The failpoint.

    If it is empty, the fault chooses one, and prefers rare ones. `any` is the next one reached. `new` is the next one
    that no fault of the run has hit, on any node. With `all`, `nth` counts the calls at all sites together, except
    creations.
    """
    pattern: str = ""
    """A regular expression that limits the fault's choice of sites. `--points` does the same for a whole run."""
    nth: int = 1
    """Which visit to the site is held, counted from the start of the wait; in a function always the first."""
    during: During = "work"
    """An activity that reaches rare sites: `start` restarts the servers, and the others request that [admin
    operation](#admin). Without `site`, the fault hits the `nth` site of that activity.
    """
    within_s: float = 3.0
    """How long to wait for the failpoint. It defaults to the fault's duration in the schedule."""
    once_serving: bool = False
    """Whether the failpoint is armed only when the targets serve, so that a start does not reach it."""
    killed_at: str = ""
    """With `during = "start"`: the site before which the servers are killed, so that the start has to recover from that
    crash. With the site `new`, the fault chooses one if a plain restart reaches no new site.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        if not 0 <= self.hold_ms <= HOLD_MS_MAX or not self.within_s > 0 or self.nth < 1:
            raise ValueError(f"hold_ms must be between 0 and {HOLD_MS_MAX}, and nth and within_s must be more than 0")
        if self.killed_at and self.during != "start":
            raise ValueError('`killed_at` works only with during = "start"')
        try:
            re.compile(self.pattern)
        except (re.error, RecursionError, OverflowError) as error:
            raise ValueError(f"pattern {self.pattern!r} is not a valid regular expression: {error}") from None

    def watched(self) -> str:
        """Return the regular expression for the system calls or functions to trace."""
        return self.pattern


def choose_hold_ms(random: Random, action: str) -> float:
    """Choose how many milliseconds a thread is suspended at the failpoint.

    Before a crash the time is short: enough for other threads to send replies, but not for a periodic fsync.
    """
    return log_uniform(random, 30, 1500, 2) if action == "delay" else log_uniform(random, 5, 60, 2)


def choose_during(random: Random, weights: Mapping[During, int]) -> During:
    """Choose the server activity during which the failpoint triggers."""
    return random.choices(list(weights), list(weights.values()))[0]


async def administer(cluster: Cluster, name: str, action: str) -> None:
    """Ask a server for an administrative action, and ignore any error."""
    system = cluster.system
    assert isinstance(system, HasAdministration)
    with contextlib.suppress(Exception):  # it may die in the middle of any answer
        await system.actions[action](system, cluster.nodes[name])


class WaitPhase(NamedTuple):
    """One phase of waiting for a server to reach a failpoint.

    Attributes:
        until: the fraction of the timeout at which the phase ends.
        nth: with `site`, its nth visit is hit. Otherwise the first visit to the nth different site is.
        site: the only armed site; empty for all.
        but: the sites that are not armed.
        after: if not empty, counting starts at the first visit to a site that is not among these.
    """

    until: float
    nth: int = 1
    site: str = ""
    but: tuple[str, ...] = ()
    after: tuple[str, ...] = ()


def summed(sites_of_nodes: Iterable[Mapping[str, Site]]) -> dict[str, Site]:
    """Merge several nodes' statistics for each failpoint, and sort the least often reached failpoints first.

    Counts add up. Periods do not: the longest one is kept, so that a wait is long enough for any node.
    """
    total: dict[str, Site] = {}
    for sites in sites_of_nodes:
        for name, site in sites.items():
            old = total.get(name, Site(0, 0, 0))
            total[name] = Site(
                visits=old.visits + site.visits,
                recent=old.recent + site.recent,
                hits=old.hits + site.hits,
                actions=old.actions | site.actions,
                period_s=max(old.period_s, site.period_s),
                per_period=max(old.per_period, site.per_period),
                follows=old.follows | site.follows,
            )
    rarest_first = sorted(total, key=lambda name: (total[name].visits, name))
    return {name: total[name] for name in rarest_first}


def stages(sites: Mapping[str, Site], action: str, nth: int, salt: str) -> list[WaitPhase]:
    """Plan which failpoints (sites) to arm in turn: the rarely reached ones, the least-tested frequent one, then all.

    Args:
        sites: the known candidate sites. Sites that are not known yet count as rare.
        action: the fault's action. A rare site that was already tested with this action is skipped while more faults
            have fired there than at the least-tested frequent site.
        nth: which visit to a frequent site triggers the fault. At a rare site it is the first.
        salt: a seed for breaking ties between equally rare sites.
    """
    visits_of_frequent = {name: site.visits for name, site in sites.items() if site.visits > RARE_VISITS_MAX}
    # A server that is still starting has no recent visits, so its earlier ones stand in.
    visits_of_steady = {name: site.recent for name, site in sites.items() if site.recent} or visits_of_frequent

    least_tested_first = sorted(
        visits_of_steady, key=lambda name: (sites[name].hits, sites[name].visits, _tie_breaker(name, salt))
    )
    fewest_hits = sites[least_tested_first[0]].hits if least_tested_first else 0
    already_tested = {name for name, site in sites.items() if site.hits > fewest_hits and action in site.actions}

    rare_stage = WaitPhase(
        RARE_STAGE_END,
        but=tuple(
            name for name in sites if name in visits_of_steady or name in visits_of_frequent or name in already_tested
        ),
    )
    # Wait for no more visits than the site was seen to get, so that the stage is likely to end in a hit.
    steady_stages = [
        WaitPhase(STEADY_STAGE_END, min(nth, visits_of_steady[name]), name) for name in least_tested_first[:1]
    ]
    return [rare_stage, *steady_stages, WaitPhase(1.0)]


class SweepPosition(NamedTuple):
    """Where to crash in periodic work, such as compaction: just before or after the `nth` system call named `site`."""

    site: str
    nth: int
    is_after: bool


def awaited(
    sites: Mapping[str, Site], action: str, salt: str, sides: Sequence[bool] = (False,)
) -> SweepPosition | None:
    """Choose a system call in periodic work, such as compaction, at which a crash has not been tested yet.

    Return None if none is worth waiting for.

    Renames and truncations are preferred, because a crash next to them exposes wrongly ordered writes.

    Args:
        sides: the allowed values of `is_after`, the preferred one first.
    """
    frequent = {name: site for name, site in sites.items() if site.recent or site.visits > RARE_VISITS_MAX}
    # While frequent sites offer good untested crashes, a long wait is not worth its time; see SHORT_PERIOD_S.
    prefers_frequent_sites = any(map(_is_commit, frequent)) and not all(site.hits for site in frequent.values())
    period_s_max = SHORT_PERIOD_S if prefers_frequent_sites else PERIOD_S_MAX

    candidates: list[SweepPosition] = []
    for name, site in sites.items():
        is_worth_waiting = 0 < site.period_s <= period_s_max or (site.recent and _is_commit(name))
        is_worth_waiting = is_worth_waiting or (site.recent and _leaves_zeros(name, action))
        if action in CRASHES and is_worth_waiting:
            candidates += _untested_positions(name, site, sides)

    def rank(position: SweepPosition) -> tuple[int, ...]:
        """Prefer earlier calls, and then allocations, rare sites, renames and truncations, and the preferred side."""
        is_steady = sites[position.site].visits > RARE_VISITS_MAX
        return (
            position.nth,
            not (position.is_after and _leaves_zeros(position.site, action)),
            is_steady,
            not _is_commit(position.site),
            sides.index(position.is_after),
            _tie_breaker(position.site, salt),
        )

    return min(candidates, key=rank, default=None)


def _untested_positions(name: str, site: Site, sides: Sequence[bool]) -> list[SweepPosition]:
    """Return the crashes to try next at a site of periodic work, such as compaction.

    A crash comes on one side of a call: just before it, or just after it. The result has each allowed side of the
    period's first call that no crash has tested. If a period visits the site several times, the result also has the
    next later call that is due, up to call number REPEATS_MAX.
    """
    tested_sides = {action.endswith(AFTER) for action in site.actions if action.removesuffix(AFTER) in DEADLY}
    positions = [SweepPosition(name, 1, side) for side in sides if side not in tested_sides]

    # Each call takes one hit per side. With two sides, 3 hits mean that the next crash comes after the second call.
    tested_calls, next_side = divmod(site.hits, len(sides))
    if 0 < tested_calls < min(site.per_period, REPEATS_MAX):
        positions.append(SweepPosition(name, tested_calls + 1, sorted(sides)[next_side]))
    return positions


def causes_of_unhit(sites: Mapping[str, Site]) -> list[str]:
    """Return the sites of the crashes after which a start has reached a site that no fault has hit.

    Renames and truncations come first, because a crash between them leaves a recovery the most to do.
    """
    causes = {cause for site in sites.values() if not site.hits for cause in site.follows}
    return sorted(causes, key=lambda cause: (not _is_commit(cause), cause))


def _is_commit(site: str) -> bool:
    """Return whether a site is a rename or a truncation, by which servers switch from old data to new data."""
    return site.startswith(("rename ", "truncate "))


def _leaves_zeros(site: str, action: str) -> bool:
    """Return whether a crash after a call leaves a file that has its size, but no content. A power cut may undo it."""
    return action == "kill" and site.startswith("fallocate ")


def _tie_breaker(name: str, salt: str) -> int:
    """Return a number that orders equal sites differently for each salt. Unlike `hash`, it is the same in every run."""
    return zlib.crc32((name + salt).encode())


def _describe(fault: FaultWindow) -> str:
    """Describe a failpoint fault for reports: `killed n2 in fdatasync of member/wal, call 14`."""
    params = fault.params
    hits = params.get("hits")
    if not isinstance(hits, Mapping):  # the injection has failed
        return sentences.listing(fault)

    nodes_by_phrase: dict[tuple[str, str], list[str]] = {}
    for node, hit in hits.items():
        if isinstance(hit, Mapping):
            verb = _VERBS.get(str(hit.get("action")), "hit {}")
            nodes_by_phrase.setdefault((verb, _describe_place(hit, params)), []).append(plain(node))
    parts = ["; ".join(f"{verb.format(' '.join(nodes))} {place}" for (verb, place), nodes in nodes_by_phrase.items())]

    evidence = params.get("evidence")
    if isinstance(evidence, Mapping) and "paused_s" in evidence:
        parts.append(f"after a pause of {plain(evidence['paused_s'])} s")
    if params.get("during", "work") != "work":
        parts.append(f"during {plain(params['during'])}")
    if params.get("killed_at"):
        parts.append(f"after a kill in {plain(params['killed_at'])}")
    return sentences.joined(*parts, sentences.moment(params), plain(params.get("note")))


def _describe_place(hit: Mapping[str, Any], params: Mapping[str, Any]) -> str:
    """Describe for reports where one node was hit: `in write of wal, call 3, after 512 of 4096 bytes`."""
    place = f"{'after' if params.get('after') else 'in'} {plain(hit.get('site'))}"
    if "nth" in params:
        place += f", call {plain(hit.get('nth'))}"
    torn = hit.get("torn")
    if isinstance(torn, list | tuple):
        place += f", after {' of '.join(map(plain, torn))} bytes"
    return place


WORDING: Final = Wording(_describe)


class AtPoint:
    """A fault that kills or delays each target server, or fails its call, when the server reaches a failpoint.

    The servers must be running.

    Args:
        part: returns a node's failpoint interface, for either system calls or functions.
        action: see parts.Points.arm.
        nth: which visit triggers the fault, at `params.site` or else at a frequently reached failpoint.
        sides: whether it may strike before a call (False) and after it (True), the preferred side first.

    Attributes:
        hits: by node, the failpoint at which the fault fired, and the action taken there.
        is_armed: the failpoints of all targets were armed, so a request that is sent now can reach them.
        is_called_off: set it to end the wait for a hit.
    """

    def __init__(
        self,
        cluster: Cluster,
        params: PointParams,
        part: Callable[[Node], Points],
        action: str,
        nth: int = 1,
        sides: Sequence[bool] = (False,),
    ) -> None:
        self._sides = sides
        # True if "after" is the only allowed side. If both are allowed, `_choose_stages` decides later.
        self._is_after = all(sides)
        self._cluster = cluster
        self._params = params
        self._action = action
        self._nth = nth
        self._other_points = [part(node) for name, node in cluster.nodes.items() if name not in params.nodes]
        self._points = {name: part(cluster.nodes[name]) for name in params.nodes}
        is_possible = params.during in ("start", *actions_of(cluster.system))
        self._during = params.during if is_possible else "work"
        self._work: dict[str, asyncio.Task[None]] = {}
        self._waits_s: dict[str, float] = {}  # the extended timeouts for sites of periodic work
        self._has_waited_in_vain = False  # for the targets to serve
        self.hits: dict[str, Hit] = {}
        self.is_armed = False
        self.is_called_off = False

    async def inject(self) -> dict[str, Any]:
        """Wait until a server reaches the failpoint and the fault's action is complete.

        Raises:
            Definite: no server reached a failpoint, and no restart or admin action was requested. So there is no fault.
        """
        params = self._params
        await require_running(self._cluster.nodes, params.nodes)
        begin_s = asyncio.get_running_loop().time()
        killed_at = params.killed_at
        if killed_at and not await self._kill_at(killed_at):
            raise Definite(f"{', '.join(params.nodes)} did not reach {killed_at}, the site of `killed_at`")
        await self._try_once()
        if params.site == NEW_SITE and self._during == "start" and not killed_at:
            killed_at = await self._try_recoveries()

        # A restart or an admin action affects all targets, even those that reached no failpoint.
        nodes = list(params.nodes if self._provokes() else self.hits)
        details: dict[str, Any] = {"nodes": nodes, "during": self._during, "hits": msgspec.to_builtins(self.hits)}
        details["effects"] = self._effects()
        if self._is_after:
            details["after"] = True
        if killed_at:
            details["killed_at"] = killed_at

        if self.hits:
            site = next(iter(self.hits.values())).site
            details["site"] = site
            if site in self._waits_s:  # a replay must wait as long for this site
                details["within_s"] = self._waits_s[site]
            elif params.site == NEW_SITE:
                details["within_s"] = round(params.within_s + asyncio.get_running_loop().time() - begin_s, 1)
        elif self._has_waited_in_vain:
            details |= {IS_SILENT: True, "note": f"{', '.join(params.nodes)} did not serve for {SERVES_WITHIN_S:g} s"}
        elif self._provokes():  # the restart or the admin action has happened, so there was a fault
            details["note"] = self._describe_miss()
        else:
            raise Definite(self._describe_miss())
        return details

    async def _try_once(self) -> None:
        try:
            await self._wait_for_hit(await self._plan_stages())
        finally:
            await self._end_work()

    async def _try_recoveries(self) -> str:
        """If a plain restart has reached no new site, repeat the crashes that have led to one. Return the last site."""
        killed_at = ""
        for cause in causes_of_unhit(await self._candidate_sites())[:CAUSES_MAX]:
            if self.hits or self._has_waited_in_vain:
                break
            if await self._kill_at(cause):
                killed_at = cause
                await self._try_once()
        return killed_at

    async def _kill_at(self, site: str) -> bool:
        """Kill the targets that soon reach a site, and return whether any did. That is none of the fault's hits."""
        await every((points.watch("") for points in self._points.values()), "could not start tracing the servers")
        arms = (points.arm("kill", self._params.hold_ms, 1, site, (), ()) for points in self._points.values())
        await every(arms, "could not arm the failpoints")
        loop = asyncio.get_running_loop()
        end_s = loop.time() + max(KILLED_WITHIN_S, self._params.within_s)
        while len(await self._collect_hits()) < len(self._points) and loop.time() < end_s:
            await asyncio.sleep(PAUSE_S)
        await self._disarm()
        was_reached = bool(self.hits)
        self.hits = {}
        return was_reached

    def _describe_miss(self) -> str:
        """Return the message for a wait in which no server reached a failpoint."""
        params = self._params
        if params.site == NEW_SITE:
            failpoint = "a new failpoint"
        elif params.site not in ("", ANY_SITE, ALL_SITES):
            failpoint = params.site
        elif params.pattern:
            failpoint = f"a failpoint that matches {params.pattern!r}"
        else:
            failpoint = "a failpoint"
        if self._action == "tear":
            failpoint += " with a write that can be torn"
        when = "before the test ended the wait" if self.is_called_off else f"within {params.within_s:g} s"
        return f"{', '.join(params.nodes)} did not reach {failpoint} {when}"

    async def verify(self) -> dict[str, Any]:
        """Check that the killed servers are dead. Each node has already measured how long its thread was suspended."""
        killed = [name for name, hit in self.hits.items() if hit.action in DEADLY]
        dead = await wait_states(self._cluster.nodes, killed, {"dead"}, "the servers did not all die at the failpoint")
        held = {name: f"held for {hit.held_ms:g} ms" for name, hit in self.hits.items()}
        return {"states": {name: f"{text}, then dead" if name in dead else text for name, text in held.items()}}

    async def heal(self) -> dict[str, Any]:
        """Disarm the failpoints, and restart the servers that have died."""
        await self._disarm()
        return await restart_dead(self._cluster, self._params.nodes)

    def _effects(self) -> list[Effect]:
        """Return what the fault and its heal did that checkers must allow for, such as a restart or a compaction."""
        actions = {hit.action for hit in self.hits.values()}
        effects = []
        # Every action but a delay leads to a restart: after an I/O error, the heal kills the server.
        if self._during == "start" or actions - {"delay"}:
            effects.append(Effect.RESTARTS)
        if self._during == "compact":
            effects.append(Effect.COMPACTS)
        if "fail" in actions:
            effects.append(Effect.FAILS_CALLS)
        return effects

    def _provokes(self) -> bool:
        """Return whether the fault also restarts the servers or requests an admin action, to reach rare failpoints."""
        return self._during != "work"

    def _must_finish(self, name: str) -> bool:
        """Return whether a node's background task must not be cancelled: it is a restart that reached no failpoint."""
        return self._during == "start" and name not in self.hits

    def _may_hit(self, site: str) -> bool:
        """Return whether the fault's `pattern` allows it to choose this site."""
        return bool(re.search(self._params.pattern, site))

    async def _plan_stages(self) -> list[WaitPhase]:
        """Start tracing the servers, and return a plan of which failpoints to arm in each phase of the wait."""
        params = self._params
        await every(
            (points.watch(params.watched()) for points in self._points.values()),
            "could not start tracing the servers for failpoints",
        )
        if params.site == NEW_SITE:
            sites = await self._candidate_sites()
            return [WaitPhase(1.0, self._nth, but=tuple(name for name, site in sites.items() if site.hits))]
        if params.site:
            return [WaitPhase(1.0, self._nth, "" if params.site == ANY_SITE else params.site)]
        # A short fault traces for less time, so that most of its time goes to the wait.
        await asyncio.sleep(min(LOOK_S, params.within_s / 4))
        return self._choose_stages(await self._candidate_sites())

    async def _candidate_sites(self) -> dict[str, Site]:
        """Return the statistics of the sites that the fault may choose, summed over all nodes.

        The other nodes tell which sites exist and were tested, but not what the targets are doing now.
        """
        target_sites = await asyncio.gather(*(points.sites() for points in self._points.values()))
        other_sites = await asyncio.gather(*(points.sites() for points in self._other_points))
        without_recency = (
            {name: msgspec.structs.replace(site, recent=0, period_s=0.0) for name, site in other.items()}
            for other in other_sites
        )
        return {name: site for name, site in summed([*target_sites, *without_recency]).items() if self._may_hit(name)}

    def _choose_stages(self, sites: Mapping[str, Site]) -> list[WaitPhase]:
        """Return the stages of the wait, and decide whether the fault strikes before or after the call."""
        params = self._params
        salt = f"{params.hold_ms}"  # random for each fault, and the same in a replay
        position = awaited(sites, self._action, salt, self._sides) if self._during == "work" else None
        if position:
            self._is_after = position.is_after
        else:  # the sides alternate from hit to hit
            hits = sum(site.hits for site in sites.values())
            self._is_after = sorted(self._sides)[hits % len(self._sides)]

        rare_stage, *later_stages = stages(sites, self._armed_action(), self._nth, salt)
        if self._during == "start":  # during a start, even frequent sites do unusual work, so arm them all
            rare_stage = rare_stage._replace(nth=params.nth, but=())
        elif self._during != "work" and not params.pattern:
            # Hit the nth rare site of the admin action. With a pattern, there may be fewer than nth sites.
            rare_stage = rare_stage._replace(nth=params.nth)
        elif position:  # an extra stage waits for the periodic work, and postpones the others
            site = position.site
            self._waits_s[site] = round(max(PERIODS * sites[site].period_s, params.within_s), 1)
            periodic = WaitPhase(self._waits_s[site] / params.within_s, position.nth, site)
            return [
                periodic,
                *(stage._replace(until=periodic.until + stage.until) for stage in (rare_stage, *later_stages)),
            ]
        return [rare_stage, *later_stages]

    def _armed_action(self) -> str:
        """Return the action as the nodes name it, such as "kill" or "kill-after"."""
        return self._action + AFTER if self._is_after else self._action

    async def _wait_for_hit(self, planned: Iterable[WaitPhase]) -> None:
        """Arm the failpoints of each stage in turn until a node reaches one or time is up, and then disarm them.

        To hit a server during its start, the fault kills it first, and starts it once the failpoints are armed.
        """
        loop = asyncio.get_running_loop()
        params = self._params
        if self._during == "start":
            await self._kill(params.nodes)
        elif params.once_serving:
            await self._await_serving()
            if self._has_waited_in_vain:
                return

        visits = await self._visits() if self._during == "start" else 0
        start_s = None
        for stage in planned:
            arms = (
                points.arm(self._armed_action(), params.hold_ms, stage.nth, stage.site, stage.but, stage.after)
                for points in self._points.values()
            )
            await every(arms, "could not arm the failpoints")
            if start_s is None:  # begin the restart or admin action only after arming, or it could slip past
                await self._begin_work(visits)
                start_s = loop.time()
                self.is_armed = True
            end_s = start_s + stage.until * params.within_s
            while not await self._collect_hits() and loop.time() < end_s and not self.is_called_off:
                await asyncio.sleep(PAUSE_S)
            if self.hits:
                break

        # If some targets were hit, give the others a moment to reach their failpoints too.
        end_s = loop.time() + OTHERS_S
        while 0 < len(await self._collect_hits()) < len(self._points) and loop.time() < end_s:
            await asyncio.sleep(PAUSE_S)
        await self._disarm()

    async def _visits(self) -> int:
        """Return the targets' total number of visits to all sites. It grows once a restarted server is at work."""
        sites_of_nodes = await asyncio.gather(*(points.sites() for points in self._points.values()))
        return sum(site.visits for sites in sites_of_nodes for site in sites.values())

    async def _begin_work(self, visits_before: int) -> None:
        """Trigger the restart or admin action named in `during`. For a restart, wait for the first traced call.

        The timeout for the failpoint begins only afterwards, so a slow start does not use it up.
        """
        if self._provokes():
            self._work = {name: asyncio.create_task(self._do_work(name)) for name in self._params.nodes}
        if self._params.site == NEW_SITE:
            await self._await_serving()
        elif self._during == "start":
            for _ in range(START_POLLS):
                if await self._visits() > visits_before:
                    return
                await asyncio.sleep(PAUSE_S)

    async def _await_serving(self) -> None:
        """Wait until the targets serve, or one has reached its failpoint."""
        try:
            async with asyncio.timeout(SERVES_WITHIN_S):
                while not await self._collect_hits():
                    if not any(await asyncio.gather(*map(self._cluster.why_silent, self._params.nodes))):
                        return
                    await asyncio.sleep(PAUSE_S)
        except TimeoutError:
            self._has_waited_in_vain = True

    async def _do_work(self, name: str) -> None:
        """Provoke the activity named in `during` on one node: start its server, or request an admin action."""
        if self._during == "start":
            await self._cluster.restart(name)
        else:
            await administer(self._cluster, name, self._during)

    async def _end_work(self) -> None:
        """Cancel the background restarts and admin requests that may hang, and wait for the remaining ones."""
        for name, task in self._work.items():
            if not self._must_finish(name):
                task.cancel()
        if self._work:
            await asyncio.wait(self._work.values())
        await every((task for task in self._work.values() if not task.cancelled()), self._during)

    async def _collect_hits(self) -> dict[str, Hit]:
        """Ask the targets whether their failpoints have fired, add the answers to `hits`, and return all hits.

        The suffix AFTER is removed, so that the rest of the class sees plain actions. `_is_after` keeps the side.
        """
        reported = await asyncio.gather(*(points.hit() for points in self._points.values()))
        self.hits |= {
            name: msgspec.structs.replace(hit, action=hit.action.removesuffix(AFTER))
            for name, hit in zip(self._points, reported, strict=True)
            if hit
        }
        return self.hits

    async def _disarm(self) -> None:
        """Disarm the failpoints, and wait until each action that has begun is complete.

        A failpoint may fire at the last moment. So this repeats until every hit was complete before the last disarming.
        """

        async def find_mismatches() -> list[str]:
            was_done = {name for name, hit in self.hits.items() if hit.done}
            await every((points.disarm() for points in self._points.values()), "could not disarm the failpoints")
            return [
                f"{name} is in {hit.site}" for name, hit in (await self._collect_hits()).items() if name not in was_done
            ]

        await until(find_mismatches, "the action at a failpoint did not end", LOGS, polls_max=DONE_POLLS)

    async def _kill(self, names: Sequence[str]) -> None:
        await signal_servers(self._cluster.nodes, names, SIGKILL)
        await wait_states(self._cluster.nodes, names, {"dead"}, "not dead")
