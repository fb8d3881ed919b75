"""Facet "lock" on etcd, in two varieties: etcd's own lock service, and a recipe of a lease and a transaction.

In both, a lock is a key that is attached to a lease and removed with it. The fencing token is the revision at which the
key was created. A lease may live longer than was asked for; the grant tells its TTL.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from typing import Final

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.etcd.leases import LeasedConnection
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.clusters.systems.etcd.wire import lock as wire
from kingslayer.clusters.systems.shared.locks import LockTaken

POLL_S: Final = 0.05
"""How often a waiting acquire of the recipe tries again."""


class EtcdLock(LeasedConnection):
    """The base of both varieties."""

    @abstractmethod
    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Wait until the lock is granted."""

    @abstractmethod
    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Take the lock if it is free."""

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Renew the lease.

        Raises:
            Definite: `ttl_s` is longer than the lease's TTL, which etcd cannot change.
            Indefinite: the lease may have been renewed.
        """
        if grant.ttl_s is not None and ttl_s > grant.ttl_s:
            raise Definite(f"etcd can renew this lease for its original TTL of {grant.ttl_s:g} s, but no longer")
        return await self.prolong(grant.id["lease"])

    async def is_held(self, grant: Grant) -> bool:
        """Read linearizably whether the key is still the one that was created."""
        found = kv.first(await self.look(kv.RANGE, kv.range_request(_key(grant))))
        return found is not None and found.create_revision == grant.token


class EtcdLockService(EtcdLock):
    """The variety "native": etcd's lock service, where clients wait in a queue."""

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Wait in the queue, then read the token as it was at the revision of the grant.

        The key may be gone by then. Old versions of etcd check only that nobody is ahead in the queue; they do not
        check that the key of a client that waited for longer than its TTL still exists.
        """
        lease, ttl = await self.lease(ttl_s)
        holder_key, revision = wire.lock_reply(await self.effect(wire.LOCK, wire.lock_request(_name(key), lease)))
        try:
            granted = kv.first(await self.look(kv.RANGE, kv.range_request(holder_key, revision=revision)))
        except Definite as reason:
            raise Indefinite(f"the lock was granted, but its fencing token could not be read: {reason.error}") from None
        identity = {"lease": lease, "key": holder_key.decode()}
        token = None if granted is None else granted.create_revision
        return Grant(key, identity, token, ttl_s=ttl, ended=granted is None)

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Take the lock if the queue is empty. The call waits if another client joins the queue after the check."""
        queue_prefix = _name(key) + b"/"
        holder = kv.first(await self.look(kv.RANGE, kv.first_request(queue_prefix)))
        if holder is not None:
            raise LockTaken("another client holds the lock", observed={"token": holder.create_revision})
        return await self.acquire(key, ttl_s)

    async def release(self, grant: Grant) -> bool:
        """Unlock. The service does not tell whether the lock was still held."""
        await self.effect(wire.UNLOCK, wire.unlock_request(_key(grant)))
        return True


class EtcdLockRecipe(EtcdLock):
    """The variety "recipe": a transaction creates the lock's key if it does not exist."""

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Try until the key is created, with one lease. A client that waits for longer than its TTL is refused."""
        lease, ttl = await self.lease(ttl_s)
        while True:
            try:
                return await self._take(key, lease, ttl)
            except LockTaken:
                await asyncio.sleep(POLL_S)

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Create the key if it does not exist."""
        return await self._take(key, *await self.lease(ttl_s))

    async def release(self, grant: Grant) -> bool:
        """Delete the key if it is still the one that was created."""
        assert grant.token is not None
        key = _key(grant)
        request = kv.txn_request([kv.created_at(key, grant.token)], [kv.delete(key)])
        return kv.txn_reply(await self.effect(kv.TXN, request)).succeeded

    async def _take(self, key: str, lease: int, ttl: int) -> Grant:
        """Create the lock's key if it is absent. Otherwise raise LockTaken with the holder's token."""
        name = _name(key)
        request = kv.txn_request([kv.absent(name)], [kv.put(name, b"", lease)], [kv.get(name)])
        reply = kv.txn_reply(await self.effect(kv.TXN, request))
        if not reply.succeeded:
            ((holder,),) = reply.seen  # the transaction's one read has found one key
            raise LockTaken("another client holds the lock", observed={"token": holder.create_revision})
        return Grant(key, {"lease": lease, "key": name.decode()}, reply.revision, ttl_s=ttl)


def _name(key: str) -> bytes:
    return f"lock {key}".encode()


def _key(grant: Grant) -> bytes:
    """Return the etcd key that exists for as long as the grant is held."""
    name: str = grant.id["key"]
    return name.encode()
