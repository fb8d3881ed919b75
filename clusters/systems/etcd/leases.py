"""Facet "leases" on etcd: leases, and the keys that are attached to them."""

from __future__ import annotations

import math
from typing import Any

import grpc.aio
import msgspec

from kingslayer.api.facets import Lease
from kingslayer.clusters.systems.etcd.connection import Connection, outcome
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.clusters.systems.etcd.wire import leases as wire


class LeasedConnection(Connection):
    """A client that gets and renews leases: the base of the leases, locks and elections.

    etcd's leases live for whole seconds, and for at least 1.5 election timeouts.
    """

    async def lease(self, ttl_s: float) -> tuple[int, int]:
        """Return the id of a new lease and its TTL in seconds.

        Raises:
            Definite: the request failed. If it still created a lease, nothing will ever be attached to that lease.
        """
        # `look` makes every error definite: a lease whose id was lost is never used.
        return wire.lease_reply(await self.look(wire.GRANT, wire.grant_request(math.ceil(ttl_s))))

    async def prolong(self, lease: int) -> bool:
        """Renew a lease; False: it has ended."""
        reply = await self.exchange(wire.KEEP_ALIVE, wire.lease_request(lease))
        ttl_s = wire.lease_reply(reply)[1]
        return ttl_s > 0


class EtcdLeases(LeasedConnection):
    """Leases through one node. Every node passes renewals on to the leader."""

    async def grant(self, ttl_s: float) -> Lease:
        """Return a new lease. If the reply is lost there may be one, so such an error is indefinite."""
        return Lease(*wire.lease_reply(await self.effect(wire.GRANT, wire.grant_request(math.ceil(ttl_s)))))

    async def keep_alive(self, lease: Any) -> bool:
        """Renew a lease."""
        return await self.prolong(lease)

    async def revoke(self, lease: Any) -> bool:
        """End a lease and remove its keys."""
        try:
            await self.method(wire.REVOKE)(wire.lease_request(lease))
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.NOT_FOUND:
                return False
            raise outcome(error) from None
        return True

    async def attach(self, key: str, value: Any, lease: Any) -> None:
        """Set a key that is removed with the lease."""
        await self.effect(kv.PUT, kv.put_request(key.encode(), msgspec.json.encode(value), lease))

    async def read(self, key: str) -> Any:
        """Return the value of a key."""
        found = kv.first(await self.look(kv.RANGE, kv.range_request(key.encode())))
        return None if found is None else msgspec.json.decode(found.value)
