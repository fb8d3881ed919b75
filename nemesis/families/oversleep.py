"""Oversleep: one thread of the leader sleeps through an election, while its other threads learn of the new leader.

The thread is held at the entry of a Go function. The node is cut off until another one leads, and the thread wakes
when the node has heard of that. A scheduler and a network may do the same to any correct server.

The candidate functions are found by tracing: the leader calls them repeatedly, and its followers do not.

Those that the run has not tried come first. Methods are preferred if their type also has methods that only followers
run. The stored schedule has the `site`, so a replay holds the same function.

The measured hold and test packets verify the fault. The evidence also says whether a successor was `elected`, and
whether the node `noticed` that before its thread woke. A server that needs the held thread cannot notice.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from functools import partial
from random import Random
from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite, OpError
from kingslayer.api.protocols import Cluster, HasStatus
from kingslayer.history.effects import Effect
from kingslayer.nemesis import sentences
from kingslayer.nemesis.families.function_point import check_servers
from kingslayer.nemesis.families.partition import Partition, PartitionParams
from kingslayer.nemesis.family import HEALTH, Family, Wording
from kingslayer.nemesis.measure import PAUSE_S, every, require_running, restart_dead
from kingslayer.nemesis.points import INTERVAL_S, WHY_NOT_IN_ALL, summed
from kingslayer.nemesis.targets import TargetParams, pick_nodes

NAME: Final = "oversleep"
OUTSIDE_STANDARD_LIBRARY: Final = (
    r"^(?!(bufio|bytes|cmp|compress|container|context|crypto|encoding|errors|expvar|fmt|hash|io|iter|log|maps|math|mime"
    r"|net|os|path|reflect|regexp|slices|sort|strconv|strings|sync|text|time|unicode|unique|vendor|weak)[./])"
)
"""Matches Go functions outside the standard library. That includes dependencies, such as a Raft library."""
METHOD: Final = re.compile(r"(.*\.\(\*.+\))\.\w+")
TRACE_S: Final = 0.15
"""The length of one period of tracing."""
ELECTION_WAITS: Final = 2
"""The timeout for electing a new leader, as a multiple of `within_s`. It allows for a split vote."""
HOLD_MS: Final = 3_600_000
"""How long the thread may stay suspended: effectively forever, because the fault resumes it explicitly."""


class OversleepParams(TargetParams, frozen=True, kw_only=True):
    """One thread of the leader is held at the entry of a Go function, while the node is cut off until another one
    leads.

    The thread wakes when the node reports the new leader. This finds code that checks its role, and acts after another
    thread has changed that role. The fault has the limits of [function-point](#function-point).
    """

    site: str = ""
    """The function.

    If it is empty, the fault chooses one that only the leader runs, and seldom one that runs less often than every 150
    ms.
    """
    pattern: str = ""
    """A regular expression that limits that choice.

    On a busy machine, tracing all functions can cost the leader its role.
    """
    seed: int = 0
    """The random seed for choosing the function."""
    within_s: float = 3.0
    """The timeout for each stage of the fault. It defaults to the fault's duration in the schedule."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if len(self.nodes) != 1 or not self.within_s > 0:
            raise ValueError("`nodes` must name exactly one node, and within_s must be more than 0")
        try:
            re.compile(self.pattern)
        except (re.error, RecursionError, OverflowError) as error:
            raise ValueError(f"pattern {self.pattern!r} is not a valid regular expression: {error}") from None

    def watched(self) -> str:
        """Return the regular expression for the Go functions to trace."""
        return f"^{re.escape(self.site)}$" if self.site else self.pattern or OUTSIDE_STANDARD_LIBRARY


def choose(random: Random, nodes: Sequence[str]) -> OversleepParams:
    """Return parameters that target the leader, with a random seed for choosing the function."""
    return OversleepParams(*pick_nodes(random, nodes, "leader"), seed=random.randrange(10**6))


def next_function(traces: Sequence[Set[str]], followers: Set[str], hits: Mapping[str, int], seed: int) -> str:
    """Choose the Go function in which to suspend a thread of the leader; return "" if there is no candidate.

    Candidates are the functions that only the leader runs, and that earlier faults have used least often (`hits`).

    A race needs state that the node changes when it becomes a follower. So a method is much likelier if its type also
    has methods that only followers run.

    Args:
        traces: the functions that the leader ran, in each of several periods.
        followers: the functions that any follower ran meanwhile.
    """
    run_by_leader = {name for trace in traces for name in trace}
    leader_only = sorted(name for name in run_by_leader - followers if all(name in trace for trace in traces))
    if not leader_only:
        return ""

    fewest_hits = min(hits.get(name, 0) for name in leader_only)
    candidates = [name for name in leader_only if hits.get(name, 0) == fewest_hits]
    follower_methods = Counter(filter(None, map(_receiver, followers - run_by_leader)))
    weights = [1 + len(leader_only) * follower_methods[_receiver(name)] for name in candidates]
    return Random(seed).choices(candidates, weights)[0]  # noqa: S311 - reproducible, not secret


def _receiver(function: str) -> str:
    """Return the type of a Go method, such as `raft.(*Node)` for `raft.(*Node).Step`; "" without a pointer receiver."""
    match = METHOD.fullmatch(function)
    return match[1] if match else ""


class Oversleep:
    """A fault that suspends one thread of the leader during an election.

    `inject` does it all; `heal` only cleans up.
    """

    def __init__(self, cluster: Cluster, params: OversleepParams) -> None:
        self._cluster = cluster
        self._params = params
        self._target = params.nodes[0]
        self._others = [name for name in cluster.nodes if name != self._target]
        self._points = {name: node.function_points for name, node in cluster.nodes.items()}
        # The shape "one" cuts off the first of these nodes.
        self._partition = Partition(cluster, PartitionParams("one", (self._target, *self._others)))
        self._is_cut = False
        self._evidence: dict[str, Any] = {}

    async def inject(self) -> dict[str, Any]:
        """Suspend a leader's thread, isolate the leader until another node is elected, and resume the thread.

        Raises:
            Definite: no thread was held, so there is no fault.
        """
        params = self._params
        points = self._points[self._target]
        await require_running(self._cluster.nodes, params.nodes)
        site = params.site or await self._find_function()
        await points.watch(msgspec.structs.replace(params, site=site).watched())
        # Hold the first call of this function. The empty lists exclude nothing.
        await points.arm("delay", HOLD_MS, 1, site, (), ())
        if await _wait(points.hit, params.within_s):
            await self._replace_leader()

        await points.wake()
        # Ask only now, when it is known for how long the thread was held.
        hit = await points.hit()
        if hit is None:
            raise Definite(f"{self._target} did not reach {site} within {params.within_s:g} s")
        self._evidence["held_ms"] = hit.held_ms
        return {"site": site, "effects": [Effect.CUTS_LINKS]}

    async def verify(self) -> dict[str, Any]:
        """Return the evidence from `inject`: how long the thread was held, and whether a new leader was elected."""
        return self._evidence

    async def heal(self) -> dict[str, Any]:
        """Stop tracing, open the links, and start the server if it has died."""
        await every((points.wake() for points in self._points.values()), "could not stop tracing the servers")
        if self._is_cut:
            await self._partition.heal()
        return await restart_dead(self._cluster, self._params.nodes)

    async def _find_function(self) -> str:
        """Trace until a function shows up that only the leader runs. A starved server may run nothing for a while."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._params.within_s
        while True:
            site = await self._trace_and_choose()
            if site:
                return site
            # Tracing slows the leader down, which may cost it the leadership.
            if await self._names_successor(self._others):
                raise Definite(f"{self._target} does not lead after the tracing; a narrower `pattern` disturbs it less")
            if loop.time() >= deadline_s:
                raise Definite(f"{self._target} runs no function that the other nodes do not run")

    async def _trace_and_choose(self) -> str:
        """Trace all servers, and choose a leader-only Go function in which to suspend a thread.

        The leader is traced twice, to exclude rarely called functions.
        """
        # Trace all nodes in the first period, and restart only the leader's trace for the second.
        traces = []
        for names in (list(self._points), [self._target]):
            watches = (self._points[name].watch(self._params.watched()) for name in names)
            await every(watches, "could not start tracing the servers")
            await asyncio.sleep(TRACE_S)
            leader_sites = await self._points[self._target].sites()
            traces.append({name for name, site in leader_sites.items() if site.recent})

        await every((points.disarm() for points in self._points.values()), "could not stop tracing the servers")
        follower_sites = summed([await self._points[name].sites() for name in self._others])
        hits = {name: site.hits for name, site in summed([leader_sites, follower_sites]).items()}
        run_by_followers = {name for name, site in follower_sites.items() if site.recent}
        return next_function(traces, run_by_followers, hits, self._params.seed)

    async def _replace_leader(self) -> None:
        """Isolate the leader until another node leads, then wait for it to learn of its successor.

        The second wait may time out, because the old leader may need the held thread to notice the election.
        """
        within_s = self._params.within_s
        self._is_cut = True
        await self._partition.inject()
        self._evidence = await self._partition.verify()
        elected = await _wait(partial(self._names_successor, self._others), ELECTION_WAITS * within_s)
        await self._partition.heal()
        self._is_cut = False
        noticed = False
        if elected:
            noticed = await _wait(partial(self._names_successor, [self._target]), within_s)
        self._evidence |= {"elected": elected, "noticed": noticed}

    async def _names_successor(self, names: Sequence[str]) -> bool:
        """Return whether any of these nodes reports a leader other than the fault's target."""
        system = self._cluster.system
        assert isinstance(system, HasStatus)
        for name in names:
            with contextlib.suppress(OSError, OpError):
                status = await system.status(self._cluster.nodes[name])
                leader = name if status.role == "leader" else status.leader
                if leader in self._others:
                    return True
        return False


async def _wait(condition: Callable[[], Awaitable[object]], within_s: float) -> bool:
    """Poll `condition` until it returns a true value. Return False on timeout."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            while True:
                if await condition():
                    return True
                await asyncio.sleep(PAUSE_S)
    return False


FAMILY = Family(
    name=NAME,
    summary="one thread of a Go leader sleeps through an election",
    params=OversleepParams,
    choose=choose,
    build=Oversleep,
    effects=(Effect.RESTARTS, Effect.CUTS_LINKS),
    resources=HEALTH,
    cluster_wide=True,
    nodes_min=3,
    needs=HasStatus,
    tables="[status]",
    why_not_in_all=WHY_NOT_IN_ALL,
    uses=("function_points", "links", "probes"),
    interval_s=INTERVAL_S,
    decides=("site",),
    check_servers=partial(check_servers, family=NAME),
    wording=Wording(partial(sentences.listing, but=["seed", "within_s"])),
)
