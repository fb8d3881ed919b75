"""Facet "election" on etcd, in two varieties: etcd's own election service, and a recipe of a lease and a transaction.

In both, the leader is a key that is attached to a lease and removed with it. The term is the revision at which the key
was created.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import AsyncIterator
from functools import partial
from typing import Final, NamedTuple

import grpc.aio

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import ElectionEvent, Leadership
from kingslayer.clusters.systems.etcd.connection import describe, outcome
from kingslayer.clusters.systems.etcd.leases import LeasedConnection
from kingslayer.clusters.systems.etcd.wire import election as wire
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.clusters.systems.shared.elections import Won, changes_of_leader

POLL_S: Final = 0.05
"""How often a campaign or a watch of the recipe looks again."""

_NO_LEADER: Final = "election: no leader"


class _Hold(NamedTuple):
    """What a client needs to renew a leadership and to resign it."""

    lease: int
    key: bytes


class EtcdElection(LeasedConnection):
    """The base of both varieties."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self._won: Won[_Hold] = Won()

    @abstractmethod
    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Get a lease, and wait with it until `candidate` leads."""

    @abstractmethod
    async def resign(self, election: str, leadership: Leadership) -> bool:
        """Step down."""

    @abstractmethod
    async def leader(self, election: str) -> Leadership | None:
        """Return who leads."""

    @abstractmethod
    def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield who leads now, and every change from then on."""

    async def renew(self, election: str, leadership: Leadership) -> bool:
        """Renew the lease."""
        return await self.prolong(self._won[election, leadership.term].lease)


class EtcdElectionService(EtcdElection):
    """The variety "native": etcd's election service. Candidates wait in a queue of keys, and the first one leads."""

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Wait in the queue.

        The service does this in several steps. So an error is definite only if there was no connection.
        """
        lease, _ = await self.lease(ttl_s)
        request = wire.campaign_request(_name(election), lease, candidate.encode())
        try:
            key = wire.campaign_reply(await self.method(wire.CAMPAIGN)(request))
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                raise outcome(error) from None
            raise Indefinite(describe(error)) from None
        self._won[election, key.revision] = _Hold(lease, key.message)
        return Leadership(candidate, key.revision)

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """Leave the queue. The service does not tell whether the key still existed."""
        await self.effect(wire.RESIGN, wire.resign_request(self._won[election, leadership.term].key))
        return True

    async def leader(self, election: str) -> Leadership | None:
        """Ask the service, which reads linearizably."""
        try:
            return _leadership(await self.method(wire.LEADER)(wire.leader_request(_name(election))))
        except grpc.aio.AioRpcError as error:
            if error.details() == _NO_LEADER:
                return None
            raise Definite(describe(error)) from None

    async def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield the leaders that the service reports.

        It reports no resignations, and no leader that was gone before the service looked.
        """
        metadata = await self.metadata()
        call = self.channel.unary_stream(wire.OBSERVE)(wire.leader_request(_name(election)), metadata=metadata)
        previous: Leadership | None = None
        try:
            async for reply in call:
                current = _leadership(reply)
                yield ElectionEvent("elected" if previous is None else "changed", current)
                previous = current
        except grpc.aio.AioRpcError as error:
            self.forget_stale_token(error.details())
            raise Definite(describe(error)) from None
        finally:
            call.cancel()


class EtcdElectionRecipe(EtcdElection):
    """The variety "recipe": a transaction creates the leader's key if there is none."""

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Try until the key is created, with one lease. A client that waits for longer than its TTL is refused."""
        lease, _ = await self.lease(ttl_s)
        key = _name(election)
        request = kv.txn_request([kv.absent(key)], [kv.put(key, candidate.encode(), lease)])
        while not (reply := kv.txn_reply(await self.effect(kv.TXN, request))).succeeded:
            await asyncio.sleep(POLL_S)
        self._won[election, reply.revision] = _Hold(lease, key)
        return Leadership(candidate, reply.revision)

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """Delete the key if it is still the one that was created."""
        key = self._won[election, leadership.term].key
        request = kv.txn_request([kv.created_at(key, leadership.term)], [kv.delete(key)])
        return kv.txn_reply(await self.effect(kv.TXN, request)).succeeded

    async def leader(self, election: str) -> Leadership | None:
        """Read the key linearizably."""
        return _leadership(await self.look(kv.RANGE, kv.range_request(_name(election))))

    def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield who leads now, and every change that a later look shows."""
        return changes_of_leader(partial(self.leader, election), POLL_S)


def _leadership(reply: bytes) -> Leadership | None:
    stored = kv.first(reply)
    return None if stored is None else Leadership(stored.value.decode(), stored.create_revision)


def _name(election: str) -> bytes:
    return f"election {election}".encode()
