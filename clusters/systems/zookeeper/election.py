"""Facet "election" on ZooKeeper: an ephemeral node that contains the leader's name.

The term is the id of the transaction that created the node.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from kingslayer.api.facets import ElectionEvent, Leadership
from kingslayer.clusters.systems.shared.elections import Won, changes_of_leader
from kingslayer.clusters.systems.zookeeper.connection import BARRIER, decode, encode, path_of
from kingslayer.clusters.systems.zookeeper.sessions import Id, Sessions

POLL_S: Final = 0.05


class ZooKeeperElection(Sessions):
    """Elections through one server."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self._won: Won[Id] = Won()

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Wait until the leader's node can be created."""
        session, term = await self.take(_path(election), encode(candidate), ttl_s, wait=True)
        self._won[election, term] = session
        return Leadership(candidate, term)

    async def renew(self, election: str, leadership: Leadership) -> bool:
        """Renew the session."""
        session = self._won[election, leadership.term]
        return await self.prolong(session, session["ttl_s"])

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """End the session."""
        return await self.end(self._won[election, leadership.term])

    async def leader(self, election: str) -> Leadership | None:
        """Read linearizably who leads."""
        data_and_stat = await self.get(_path(election), BARRIER)
        return None if data_and_stat is None else Leadership(decode(data_and_stat[0]), data_and_stat[1].czxid)

    def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield who leads now, and every change that a later look shows."""
        return changes_of_leader(partial(self.leader, election), POLL_S)


def _path(election: str) -> str:
    return path_of(election, "election-")
