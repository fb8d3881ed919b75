"""Partitions of the simulated network. Clients and services still reach every node."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.config import RunConfig, Schedule
from kingslayer.errors import FaultError
from kingslayer.harness.maelstrom.network import Network
from kingslayer.nemesis.grudge import grudge, possible_shapes
from kingslayer.nemesis.schedule.plan import Phase, plan
from kingslayer.op import HEAL, INJECT, Call

SHAPES: Final = ("one", "halves", "majorities-ring")
"""The shapes that Maelstrom has, too."""


def plan_partitions(config: RunConfig, nodes: Sequence[str]) -> Schedule:
    """Return the partitions of a run, from its seed. A single node has none."""
    shapes = [shape for shape in possible_shapes(len(nodes)) if shape in SHAPES]
    if not config.nemesis or not shapes:
        return Schedule()
    random = Random(f"partitions {config.seed}")  # noqa: S311 - reproducible, not secret
    steps = plan([Phase(0, config.time_limit_s, config.interval_s, {"partition": 1})], (), nodes, random).steps
    return Schedule(
        tuple(replace(step, params={"shape": random.choice(shapes), "order": step.params["order"]}) for step in steps)
    )


class Partitions:
    """The nemesis: it cuts the links of a network and heals them. Implements runner.Faults."""

    def __init__(self, network: Network, nodes: int) -> None:
        self._network, self._links = network, nodes * (nodes - 1)
        self._heals: list[Call] = []

    async def open(self) -> None:
        """Do nothing: there is no connection."""

    async def invoke(self, call: Call) -> Any:
        """Inject or heal a partition, and return the call's value with the evidence.

        Raises:
            FaultError: the network blocks other links than it should.
        """
        cut = self._network.cut = grudge(call.value["shape"], call.value["order"]) if call.f == INJECT else {}
        self._heals = [Call(HEAL, call.key, {"kind": "partition"})] if cut else []
        blocked = self._network.blocked_links()
        if blocked != {(src, dest) for dest, sources in cut.items() for src in sources}:
            raise FaultError(f"the network blocks the wrong links: {sorted(blocked)}")
        unheard = {node: sorted(sources) for node, sources in sorted(cut.items())}
        evidence = {"heard": self._links - len(blocked), "dropped": len(blocked)}
        return call.value | {"unheard": unheard, "evidence": evidence}

    async def close(self) -> None:
        """Do nothing."""

    def active(self) -> list[Call]:
        """Return the call that heals the active partition, if there is one."""
        return self._heals

    def verified(self) -> list[str]:
        """Return "partition" while there is one."""
        return ["partition"] if self._heals else []

    async def heal_all(self) -> None:
        """Let all messages pass."""
        self._network.cut, self._heals = {}, []
