"""DNS: the names of some nodes vanish, or lead to another node. Servers and links are not touched.

The fault and its heal are verified by a look-up on every machine, and one for the clients.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis import addresses
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.targets import TargetParams, pick


class DnsParams(TargetParams, frozen=True):
    """[Names](../guides/addresses.md) vanish for the other nodes and the clients."""

    to: str = ""
    """Instead, they lead to this node."""

    def named(self) -> set[str]:
        return super().named() | ({self.to} - {""})


def choose(random: Random, nodes: Sequence[str]) -> DnsParams:
    """Choose the names that vanish.

    `to` is never drawn: a client that asks by name would get one node's answer as another's, which proves nothing.
    """
    return DnsParams(*pick(random, nodes))


class Dns:
    """A fault that changes what names resolve to. It also works if servers are dead or cut off."""

    def __init__(self, cluster: Cluster, params: DnsParams) -> None:
        self._cluster = cluster
        self._names = params.nodes
        self._to = params.to

    async def inject(self) -> dict[str, Any]:
        await addresses.mislead(self._cluster, self._names, self._to)
        return {"nodes": list(self._names)}

    async def verify(self) -> dict[str, Any]:
        return await addresses.verify_names(self._cluster, self._names)

    async def heal(self) -> dict[str, Any]:
        await addresses.restore(self._cluster, self._names)
        return await addresses.verify_names(self._cluster, self._names)


FAMILY = Family(
    name="dns",
    summary="lets the names of nodes vanish, or lead to another node",
    params=DnsParams,
    choose=choose,
    build=Dns,
    effects=(Effect.CHANGES_NAMES,),
    resources=("names",),
    nodes_min=2,
    uses=("resolver",),
)
