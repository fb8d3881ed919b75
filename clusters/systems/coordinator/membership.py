"""Facet "membership" on the coordinator."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Member
from kingslayer.clusters.systems.coordinator.connection import Connection, NodeClient

PEER_PORT: Final = 7401


class CoordinatorMembership(NodeClient):
    """The members as one node knows them.

    Args:
        address, connect: see NodeClient.
        names: the names of the nodes, by their IP addresses. The coordinator itself knows only addresses.
    """

    def __init__(
        self,
        address: str,
        connect: Callable[[str], Connection] = Connection,
        names: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        super().__init__(address, connect)
        self._names = names

    async def members(self) -> list[Member]:
        """Return the members, linearizably."""
        answer = await self._connection.read("/members")
        return [Member(member["id"], self._name(member)) for member in answer["members"]]

    async def health(self) -> list[Member]:
        """Return the members as this node knows them. The load is the number of requests per second."""
        answer = await self._connection.read("/health")
        return [
            Member(member["id"], self._name(member), member["healthy"], member["last_seen_s"], member["load"])
            for member in answer["members"]
        ]

    async def leader(self) -> str | None:
        """Return the leader that this node knows of."""
        answer = await self._connection.read("/status")
        return None if answer["leader_address"] is None else self._name({"address": answer["leader_address"]})

    async def join(self, name: str, address: str, voting: bool = True) -> Member:
        """Add a member. One that votes does so as soon as its server has caught up."""
        fields = {"address": f"{address}:{PEER_PORT}", "votes": voting}
        return Member((await self._connection.change("POST", "/members", **fields))["id"], name)

    async def leave(self, name: str) -> int:
        """Look up the member's id, and remove that member."""
        member = next((member for member in await self.members() if member.name == name), None)
        if member is None or await self._connection.change("DELETE", f"/members/{member.id}") is None:
            raise Definite(f"{name} is not a member of the cluster")
        return int(member.id)

    def _name(self, member: Mapping[str, Any]) -> str:
        """Return the name of the node with a member's address; the IP address if it is not a node."""
        ip = str(member["address"]).rpartition(":")[0]
        return self._names.get(ip, ip)
