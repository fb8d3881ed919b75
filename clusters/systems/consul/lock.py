"""Facet "lock" on Consul: a key that a session holds. The fencing token is the key's LockIndex."""

from __future__ import annotations

from typing import Final

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.consul.connection import path_of
from kingslayer.clusters.systems.consul.sessions import TTL_MIN_S, Sessions
from kingslayer.clusters.systems.shared.locks import LockTaken, PolledLock

_SPACE: Final = "lock"


class ConsulLock(Sessions, PolledLock):
    """Locks through one server. The id of a grant is its session, with the session's time to live."""

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Begin a session and lock the key with it."""
        ttl_s = max(ttl_s, TTL_MIN_S)
        session = await self.begin(ttl_s)
        try:
            entry = await self.take(_SPACE, key, b"", session)
        except LockTaken:
            await self.end(session)
            raise
        return Grant(key, {"session": session, "ttl_s": ttl_s}, entry.lock_index, ttl_s)

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Renew the session."""
        if ttl_s != grant.id["ttl_s"]:
            raise Definite("Consul cannot change the time to live of a session")
        return await self.prolong(grant.id["session"])

    async def release(self, grant: Grant) -> bool:
        """Unlock the key and end the session."""
        return await self.give_back(_SPACE, grant.key, grant.id["session"])

    async def is_held(self, grant: Grant) -> bool:
        """Read consistently whether the session still holds the key."""
        entry = await self.get_entry(path_of(_SPACE, grant.key))
        return entry is not None and entry.session == grant.id["session"] and entry.lock_index == grant.token
