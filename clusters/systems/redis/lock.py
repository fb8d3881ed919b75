"""Facet "lock" on Redis: a key with a random value and a time to live. There is no fencing token."""

from __future__ import annotations

import secrets
from typing import Final

from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.redis.connection import MasterConnection
from kingslayer.clusters.systems.shared.locks import LockTaken, PolledLock

RELEASE: Final = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
EXTEND: Final = (
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return 0"
)


def name_of(key: str) -> str:
    """Return the name of a lock's key."""
    return f"lock:{key}"


def milliseconds(seconds: float) -> int:
    """Return a time to live in the unit of Redis."""
    return max(1, round(seconds * 1000))


class RedisLock(MasterConnection, PolledLock):
    """Locks on the master. The id of a grant is the key's random value."""

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Set the key if it does not exist."""
        grant_id = secrets.token_hex(8)
        if await self.command("SET", name_of(key), grant_id, "NX", "PX", milliseconds(ttl_s)) is None:
            raise LockTaken("another client holds the lock")
        return Grant(key, grant_id)

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Give the key a new time to live if it still has the grant's value."""
        return bool(await self.command("EVAL", EXTEND, 1, name_of(grant.key), grant.id, milliseconds(ttl_s)))

    async def release(self, grant: Grant) -> bool:
        """Delete the key if it still has the grant's value."""
        return bool(await self.command("EVAL", RELEASE, 1, name_of(grant.key), grant.id))

    async def is_held(self, grant: Grant) -> bool:
        """Ask the master whether the key still has the grant's value."""
        return bool(await self.look("GET", name_of(grant.key)) == grant.id.encode())
