"""Facet "lock" on the coordinator: a key with a lease of its own. Waiting clients stand in a queue of the service."""

from __future__ import annotations

from typing import Any, Final

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.coordinator.connection import Connection, NodeClient, RefusedError, path_of

WAIT_S: Final = 1.0
"""How long one request waits. After that the client is refused, and asks again."""


async def take(connection: Connection, name: str, value: Any, ttl_s: float, wait_s: float) -> Any:
    """Set a key with a lease of its own, after waiting up to `wait_s` for the key to be absent.

    Raises:
        RefusedError: the key still exists.
    """
    return await connection.change("POST", path_of(name), value=value, ttl_s=ttl_s, wait_s=wait_s)


async def wait_and_take(connection: Connection, name: str, value: Any, ttl_s: float) -> Any:
    """Repeat `take` until it succeeds. Each try is a request of its own, and a refused one has no effect."""
    while True:
        try:
            return await take(connection, name, value, ttl_s, WAIT_S)
        except RefusedError as reason:
            if "revision" not in reason.answer:  # refused for another reason than that the key exists
                raise


class CoordinatorLock(NodeClient):
    """Locks through one node."""

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Wait until the lock is free, and take it."""
        return _grant(key, await wait_and_take(self._connection, f"lock/{key}", None, ttl_s))

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Take the lock if it is free."""
        try:
            return _grant(key, await take(self._connection, f"lock/{key}", None, ttl_s, 0))
        except RefusedError as reason:
            is_held_by_another = "revision" in reason.answer
            if is_held_by_another:
                raise Definite(reason.error, observed={"token": reason.answer["revision"]}) from None
            raise

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Let the grant live for `ttl_s` from now."""
        return await self._connection.renew(grant.id, ttl_s=ttl_s)

    async def release(self, grant: Grant) -> bool:
        """Give the lock back."""
        return await self._connection.revoke(grant.id)

    async def is_held(self, grant: Grant) -> bool:
        """Ask whether the lease of the grant is valid."""
        return await self._connection.read(f"/leases/{grant.id}") is not None


def _grant(key: str, taken: Any) -> Grant:
    return Grant(key, taken["lease"], token=taken["revision"], ttl_s=taken["ttl_s"])
