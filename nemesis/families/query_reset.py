"""Query reset: a shared service executes a query, such as a commit, but the node gets a TCP reset, not the response."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Annotated, Any, Final, Literal

import msgspec

from kingslayer.api.capabilities import HasServices
from kingslayer.api.errors import Definite
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import every, log_sizes
from kingslayer.nemesis.services import addresses, await_hit, counts, disarm, is_hit, revive
from kingslayer.nemesis.targets import TargetParams, pick_nodes

LEARN_S: Final = 2.0
NEW_QUERIES_MAX: Final = 12
"""Limits the resets of new queries on one node, because queries with values come in ever new sizes."""


class QueryResetParams(TargetParams, frozen=True):
    """Answers of [a shared service](#services) are replaced by TCP resets, after the service has done the work."""

    share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.15
    """The fraction of responses that are lost. If it is high, retries rarely succeed."""
    within_s: Annotated[float, msgspec.Meta(ge=0)] = 3.0
    """How long to wait for the first lost answer. A schedule sets it to the fault's duration."""
    lost: Literal["answers", "queries", "new-queries"] = "answers"
    """`queries` are reset before the service gets them.

    `new-queries` does that once to each query that a node has not sent in the first 2 s, such as each step of a
    takeover. Queries are told apart by their size.
    """
    once: bool = False
    """Whether each node gets one reset, and is then left alone."""
    all_after_s: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    """This long after the first reset, `share` becomes 1. With 0, it stays."""


def choose(random: Random, nodes: Sequence[str]) -> QueryResetParams:
    """Choose whether one random node or all nodes lose responses."""
    return QueryResetParams(*pick_nodes(random, nodes, random.choice(("one", "all"))))


class QueryReset:
    """A fault that drops answers from a service until the heal. The injection waits for the first lost answer."""

    def __init__(self, cluster: Cluster, params: QueryResetParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets = params.nodes

    async def inject(self) -> dict[str, Any]:
        """Start to replace answers with resets, and wait for the first. Raise Definite if none is lost in time.

        Definite tells the nemesis that no fault took place. The log sizes let checkers excuse a panic for the lost
        service.
        """
        cluster = self._cluster
        params = self._params
        logs = await log_sizes(cluster, self._targets)
        details = {"nodes": list(self._targets), "effects": [Effect.LOSES_SERVICE]} | logs
        awaits_new_queries = params.lost == "new-queries"
        hits_max = NEW_QUERIES_MAX if awaits_new_queries else None
        if params.once:
            hits_max = 1

        learn_s = LEARN_S if awaits_new_queries else None
        arguments = addresses(cluster), params.share, params.lost != "answers", learn_s, hits_max, params.all_after_s
        arming = (cluster.nodes[name].queries.reset(*arguments) for name in self._targets)
        await every(arming, "could not intercept the queries")
        if awaits_new_queries:  # another fault must cause them, so only the heal can count the hits
            await asyncio.sleep(LEARN_S)
            return details

        await await_hit(cluster, self._targets, params.within_s)
        if not await is_hit(cluster, self._targets):  # ask again: a loss at the last moment counts, too
            raise Definite(f"too few answers of a service came within {params.within_s:g} s to lose one")
        return details

    async def verify(self) -> dict[str, Any]:
        """Return the counts of intercepted and lost answers. `inject` has already seen that one was lost."""
        return {"counted": await counts(self._cluster, self._targets)}

    async def heal(self) -> dict[str, Any]:
        """Stop the resets, and restart the servers that have exited because of them. Return the final counts."""
        await disarm(self._cluster, self._targets)
        missed = {} if await is_hit(self._cluster, self._targets) else {"is_missed": True}
        return missed | await self.verify() | await revive(self._cluster, self._targets)


FAMILY = Family(
    name="query-reset",
    summary="loses answers of a shared service after it has done the work, and resets the connection",
    params=QueryResetParams,
    choose=choose,
    build=QueryReset,
    effects=(Effect.RESTARTS, Effect.LOSES_SERVICE),
    resources=("servers",),
    needs=HasServices,
    uses=("queries",),
)
