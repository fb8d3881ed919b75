"""Facet "lock" of Redlock: a key on most of several independent Redis servers. There is no fencing token.

The algorithm is safe only if the servers keep what they granted and their clocks run at the same speed. Here the
servers forget everything when they restart, which the algorithm's own text warns of. A lock that three of five servers
granted is granted a second time when one of the three has restarted.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Sequence
from typing import Any, Final

from kingslayer.api.errors import Definite, Indefinite, OpError
from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.redis.connection import Connection
from kingslayer.clusters.systems.redis.lock import EXTEND, RELEASE, milliseconds, name_of
from kingslayer.clusters.systems.shared.locks import LockTaken, PolledLock

SERVER_TIMEOUT_S: Final = 0.1
DRIFT_RATIO: Final = 0.01
DRIFT_MIN_S: Final = 0.002

_UNKNOWN: Final = object()
"""Stands for the reply of a server that did not answer."""


class RedlockLock(PolledLock):
    """Locks on all servers at once.

    Args:
        addresses: "ip:port" of each server, with commas between.
    """

    def __init__(self, addresses: str) -> None:
        servers = [address.rpartition(":") for address in addresses.split(",")]
        self._connections = [Connection(host, int(port)) for host, _, port in servers]
        self._majority = len(servers) // 2 + 1

    async def open(self) -> None:
        """Connect to the servers.

        Raises:
            OSError: no connection to a majority of them in time.
        """
        opened = await asyncio.gather(*(connection.open() for connection in self._connections), return_exceptions=True)
        failed = [error for error in opened if error is not None]
        if len(opened) - len(failed) < self._majority:
            raise ConnectionError(f"no connection to a majority of the Redis servers: {failed[0]}")

    async def close(self) -> None:
        """Disconnect. The keys live on until their time is over."""
        await asyncio.gather(*(connection.close() for connection in self._connections))

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Set the key on every server. It is granted if a majority has set it and some of its time is left.

        Otherwise the key is deleted again.

        Raises:
            LockTaken: another client holds it.
            Indefinite: the servers that did not answer could make a majority, and may keep the key.
        """
        grant_id = secrets.token_hex(8)
        started = time.monotonic()
        replies = await self._ask("SET", name_of(key), grant_id, "NX", "PX", milliseconds(ttl_s))
        granted = sum(reply == b"OK" for reply in replies)
        # Redlock subtracts an allowance for clock drift, and the time that the requests took.
        validity_s = ttl_s * (1 - DRIFT_RATIO) - DRIFT_MIN_S - (time.monotonic() - started)
        if granted >= self._majority and validity_s > 0:
            return Grant(key, grant_id)

        await self._ask("EVAL", RELEASE, 1, name_of(key), grant_id)
        unanswered = replies.count(_UNKNOWN)
        if unanswered and granted + unanswered >= self._majority:
            raise Indefinite(f"{granted} of {len(replies)} servers granted the lock, and {unanswered} did not answer")
        raise LockTaken(
            f"the lock was not acquired in time from a majority: {granted} of {len(replies)} servers granted it"
        )

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Give the key a new time to live where it still has the grant's value."""
        started = time.monotonic()
        replies = await self._ask("EVAL", EXTEND, 1, name_of(grant.key), grant.id, milliseconds(ttl_s))
        if time.monotonic() - started >= ttl_s * (1 - DRIFT_RATIO) - DRIFT_MIN_S:
            raise Indefinite("extending the lock took so long that its new TTL may already have expired")
        return self._decide(replies)

    async def release(self, grant: Grant) -> bool:
        """Delete the key where it still has the grant's value."""
        return self._decide(await self._ask("EVAL", RELEASE, 1, name_of(grant.key), grant.id))

    async def is_held(self, grant: Grant) -> bool:
        """Ask whether the key still has the grant's value on a majority of the servers."""
        replies = await self._ask("GET", name_of(grant.key))
        try:
            return self._decide([reply if reply is _UNKNOWN else reply == grant.id.encode() for reply in replies])
        except Indefinite as error:
            raise Definite(error.error) from None

    def _decide(self, replies: Sequence[Any]) -> bool:
        """Return the answer of a majority.

        Raises:
            Indefinite: the servers that did not answer could decide it.
        """
        known = [bool(reply) for reply in replies if reply is not _UNKNOWN]
        if sum(known) >= self._majority:
            return True
        possible_confirmations = len(replies) - known.count(False)
        if possible_confirmations < self._majority:
            return False
        raise Indefinite(
            f"no majority either way: {sum(known)} of {len(replies)} servers confirmed the request, "
            f"and {len(replies) - len(known)} did not answer"
        )

    async def _ask(self, *words: str | bytes | int) -> list[Any]:
        """Send a command to every server, once; return each reply, or _UNKNOWN where there was none."""
        return await asyncio.gather(*(self._ask_one(connection, words) for connection in self._connections))

    async def _ask_one(self, connection: Connection, words: Sequence[str | bytes | int]) -> Any:
        try:
            async with asyncio.timeout(SERVER_TIMEOUT_S):
                return await connection.command(*words)
        except (OpError, TimeoutError):
            return _UNKNOWN
