"""Canaries: values or locks that are stored before a fault and left alone, to detect whether the fault loses them.

All callbacks have the signature that `Canary` describes, so some ignore the TTL.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import Definite, NotLeader
from kingslayer.api.facets import Election, Leases, Lock, Register, Transactions
from kingslayer.api.features import Features


class Canary(NamedTuple):
    """How to store a test value or lock before a fault, and how to check afterwards that it has survived.

    `store` and `is_there` take an open client, a key and a TTL.

    Attributes:
        what: its name in messages.
        store: stores the value or takes the lock, and returns the TTL that the server granted.
        is_there: returns whether the value still exists, or the lock is still held.
        ttl_s: a time to live that the server is known to accept; 0 if the state never expires.
        is_taken: the check acquires the canary if it is gone, so only the first check is conclusive.
        blocks: `is_there` may wait for as long as the canary is held.
    """

    facet: str
    what: str
    store: Callable[[Any, str, float], Awaitable[float]]
    is_there: Callable[[Any, str, float], Awaitable[bool]]
    ttl_s: float = 0.0
    is_taken: bool = False
    blocks: bool = False


async def _write(facet: Register, key: str, ttl_s: float) -> float:
    """Store a value. It never expires, so its time to live is 0."""
    await facet.write(key, 1)
    return 0.0


async def _read(facet: Register | Leases, key: str, ttl_s: float) -> bool:
    return await facet.read(key) is not None


async def _acquire(facet: Lock, key: str, ttl_s: float) -> float:
    """Take a lock without waiting, and return the time to live that was granted."""
    return (await facet.try_acquire(key, ttl_s)).ttl_s or ttl_s


async def _is_locked(facet: Lock, key: str, ttl_s: float) -> bool:
    """Return whether a lock is still held, which shows in the refusal of another request for it."""
    try:
        await facet.try_acquire(key, ttl_s)
    except NotLeader:  # a follower's refusal says nothing about the canary
        raise
    except Definite:
        return True
    return False


def _awaited(facet: str, what: str, take: Callable[[Any, str, float], Awaitable[float]]) -> Canary:
    """Return a check that a lock or leadership survives faults, for a service with only a blocking acquire.

    It has survived if a second attempt to acquire it is refused, or waits far longer than usual.
    """

    async def is_there(client: Any, key: str, ttl_s: float) -> bool:
        try:
            await take(client, key, ttl_s)
        except NotLeader:  # a follower's refusal says nothing about the canary
            raise
        except Definite:
            return True
        return False

    return Canary(facet, what, take, is_there, is_taken=True, blocks=True)


async def _await_lock(facet: Lock, key: str, ttl_s: float) -> float:
    """Take a lock with a blocking request, and return the time to live that was granted."""
    return (await facet.acquire(key, ttl_s)).ttl_s or ttl_s


async def _campaign_anew(facet: Election, key: str, ttl_s: float) -> float:
    """Campaign under a unique candidate name, so that the service cannot simply re-elect the current leader."""
    await facet.campaign(key, f"{key}-{int(asyncio.get_running_loop().time() * 1e6)}", ttl_s)
    return ttl_s


def fitted(canary: Canary, features: Features) -> Canary:
    """Adapt a canary to a service that dictates the TTL (`features.ttl_s`), or whose grants never expire.

    A run normally asks for a long TTL, so that the canary outlasts the fault. That is of no use on such a service. So
    the adapted canary asks for the workload's usual TTL, and reports the one that really applies: 0 for no expiry.
    """
    if features.expires and not features.ttl_s:
        return canary

    async def store(facet: Any, key: str, ttl_s: float) -> float:
        await canary.store(facet, key, canary.ttl_s)
        return features.ttl_s or 0.0

    return canary._replace(store=store)


def of_bare_leases() -> Canary:
    """Return a check that a lease survives faults, for services that cannot attach keys. It renews the lease."""
    ids: dict[str, Any] = {}

    async def store(facet: Leases, key: str, ttl_s: float) -> float:
        lease = await facet.grant(ttl_s)
        ids[key] = lease.id
        return lease.ttl_s

    return Canary("leases", "lease", store, lambda facet, key, _: facet.keep_alive(ids[key]))


async def _campaign(facet: Election, key: str, ttl_s: float) -> float:
    """Win an election, with its name as the candidate's id, and return the time to live."""
    await facet.campaign(key, key, ttl_s)
    return ttl_s


async def _has_leader(facet: Election, key: str, ttl_s: float) -> bool:
    return await facet.leader(key) is not None


async def _attach(facet: Leases, key: str, ttl_s: float) -> float:
    """Store a key under a new lease, and return the time to live that was granted."""
    lease = await facet.grant(ttl_s)
    await facet.attach(key, 1, lease.id)
    return lease.ttl_s


def of_transactions(write: str) -> Canary:
    """Return a check that a key written by a transaction survives faults. `write` is "w" or "append"."""

    async def store(facet: Transactions, key: str, ttl_s: float) -> float:
        await facet.transact([[write, key, 1]])
        return 0.0

    async def is_there(facet: Transactions, key: str, ttl_s: float) -> bool:
        ((_, _, value),) = await facet.transact([["r", key, None]])
        # A lost key reads as None, or as an empty list.
        return bool(value)

    return Canary("transactions", "key", store, is_there)


VALUE: Final = Canary("register", "key", _write, _read)
LOCK: Final = Canary("lock", "lock", _acquire, _is_locked, is_taken=True)
LEADERSHIP: Final = Canary("election", "leadership", _campaign, _has_leader)
LEASED_KEY: Final = Canary("leases", "leased key", _attach, _read)
AWAITED_LOCK: Final = _awaited("lock", "lock", _await_lock)
UNOBSERVED_LEADERSHIP: Final = _awaited("election", "leadership", _campaign_anew)
