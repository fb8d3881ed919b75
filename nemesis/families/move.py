"""Move: servers are killed, and their nodes get other addresses, as pods do. The heal starts the servers there.

The addresses stay until the next boot. nemesis/addresses.py changes and verifies them.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Literal

from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis import addresses
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import require_running, restart_dead, wait_states
from kingslayer.nemesis.targets import TargetParams, pick


class MoveParams(TargetParams, frozen=True):
    """Servers die, and return under [new addresses](../guides/addresses.md)."""

    exchange: bool = False
    """Several nodes get each other's addresses."""
    shares: tuple[Literal["servers"], ...] = ()
    """`["servers"]` lets it overlap with a kill."""


def choose(random: Random, nodes: Sequence[str]) -> MoveParams:
    """Choose the nodes that move. Several exchange their addresses half of the time."""
    picked = pick(random, nodes)
    return MoveParams(*picked, exchange=len(picked.nodes) > 1 and random.choice((False, True)))


class Move:
    """A fault that kills servers and changes their addresses. A server that was dead before stays dead."""

    def __init__(self, cluster: Cluster, params: MoveParams) -> None:
        self._cluster = cluster
        self._params = params
        self._killed: Sequence[str] = ()
        self._evidence: dict[str, Any] = {}

    async def inject(self) -> dict[str, Any]:
        cluster = self._cluster
        names = self._params.nodes
        if not self._params.shares:
            await require_running(cluster.nodes, names)

        if self._params.exchange and len(names) > 1:
            next_names = (*names[1:], names[0])
            new = {name: cluster.nodes[other].ip for name, other in zip(names, next_names, strict=True)}
        else:
            new = await addresses.fresh_addresses(cluster, names)

        self._killed = await addresses.stop_servers(cluster, names)
        self._evidence = await addresses.renumber(cluster, new)
        return {"nodes": list(names)}

    async def verify(self) -> dict[str, Any]:
        states = await wait_states(self._cluster.nodes, self._params.nodes, {"dead"}, "a server runs during its move")
        return self._evidence | {"states": states}

    async def heal(self) -> dict[str, Any]:
        return await restart_dead(self._cluster, self._killed)


FAMILY = Family(
    name="move",
    summary="kills servers, and restarts them under new addresses",
    params=MoveParams,
    choose=choose,
    build=Move,
    effects=(Effect.RESTARTS, Effect.KILLS, Effect.CHANGES_NAMES),
    resources=("servers",),
    uses=("address", "resolver", "probes"),  # no other fault may measure links while their addresses change
    only_on_request=("exchange",),
)
