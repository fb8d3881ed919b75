"""Nodes leave a running etcd cluster and join it again as new members: what the fault `membership` needs."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.shared.http import get
from kingslayer.clusters.systems.shared.members import MemberSystem, erase, names_of

PEER_PORT: Final = 2380

JOINED_TIMEOUT_S: Final = 30.0
JOIN_TRIES: Final = 5
MEMBERS_TIMEOUT_S: Final = 2.0


class _Member(msgspec.Struct):
    id: int
    peer_urls: list[str] = msgspec.field(name="peerURLs")

    @property
    def ip(self) -> str:
        return urlsplit(self.peer_urls[0]).hostname or ""


class MemberChanges(MemberSystem):
    """The base of the system etcd with the capability HasMembership."""

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        self.node_names: dict[str, str] = {}  # by the id of the member, as raft writes it

    @abstractmethod
    def command(self, node: Node, members: Mapping[str, str], token: str = "") -> list[str]:
        """Return the command line of a member.

        Args:
            node: where it runs.
            members: the addresses of the cluster's members when this one starts, by name.
            token: identifies a new cluster; "" to join one that runs.
        """

    async def add(self, node: Node) -> None:
        """Add the node to the member list, start it with an empty disk, and wait until it serves; see HasMembership."""
        others = self.others(node)

        async def join(facet: Any) -> None:
            # An earlier attempt with an unknown outcome may have added the node already.
            if not await names_of(facet, node):
                await facet.join(node.name, self.host(node))

        if not await self.is_member(node):
            await erase(node)
            await self.ask(others, join, f"{node.name} could not be added")

        for tries_left in reversed(range(JOIN_TRIES)):
            if await node.state() == "dead":
                await self._start_as_new(node, others)
            try:
                await self.wait([node], self.ready, "serve as a new member", JOINED_TIMEOUT_S)
                return
            except ClusterError:
                # The server ends if the members have changed since its command line was made. Then try again.
                if not tries_left or await node.state() != "dead":
                    raise

    async def members(self, node: Node) -> frozenset[str]:
        """Ask a node for the members in its own state.

        Raises:
            ClusterError: it does not answer.
        """
        names = self.names_of(await members_of(node))
        self.node_names |= names  # keep removed ids: a node that lags behind may still name them
        return frozenset(names.values())

    def names_of(self, members: Sequence[_Member]) -> dict[str, str]:
        """Return the nodes' names by the ids of these members. Members that are not nodes are left out."""
        names = {self.host(node): node.name for node in self.nodes}
        return {f"{member.id:x}": names[member.ip] for member in members if member.ip in names}

    async def _start_as_new(self, node: Node, others: Sequence[Node]) -> None:
        """Start a node that the others know as a member, with an empty disk."""
        await erase(node)
        addresses = await _addresses(others)
        names = {self.host(node): node.name for node in self.nodes}
        # Clients may have added members that are not nodes. The new member has to know those, too.
        members = {names.get(address, f"member-{address}"): address for address in (*addresses, self.host(node))}
        self.commands[node.name] = self.command(node, members)
        await self.start(node)


async def members_of(asked: Node) -> list[_Member]:
    """Return the members that one node knows.

    Raises:
        ClusterError: it does not answer.
    """
    try:
        reply = await get(asked.ip, PEER_PORT, "/members", timeout_s=MEMBERS_TIMEOUT_S)
        return msgspec.json.decode(reply, type=list[_Member])
    except (OSError, msgspec.DecodeError) as error:
        what = f"{asked.name}: cannot get the member list from etcd: {error}"
        raise ClusterError(what, "run again; if this happens again, see the node's log") from error


async def _addresses(nodes: Sequence[Node]) -> frozenset[str]:
    """Return the members' addresses, from the first of these nodes that answers."""
    for node in nodes[:-1]:
        try:
            return frozenset(member.ip for member in await members_of(node))
        except ClusterError:
            continue
    return frozenset(member.ip for member in await members_of(nodes[-1]))
