"""A cluster whose servers are any command, for tests of faults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import SimpleNamespace

from kingslayer.api.parts import Endpoint
from kingslayer.api.protocols import ClientProcess, Node, System


class Servers:
    """A cluster in which every node runs the same command, and n1 is the leader.

    Args:
        argv: the command. No test without one restarts a server.
        harness: the clients' end of their links.
    """

    membership = None
    system: System = SimpleNamespace(logs=())

    def __init__(self, nodes: Sequence[Node], argv: Sequence[str] = (), harness: Endpoint | None = None) -> None:
        self.nodes: Mapping[str, Node] = {node.name: node for node in nodes}
        self.clients: Mapping[str, ClientProcess] = {}
        self.files: Mapping[str, Sequence[str]] = {}
        self.harness = harness
        self.argv = argv

    async def leader(self) -> str | None:
        return "n1"

    async def restart(self, name: str) -> None:
        assert self.argv, "this cluster has no servers"
        await self.nodes[name].start(self.argv)


async def started(nodes: Sequence[Node], argv: Sequence[str] = ("sleep", "600")) -> Servers:
    """Start a server on each node."""
    servers = Servers(nodes, argv)
    for name in servers.nodes:
        await servers.restart(name)
    return servers
