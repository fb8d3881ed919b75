"""Nodes leave a running cluster of NATS and join it again as new members: what the fault `membership` needs.

NATS derives a member's id from its server's name, and bans a removed id for five minutes or for ever. So a node comes
back under a new name: n2, n2-1, n2-2. The cluster's leader moves the replicas of streams and consumers by itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec

from kingslayer.api.errors import ClusterError, OpError
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.nats.names import HTTP_PORT, REPLICAS_MAX, STREAM, peer_id
from kingslayer.clusters.systems.shared.http import get
from kingslayer.clusters.systems.shared.members import CHANGE_TIMEOUT_S, POLL_S, erase
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.platforms.signals import SIGKILL

OPERATOR: Final = "operator"
"""The name and password of the user who may remove servers."""
ACCOUNTS: Final = f"accounts {{ $SYS {{ users: [{{ user: {OPERATOR}, password: {OPERATOR} }}] }} }}"
"""A line of the configuration. Clients without a user stay in the global account."""
ANSWER_TIMEOUT_S: Final = 1.0


class _Replica(msgspec.Struct):
    name: str
    current: bool = False


class _Peers(msgspec.Struct):
    """A raft group. Only its leader lists the other peers."""

    leader: str = ""
    replicas: list[_Replica] = []
    cluster_size: int = 0


class _JetStream(msgspec.Struct):
    meta_cluster: _Peers = msgspec.field(default_factory=_Peers)


class MemberChanges(ServerSystem):
    """The base of the system NATS with the capability HasMembership.

    Attributes:
        servers: by node, the names that its server has had, the present one last. `boot` sets them.
    """

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        self.servers: dict[str, list[str]] = {}
        self._leaving: set[str] = set()

    async def remove(self, node: Node) -> None:
        """See HasMembership. The server is killed first, because NATS expects a removed server to be gone."""
        server = self.servers[node.name][-1]

        async def is_removed(other: Node) -> bool:
            try:
                return server not in await self._servers(other)
            except OSError:
                return False

        async def confirm_or_request_removal(other: Node) -> bool:
            if await is_removed(other):
                return True
            removal = {"peer": server, "peer_id": peer_id(server)}
            await self._call(f"{OPERATOR}:{OPERATOR}@{self.address(other)}", "SERVER.REMOVE", removal)
            return False  # a later attempt confirms it

        self._leaving.add(node.name)
        if await node.state() != "dead":
            await node.signal(SIGKILL)
        await self._ask_others(node, confirm_or_request_removal, f"{node.name} could not be removed")
        await erase(node)

    async def add(self, node: Node) -> None:
        """See HasMembership. It returns when the stream has all its replicas again, and they have caught up."""
        names = self.servers[node.name]

        async def has_joined(other: Node) -> bool:
            answer = await self._call(self.address(other), f"STREAM.INFO.{STREAM}", {})
            stream = msgspec.convert(answer["cluster"], _Peers)
            caught_up = {stream.leader, *(replica.name for replica in stream.replicas if replica.current)}
            current_names = {server_names[-1] for server_names in self.servers.values()}
            caught_up &= current_names
            has_all_replicas = len(caught_up) == min(len(self.nodes), REPLICAS_MAX)
            return has_all_replicas and names[-1] in await self._servers(node) and await self.ready(node)

        if node.name in self._leaving:
            # Make sure that the removal is complete. NATS bans the old name, so the server gets a new one.
            await self.remove(node)
            names.append(f"{node.name}-{len(names)}")
            self.commands[node.name] = self.command(node)
            self._leaving.remove(node.name)
        if await node.state() == "dead":
            await self.start(node)
        await self._ask_others(node, has_joined, f"{node.name} did not join the cluster and catch up")

    async def members(self, node: Node) -> frozenset[str]:
        """See HasMembership.

        Raises:
            OSError: see `_servers`.
        """
        return frozenset(filter(None, (self.node_of(peer_id(server)) for server in await self._servers(node))))

    def node_of(self, peer: str) -> str | None:
        """Return the node on which the member with this id runs, or ran."""
        return next((node for node, names in self.servers.items() if peer in map(peer_id, names)), None)

    def command(self, node: Node) -> list[str]:
        """Return the command line of a node's server."""
        return [*self.installed.command, "-c", f"{node.folder}/nats.conf", "--name", self.servers[node.name][-1]]

    async def _servers(self, node: Node) -> set[str]:
        """Return the servers that a node's leader lists. The node itself tells only how many there are.

        Raises:
            OSError: one of the two does not answer, or they disagree.
        """
        own_view = await _meta(node)
        leader = next((node for node in self.nodes if node.name == self.node_of(peer_id(own_view.leader))), None)
        if leader is None:
            raise OSError(f"{node.name} knows no JetStream meta leader")

        leader_view = await _meta(leader)
        servers = {leader_view.leader, *(replica.name for replica in leader_view.replicas)}
        if leader_view.leader != own_view.leader or len(servers) != own_view.cluster_size:
            raise OSError(
                f"{node.name} and its leader disagree about the cluster: "
                f"{node.name} counts {own_view.cluster_size} members, and the leader lists {', '.join(sorted(servers))}"
            )
        if unknown := servers.difference(*self.servers.values()):  # a new leader may not know the name of a dead one
            raise OSError(f"the leader lists unknown servers: {', '.join(sorted(unknown))}")
        return servers

    async def _call(self, address: str, subject: str, question: Any) -> Any:
        """Call JetStream's API on a new connection, with a timeout."""
        connection = self.load("connection", "Connection")(address)
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                return await connection.call(f"$JS.API.{subject}", question)
        finally:
            await connection.close()

    async def _ask_others(self, node: Node, attempt: Callable[[Node], Awaitable[bool]], what: str) -> None:
        """Try the other nodes in turn until one confirms. Server names are unique, so a late request is harmless.

        Raises:
            ClusterError: it is not done within CHANGE_TIMEOUT_S.
        """
        reason = "there is no other node"
        others = [peer for peer in self.nodes if peer.name != node.name]
        with suppress(TimeoutError):
            async with asyncio.timeout(CHANGE_TIMEOUT_S):
                while others:
                    for other in others:
                        try:
                            if await attempt(other):
                                return
                            reason = f"{other.name} has not confirmed the change"
                        except (OpError, OSError) as error:  # a TimeoutError is an OSError
                            reason = f"{other.name}: {str(error) or 'no answer in time'}"
                        await asyncio.sleep(POLL_S)
        hint = "NATS changes members only while a majority is connected: see the nodes' logs"
        raise ClusterError(f"{what} within {CHANGE_TIMEOUT_S:g} s: {reason}", hint)


async def _meta(node: Node) -> _Peers:
    """Return what a node says about the raft group of the whole cluster."""
    reply = await get(node.ip, HTTP_PORT, "/jsz", timeout_s=ANSWER_TIMEOUT_S)
    return msgspec.json.decode(reply, type=_JetStream).meta_cluster
