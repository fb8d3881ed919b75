"""Which nodes of the coordinator answer, and which one leads. This needs no majority."""

from __future__ import annotations

from kingslayer.api.facets import Member
from kingslayer.clusters.systems.coordinator.connection import NodeClient


class CoordinatorHealth(NodeClient):
    """What one node knows of the members. The name of each is its address for other nodes."""

    async def health(self) -> tuple[list[Member], str | None]:
        """Return the members, and the name of the one that this node takes for the leader."""
        answer = await self._connection.read("/health")
        status = await self._connection.read("/status")
        # "newest" lists the members of the newest log entry. After a start without a majority, nothing is applied yet.
        members = [
            Member(member["id"], member["address"], member["healthy"], member["last_seen_s"], member["load"])
            for member in answer.get("newest", answer["members"])
        ]
        return members, status["leader_address"]

    async def remove(self, member: int) -> None:
        """Remove a member, if there is one with this id."""
        await self._connection.change("DELETE", f"/members/{member}")
