"""Facet "lock" on ZooKeeper: an ephemeral node. The fencing token is the id of the transaction that created it."""

from __future__ import annotations

from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.zookeeper.connection import BARRIER, path_of
from kingslayer.clusters.systems.zookeeper.sessions import Id, Sessions


class ZooKeeperLock(Sessions):
    """Locks through one server. The id of a grant is its session."""

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Wait until the node can be created."""
        return _grant(key, *await self.take(_path(key), b"", ttl_s, wait=True))

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Create the node if it does not exist."""
        return _grant(key, *await self.take(_path(key), b"", ttl_s, wait=False))

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Renew the session."""
        return await self.prolong(grant.id, ttl_s)

    async def release(self, grant: Grant) -> bool:
        """End the session."""
        return await self.end(grant.id)

    async def is_held(self, grant: Grant) -> bool:
        """Read linearizably whether the node is still the one that was created."""
        data_and_stat = await self.get(_path(grant.key), BARRIER)
        return data_and_stat is not None and bool(data_and_stat[1].czxid == grant.token)


def _grant(key: str, session: Id, token: int) -> Grant:
    return Grant(key, session, token, session["ttl_s"])


def _path(key: str) -> str:
    return path_of(key, "lock-")
