"""`service-cut` is a name for the partition that separates some nodes from the stores, but not from each other."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from kingslayer.api.capabilities import HasServices
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.families.partition import Cut
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.targets import TargetParams, pick_nodes


class ServiceCutParams(TargetParams, frozen=True):
    """Some nodes are cut off from all [shared services](#services)."""

    quiet: bool = False
    """Whether those nodes get only reads, of keys that they have just been asked for."""


def choose(random: Random, nodes: Sequence[str]) -> ServiceCutParams:
    """Choose the node to cut off."""
    return ServiceCutParams(*pick_nodes(random, nodes, "one"))


class ServiceCut(Cut):
    """Cuts the links between the target nodes and all machines of the stores, in both directions."""

    def __init__(self, cluster: Cluster, params: ServiceCutParams) -> None:
        super().__init__(cluster)
        self._params = params

    async def inject(self) -> dict[str, Any]:
        """Cut the links."""
        cluster = self._cluster
        targets = self._params.nodes
        if self._params.quiet and cluster.traffic.steering:
            await cluster.traffic.steering.only_read(targets)

        cut = dict.fromkeys(targets, frozenset(cluster.services)) | dict.fromkeys(cluster.services, frozenset(targets))
        return {"nodes": list(targets)} | await self.make(cut)

    async def heal(self) -> dict[str, Any]:
        """Open the links, and let the usual load go on."""
        if self._params.quiet and self._cluster.traffic.steering:
            self._cluster.traffic.steering.release()
        return await super().heal()


FAMILY = Family(
    name="service-cut",
    summary="cuts a node off from its database and the other shared services",
    params=ServiceCutParams,
    choose=choose,
    build=ServiceCut,
    effects=(Effect.RESTARTS, Effect.CUTS_LINKS, Effect.LOSES_SERVICE),
    resources=("links", "servers"),
    cluster_wide=True,
    needs=HasServices,
    uses=("links", "probes"),
)
