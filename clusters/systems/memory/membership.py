"""Facet "membership" in memory: the machine's list of members.

Only the list is simulated. The nodes in memory cannot leave, and a majority is always one of the nodes, whatever the
list says.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kingslayer.api.errors import Definite, NotSent
from kingslayer.api.facets import Member
from kingslayer.clusters.systems.coordinator.connection import result
from kingslayer.clusters.systems.memory.connection import MemoryConnection
from kingslayer.clusters.systems.memory.machine import members_of
from kingslayer.coordinator.raft.members import LEARNER, VOTER


class MemoryMembership(MemoryConnection):
    """The members as one node knows them."""

    async def members(self) -> Sequence[Member]:
        return await self._do(lambda: self._replicas.apply(self._replica).listed())

    async def health(self) -> Sequence[Member]:
        """Read the node's own copy, even while the node is in no group."""
        await self._runs()
        nodes = (replica.node for replica in self._replicas.all)
        connected = {node.name for node in nodes if node.running and node.linked(self._node)}
        members = self._replica.machine.health(connected)
        await self._answered()
        return members

    async def leader(self) -> str | None:
        await self._runs()
        return self._replica.leader

    async def join(self, name: str, address: str, voting: bool = True) -> Member:
        added = result(*await self._command(lambda: ("member", "add", name, VOTER if voting else LEARNER)))
        return Member(added["id"], name)

    async def leave(self, name: str) -> Any:
        if any(replica.node.name == name for replica in self._replicas.all):
            raise Definite(f"{name} is a node of this run, and the memory system cannot remove such a member")
        return result(*await self._command(lambda: ("member", "remove", self._id_of(name))))["id"]

    def _id_of(self, name: str) -> Any:
        for member in members_of(self._replica.machine.members.now):
            if member.name == name:
                return member.id
        raise Definite(f"{name} is not a member of the cluster")

    async def _runs(self) -> None:
        """Wait while the node is paused. Raise NotSent if it is dead."""
        while not self._node.running:
            if self._node.dead():
                raise NotSent(f"connection refused: the server of {self._node.name} is dead")
            await self._node.network.change()
