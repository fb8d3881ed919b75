"""A library's server while a run goes on: each worker reaches it through a link of its own."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from os import PathLike
from pathlib import Path

from kingslayer.addons.containers import find
from kingslayer.addons.containers.processes import check_kill
from kingslayer.addons.libraries.shared.faults import on
from kingslayer.addons.libraries.shared.server import Address, Addresses, Server
from kingslayer.addons.libraries.shared.server_cluster import ServerCluster
from kingslayer.addons.libraries.shared.server_nodes import ServerNode, container_of, node_of, set_up
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.nodes import BasicNode, Role
from kingslayer.api.protocols import NodeGroup
from kingslayer.clusters.relay.links import RelayLink, Way, linked
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.store import NODES
from kingslayer.nemesis import Nemesis
from kingslayer.nemesis.roles import KILL_SERVER, PARTITION_SERVER, SERVER
from kingslayer.nemesis.schedule.run_plan import CONNECTIONS, GROUPS


def server_faults(server: Server | None) -> dict[str, str]:
    """Return the families of connections and of the server, each with the reason why a run cannot have it, or with "".

    Raises:
        UsageError, ClusterError: the server's container is not there.
    """
    why_impossible = dict.fromkeys(GROUPS[CONNECTIONS], "" if server else 'it needs server="host:port"')
    can_stop = server and (server.command or server.container or server.system)
    why_impossible |= dict.fromkeys(
        on(Role.SERVER), "" if can_stop else "it needs a Server with a command or a container"
    )
    is_cluster = server and server.system and server.nodes > 1
    why_impossible[PARTITION_SERVER] = "" if is_cluster else "it needs a Server with a system of several nodes"
    if server and server.container:
        container = container_of(server)
        try:
            check_kill(container, find.look())
        except UsageError as error:
            why_impossible[KILL_SERVER] = error.message
    return why_impossible


class Served(ABC):
    """A running server and the links to it. Implements protocols.NodeGroup."""

    nodes: Mapping[str, BasicNode]
    relays: Mapping[str, RelayLink]

    @abstractmethod
    def address(self, slot: str) -> Address:
        """Return the address that leads through the link of a slot. A slot without a link gets the server's own."""

    @abstractmethod
    async def leader(self) -> str | None:
        """Return the node that leads."""

    @abstractmethod
    async def restart(self, name: str) -> None:
        """Start the server of a node again."""

    @abstractmethod
    async def lost(self) -> None:
        """Raise ClusterError when the server has ended by itself. The run awaits this in the background."""

    async def serves(self) -> bool:
        """Return whether all nodes serve now. Only a cluster can tell, and a single server is assumed to."""
        return True

    def require_used(self, slot: str, before_bytes: int = 0) -> None:
        """Check that a slot's link has carried more than `before_bytes`, after its worker talked to the server.

        Raises:
            ContractError: the link has carried nothing more, so its faults would hit nothing.
        """
        if self.relays[slot].carried_bytes <= before_bytes:
            message = f"the worker {slot} does not use the address that it was given, so no fault can reach it"
            raise ContractError(
                f"{message}: make each worker connect to the address that it receives, and do not share "
                "connections between workers"
            )


class _OneNode(Served):
    def __init__(self, node: ServerNode, relays: Mapping[str, RelayLink]) -> None:
        self.nodes = {SERVER: node}
        self.relays = relays
        self._node = node

    def address(self, slot: str) -> Address:
        link = self.relays.get(slot)
        return self._node.address.at(link.ip, link.port) if link else self._node.address

    async def leader(self) -> str:
        return SERVER

    async def restart(self, name: str) -> None:
        target = await self._node.start()
        for link in self.relays.values():
            link.lead_to(target)

    async def lost(self) -> None:
        await self._node.lost()


class _Cluster(Served):
    """Implements roles.Recovers, too."""

    def __init__(self, cluster: ServerCluster, ways: Mapping[str, Way], relays: Mapping[str, RelayLink]) -> None:
        self.nodes = cluster.nodes
        self.relays = relays
        self._cluster = cluster
        self._ways = ways

    def address(self, slot: str) -> Address:
        aliases = self._ways[slot].aliases if slot in self._ways else {}
        port = self._cluster.system.port
        return Addresses(",".join(f"{aliases.get(node.ip, node.ip)}:{port}" for node in self._cluster.nodes.values()))

    async def leader(self) -> str | None:
        return await self._cluster.leader()

    async def restart(self, name: str) -> None:
        await self._cluster.system.start(self._cluster.nodes[name])

    async def serves(self) -> bool:
        return await self._cluster.serves()

    async def recovered(self) -> None:
        await self._cluster.recovered()

    async def lost(self) -> None:
        await asyncio.gather(*(node.lost() for node in self._cluster.nodes.values()))


def nemesis_of(workers: NodeGroup[BasicNode], server: Served | None) -> Nemesis:
    """Return the nemesis of some workers and their server. Faults without a role hit the links of the workers."""
    return Nemesis(workers, roles={Role.WORKER: workers} | ({Role.SERVER: server} if server else {}))


@dataclass(frozen=True)
class FolderOf:
    """The path of a run's folder, which its first use creates. So a run that cannot start leaves no empty folder."""

    run: Run

    def __fspath__(self) -> str:
        return str(self.run.folder.path)


@asynccontextmanager
async def serving(
    server: Server, slots: Sequence[str], folder: PathLike[str], cluster: ServerCluster | None = None
) -> AsyncIterator[Served]:
    """Run a server and a link for each slot inside the block.

    Args:
        server: it is started if it has a command, and gets its setup.
        slots: the names of the links.
        folder: the folder of the run. It gets the server's log.
        cluster: what `cluster_of` has returned for the server.

    Raises:
        UsageError, ClusterError: the server is not there, or does not start.
        ContractError: its setup fails.
    """
    async with AsyncExitStack() as stack:
        served: Served
        if cluster is not None:
            await stack.enter_async_context(cluster.running(lambda: Path(folder, NODES)))
            ways = await cluster.ways(slots)
            served = _Cluster(cluster, ways, await stack.enter_async_context(linked(ways)))
        else:
            node = await stack.enter_async_context(node_of(server, lambda: Path(folder, NODES, SERVER, "server.log")))
            ways = dict.fromkeys(slots, Way([await node.start()]))
            served = _OneNode(node, await stack.enter_async_context(linked(ways)))
        direct_address = served.address("")
        await set_up(server, direct_address)
        yield served
