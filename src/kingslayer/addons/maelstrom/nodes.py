"""Maelstrom's programs as nodes that faults can hit. Partitions cut off neither clients nor services."""

from __future__ import annotations

import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence

from kingslayer.addons.maelstrom.network import MaelstromNetwork
from kingslayer.addons.maelstrom.processes import Processes
from kingslayer.api.parts import Arrivals
from kingslayer.api.relays import ClientLink


class ProgramGroup:
    """All nodes of a test. Implements protocols.NodeGroup.

    Args:
        network: between the nodes.
        initialize: tells a node that was started again who it is.
    """

    def __init__(
        self, network: MaelstromNetwork, processes: Processes, initialize: Callable[[str], Awaitable[None]]
    ) -> None:
        self.network = network
        self.processes = processes
        self._initialize = initialize
        self.nodes = {name: ProgramNode(name, self) for name in processes.names}
        self.relays: Mapping[str, ClientLink] = {}

    async def leader(self) -> None:
        """Return None: the protocol does not say who leads."""

    async def restart(self, name: str) -> None:
        """Start a dead node again.

        Raises:
            ContractError: it does not answer.
        """
        self.network.disconnect(name)
        await self.processes.start(name)
        await self._initialize(name)


class ProgramNode:
    """One node. Implements nodes.LinkedNode: its address is its name, and it is its own parts `links` and `probes`."""

    def __init__(self, name: str, group: ProgramGroup) -> None:
        self.ip = name
        self._group = group
        self._network = group.network
        self.links = self
        self.probes = self
        self.heard = Counter[str]()
        self.unheard = Counter[str]()

    async def signal(self, number: int) -> None:
        """Send a signal to the program and its children."""
        if number == signal.SIGKILL:
            self._network.disconnect(self.ip)
        await self._group.processes.signal(self.ip, number)

    async def state(self) -> str:
        """Return running, paused or dead."""
        return await self._group.processes.state(self.ip)

    async def cut(self, sources: Sequence[str]) -> None:
        """Drop the messages from these nodes, and from no others."""
        self._network.cut[self.ip] = frozenset(sources)
        self.unheard.clear()

    async def dropped(self) -> Mapping[str, int]:
        """Return how many test messages were dropped, by the node that is cut off."""
        return {name: self.unheard[name] for name in self._network.cut.get(self.ip, ())}

    async def reset_connections(self) -> None:
        """Do nothing: there are no connections."""

    async def send(self, targets: Sequence[str], *, count: int = 1, size: int = 100) -> None:
        """Count test messages to these nodes as delivered or dropped. The programs never receive them."""
        for other in (self._group.nodes[name] for name in targets):
            counts = other.unheard if self._network.blocks(self.ip, other.ip) else other.heard
            counts[self.ip] += count

    async def received(self) -> Mapping[str, Arrivals]:
        """Return how many test messages came from each node since the last call. None is duplicated or delayed."""
        heard = self.heard
        self.heard = Counter()
        return {name: Arrivals(count, 0, 0, 0.0, 0.0, 0.0) for name, count in heard.items()}
