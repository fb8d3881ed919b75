"""Query pause: a node is paused between two queries to a service. The second one arrives only after the pause.

The pause exposes code that checks something in one query and acts on it in the next.

A query counts as `within_request` if it closely follows an answer, before the server has replied to a client. If the
fault catches none for a second, it holds any query.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Annotated, Any, Final, Literal

import msgspec

from kingslayer.api.capabilities import HasServices
from kingslayer.api.errors import Definite
from kingslayer.api.protocols import Cluster
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.history.store_record import HELD_POSITION
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.late_writes import released_with_record
from kingslayer.nemesis.measure import every, log_sizes, signal_servers, wait_states
from kingslayer.nemesis.services import addresses, await_hit, counts, disarm, revive
from kingslayer.nemesis.targets import TargetParams, pick_nodes
from kingslayer.platforms.signals import SIGCONT

SHARE: Final = 0.4
"""The probability that a query after the first one of a client request triggers the pause.

It is below 1, so that the pause sometimes comes at the third query or later.
"""
PATIENCE_S: Final = 1.0
"""How long to wait for a request that makes a second query, before any query may trigger the pause."""
QUIET_S: Final = 0.3
"""How long a node that promises fencing runs without any answer before its pause.

Meanwhile it logs the writes that the store has accepted. A longer time would let its held query time out.
"""
ROUND_S: Final = 2.5
"""How long to wait for a second query on purpose. A scheduler may send its queries only every second or two."""


class QueryPauseParams(TargetParams, frozen=True):
    """A server is paused between two queries to [a shared service](#services)."""

    least_s: Annotated[float, msgspec.Meta(ge=0, le=5)] = 2.5
    """The minimum length of the pause, however late it begins. The default outlasts a TTL of 2 s."""
    within_s: Annotated[float, msgspec.Meta(ge=0)] = 3.0
    """How long to wait for a query. A schedule sets it to the fault's duration."""
    query: Literal["any", "first", "second"] = "any"
    """Holds the first or the second query of a request that competes for a key, such as a claim.

    Its client waits for the late answer.
    """
    position: Annotated[int, msgspec.Meta(ge=0)] = 0
    """Instead, holds this query of a round of the leader's work, counted from 1."""
    round_queries: Annotated[int, msgspec.Meta(ge=0)] = 0
    """How many queries such a round has."""
    round_gap_s: Annotated[float, msgspec.Meta(ge=0)] = 0.05
    """The time without a query after which a round begins."""
    quiet_s: Annotated[float, msgspec.Meta(ge=0, le=10)] = 0.0
    """How long the node still runs while all its queries are held. It is at least 0.3 with `fencing`."""


def choose(random: Random, nodes: Sequence[str]) -> QueryPauseParams:
    """Choose the node to pause."""
    return QueryPauseParams(*pick_nodes(random, nodes, "one"))


class QueryPause:
    """A fault that pauses each target server at the moment when it sends a query to a shared service."""

    def __init__(self, cluster: Cluster, params: QueryPauseParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets = params.nodes
        self._earliest_heal_s = 0.0
        info = info_of(cluster.system)
        self._quiet_s = max(params.quiet_s, QUIET_S if info.fencing else 0.0)
        self._has_record = bool(info.lease and info.lease.has_record)
        self._paused: list[str] = []

    async def inject(self) -> dict[str, Any]:
        """Let each target node stop its server at a query, and wait until one has. Raise Definite if none does."""
        cluster = self._cluster
        params = self._params
        # The checkers excuse a panic for the lost service only after these log positions.
        logs = await log_sizes(cluster, self._targets)
        steering = None if params.query == "any" else cluster.traffic.steering
        try:
            if steering:
                await steering.hold_changes(self._targets)
            await self._arm()
            if steering:
                steering.send_changes(2 * params.within_s)  # a wait for a successor may prolong the pause
            if not await await_hit(cluster, self._targets, params.within_s):
                # A query may have stopped a server between the last poll and the end of the interception.
                await signal_servers(cluster.nodes, self._targets, SIGCONT)
                raise Definite(f"no query to a service came within {params.within_s:g} s")
            if steering:
                await self.verify()  # until the pause, the server may take further requests
        finally:
            if steering:
                steering.release()

        details = {"nodes": list(self._targets), "effects": [Effect.PAUSES, Effect.LOSES_SERVICE]} | logs
        if any("position" in counted for counted in (await counts(cluster, self._targets)).values()):
            details[HELD_POSITION] = params.position
        return details

    async def _arm(self) -> None:
        cluster = self._cluster
        params = self._params
        share = SHARE if params.query == "any" else 1.0
        wanted_s = {"any": PATIENCE_S, "first": 0.0, "second": ROUND_S}[params.query]
        # Leave at least half of the wait for any query, in case no request makes two.
        patience_s = params.within_s / 2 if params.position else min(wanted_s, params.within_s / 2)
        # Without clients, there are no further requests to catch, and a wait could let the held query time out.
        at_once = bool(params.position) or (params.query != "any" and cluster.traffic.steering is None)
        aim = (addresses(cluster), share, patience_s, at_once, self._quiet_s, params.position, params.round_gap_s)
        arming = (cluster.nodes[name].queries.pause(*aim) for name in self._targets)
        await every(arming, "could not intercept the queries")

    async def verify(self) -> dict[str, Any]:
        """Check that the servers are paused. One may also have exited, because its held query timed out."""
        caught = [name for name, counted in (await counts(self._cluster, self._targets)).items() if counted["hits"]]
        what = "the servers were not paused at their queries"
        await asyncio.sleep(self._params.quiet_s)
        states = await wait_states(self._cluster.nodes, caught, {"paused", "dead"}, what)
        self._paused = [name for name, state in states.items() if state == "paused"]
        self._earliest_heal_s = asyncio.get_running_loop().time() + self._params.least_s
        return {"states": states, "counted": await counts(self._cluster, self._targets)}

    async def heal(self) -> dict[str, Any]:
        """Resume the servers once the pause has lasted `least_s`, and restart those that exit."""
        await asyncio.sleep(self._earliest_heal_s - asyncio.get_running_loop().time())
        release = partial(disarm, self._cluster, self._targets)
        evidence = {}
        if self._has_record and self._paused:
            evidence = await released_with_record(self._cluster, self._paused, release)
            self._paused = []  # a second heal cannot repeat that test
        await release()

        await signal_servers(self._cluster.nodes, self._targets, SIGCONT)
        return evidence | await revive(self._cluster, self._targets)


FAMILY = Family(
    name="query-pause",
    summary="pauses a node between two queries to a shared service, for longer than a time to live",
    params=QueryPauseParams,
    choose=choose,
    build=QueryPause,
    effects=(Effect.RESTARTS, Effect.PAUSES, Effect.LOSES_SERVICE),
    resources=("servers",),
    needs=HasServices,
    uses=("queries",),
)
