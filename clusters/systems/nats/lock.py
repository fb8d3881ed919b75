"""Facet "lock" on NATS: a message with a time to live, in a bucket (since 2.11).

The message is stored only if the key has no message, or one that says that the lock was released. Its revision is the
fencing token; revisions grow with every message of the bucket. To extend a lock, the client replaces the message. The
stream's leader answers alone whether a grant is still valid.

NATS cuts a time to live off to whole seconds. So the client rounds it up, and the grant tells the result.
"""

from __future__ import annotations

import math
import secrets
from typing import Final

from kingslayer.api.errors import Definite, OpError
from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.nats.connection import EXPECTED, Connection, Refused, subject_of
from kingslayer.clusters.systems.nats.outcomes import WRONG_LAST_SEQUENCES
from kingslayer.clusters.systems.shared.locks import LockTaken, PolledLock

TTL: Final = "Nats-TTL"
_RELEASED: Final = b""


class NatsLock(Connection, PolledLock):
    """Locks through one server. The id of a grant is random."""

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Store a message if the lock is free."""
        holder_id, revision = await self._read(key)
        if holder_id:  # a released lock has an empty message
            raise LockTaken("another client holds the lock")
        grant_id = secrets.token_hex(8)
        try:
            token = await self._store(key, grant_id.encode(), revision, ttl_s)
        except Refused as refused:
            if refused.code in WRONG_LAST_SEQUENCES:
                raise LockTaken("another client took the lock first") from None
            raise
        return Grant(key, grant_id, token, math.ceil(ttl_s))

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Replace the grant's message by a new one."""
        return await self._replace(grant, grant.id.encode(), ttl_s)

    async def release(self, grant: Grant) -> bool:
        """Replace the grant's message by one that says that the lock was released."""
        marker_ttl_s = 1
        return await self._replace(grant, _RELEASED, marker_ttl_s)

    async def is_held(self, grant: Grant) -> bool:
        """Ask whether the key's last message is the grant's."""
        holder_id, _ = await self._read(grant.key)
        return holder_id is not None and bool(holder_id.decode() == grant.id)

    async def _replace(self, grant: Grant, data: bytes, ttl_s: float) -> bool:
        """Replace the grant's message; False: it is not the last one any more."""
        holder_id, revision = await self._read(grant.key)
        if holder_id is None or holder_id.decode() != grant.id:
            return False
        try:
            await self._store(grant.key, data, revision, ttl_s)
        except Refused as refused:
            if refused.code not in WRONG_LAST_SEQUENCES:
                raise
            return False
        return True

    async def _store(self, key: str, data: bytes, revision: int, ttl_s: float) -> int:
        """Store a message with a TTL if the key is still at `revision`, and return the new revision."""
        headers = {EXPECTED: str(revision), TTL: f"{math.ceil(ttl_s)}s"}
        return await self.publish(subject_of("lock", key), data, headers)

    async def _read(self, key: str) -> tuple[bytes | None, int]:
        """Return a key's last message and its revision; any error is definite, because a read has no effect."""
        try:
            return await self.last_message(subject_of("lock", key))
        except OpError as error:
            raise Definite(f"the read failed: {error.error}") from None
