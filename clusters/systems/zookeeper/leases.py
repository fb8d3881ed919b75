"""Facet "leases" on ZooKeeper: a lease is a session, and its keys are the session's ephemeral nodes."""

from __future__ import annotations

from typing import Any

from kazoo.protocol.serialization import Create, Delete, Transaction
from kazoo.security import OPEN_ACL_UNSAFE

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Lease
from kingslayer.clusters.systems.zookeeper.connection import BARRIER, decode, encode, path_of
from kingslayer.clusters.systems.zookeeper.outcomes import NODE_EXISTS
from kingslayer.clusters.systems.zookeeper.protocol import Refused
from kingslayer.clusters.systems.zookeeper.sessions import EPHEMERAL, Sessions


class ZooKeeperLeases(Sessions):
    """Leases through one server. With the id of a lease, any client can resume its session."""

    async def grant(self, ttl_s: float) -> Lease:
        """Begin a session. If its reply is lost, nothing will ever be attached to it."""
        session, _ = await self.begin(ttl_s)
        return Lease(session, session["ttl_s"])

    async def keep_alive(self, lease: Any) -> bool:
        """Renew the session."""
        return await self.prolong(lease, lease["ttl_s"])

    async def revoke(self, lease: Any) -> bool:
        """End the session."""
        return await self.end(lease)

    async def attach(self, key: str, value: Any, lease: Any) -> None:
        """Create the key's node in the session. A node that exists is replaced, in one transaction."""
        session = await self.session(lease)
        if session is None:
            raise Definite("the lease has ended")
        path = _path(key)
        create = Create(path, encode(value), OPEN_ACL_UNSAFE, EPHEMERAL)
        try:
            await session.call(create)
        except Refused as refused:
            if refused.code != NODE_EXISTS:
                raise
            replies = await session.call(Transaction([Delete(path, -1), create]))
            if replies != [True, path]:
                raise Indefinite(f"the transaction that replaces the key's znode failed: {replies}") from None

    async def read(self, key: str) -> Any:
        """Read the value linearizably."""
        data_and_stat = await self.get(_path(key), BARRIER)
        return None if data_and_stat is None else decode(data_and_stat[0])


def _path(key: str) -> str:
    return path_of(key, "leased-")
