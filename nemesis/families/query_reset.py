"""Query reset: a shared service executes a query, such as a commit, but the node gets a TCP reset, not the response."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated, Any

import msgspec

from kingslayer.api.capabilities import HasServices
from kingslayer.api.errors import Definite
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import every, log_sizes
from kingslayer.nemesis.services import addresses, await_hit, counts, disarm, is_hit, revive
from kingslayer.nemesis.targets import TargetParams, pick_nodes


class QueryResetParams(TargetParams, frozen=True):
    """Parameters of a fault that replaces responses from a shared service with TCP resets.

    Attributes:
        share: the fraction of responses that are lost. If it is high, retries rarely succeed.
        within_s: how long to wait for the first lost answer. A schedule sets it to the fault's duration.
    """

    share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.15
    within_s: Annotated[float, msgspec.Meta(ge=0)] = 3.0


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
        arming = (cluster.nodes[name].queries.reset(addresses(cluster), params.share) for name in self._targets)
        await every(arming, "could not intercept the queries")
        await await_hit(cluster, self._targets, params.within_s)
        if not await is_hit(cluster, self._targets):  # ask again: a loss at the last moment counts, too
            raise Definite(f"too few answers of a service came within {params.within_s:g} s to lose one")
        return {"nodes": list(self._targets), "effects": [Effect.LOSES_SERVICE]} | logs

    async def verify(self) -> dict[str, Any]:
        """Return the counts of intercepted and lost answers. `inject` has already seen that one was lost."""
        return {"counted": await counts(self._cluster, self._targets)}

    async def heal(self) -> dict[str, Any]:
        """Stop the resets, and restart the servers that have exited because of them. Return the final counts."""
        await disarm(self._cluster, self._targets)
        return await self.verify() | await revive(self._cluster, self._targets)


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
