"""Service cut: partitions some nodes from shared services such as a database, but not from clients or peers."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from kingslayer.api.capabilities import HasServices
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.families.partition import measure_links
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import every, log_sizes
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.targets import TargetParams, pick_nodes


class ServiceCutParams(TargetParams, frozen=True):
    """Parameters of a service cut: the nodes that are partitioned from the shared services."""


def choose(random: Random, nodes: Sequence[str]) -> ServiceCutParams:
    """Choose the node to cut off."""
    return ServiceCutParams(*pick_nodes(random, nodes, "one"))


class ServiceCut:
    """A fault that partitions nodes from the shared services, such as a database. Test packets verify it."""

    def __init__(self, cluster: Cluster, params: ServiceCutParams) -> None:
        self._cluster = cluster
        self._targets = params.nodes
        self._machines = {**cluster.nodes, **cluster.services}
        self._cut = dict.fromkeys(self._targets, frozenset(cluster.services))
        self._cut |= dict.fromkeys(cluster.services, frozenset(self._targets))

    async def inject(self) -> dict[str, Any]:
        """Cut the links in both directions. The log sizes let checkers excuse a panic for the lost service."""
        logs = await log_sizes(self._cluster, self._targets)
        machines = self._machines
        cuts = (
            machines[name].links.cut([machines[other].ip for other in others]) for name, others in self._cut.items()
        )
        await every(cuts, "could not cut the links to the services")
        return {"nodes": list(self._targets), "effects": [Effect.CUTS_LINKS, Effect.LOSES_SERVICE]} | logs

    async def verify(self) -> dict[str, Any]:
        return await measure_links(self._machines, self._cut, "the links to the services are not cut")

    async def heal(self) -> dict[str, Any]:
        """Open the links, and restart the servers that have exited because they lost a service."""
        await every((self._machines[name].links.cut([]) for name in self._cut), "could not open the links")
        links = await measure_links(self._machines, {}, "the links to the services are not healed")
        return links | await revive(self._cluster, self._targets)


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
