"""Facet "election" on the coordinator: a key with a lease of its own, whose value is the leader.

The term is the revision at which the leader got the key. It is the id of the lease, too.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from kingslayer.api.facets import ElectionEvent, Leadership
from kingslayer.clusters.systems.coordinator.connection import NodeClient, path_of
from kingslayer.clusters.systems.coordinator.lock import wait_and_take


def key_of(election: str) -> str:
    """Return the key that holds the leader of an election."""
    return f"election/{election}"


class CoordinatorElection(NodeClient):
    """Elections through one node."""

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Wait until `candidate` leads."""
        taken = await wait_and_take(self._connection, key_of(election), candidate, ttl_s)
        return Leadership(candidate, taken["revision"])

    async def renew(self, election: str, leadership: Leadership) -> bool:
        """Keep the leadership for another time to live."""
        return await self._connection.renew(leadership.term)

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """Step down."""
        return await self._connection.revoke(leadership.term)

    async def leader(self, election: str) -> Leadership | None:
        """Return who leads now."""
        return _leadership(await self._connection.read(path_of(key_of(election))))

    async def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield who leads now, and then every change, from the revision at which the first answer was true."""
        entry, revision = await self._connection.read_at(path_of(key_of(election)))
        leader = _leadership(entry)
        if leader is not None:
            yield ElectionEvent("elected", leader)
        async for line in self._connection.changes(**{"prefix": key_of(election), "from": revision + 1}):
            if line.get("key") != key_of(election):
                continue
            previous_leader = leader
            leader = None if line.get("removed") else _leadership(line)
            if leader is None:
                yield ElectionEvent("resigned")
            else:
                yield ElectionEvent("changed" if previous_leader else "elected", leader)


def _leadership(entry: Any) -> Leadership | None:
    return None if entry is None else Leadership(entry["value"], entry["revision"])
