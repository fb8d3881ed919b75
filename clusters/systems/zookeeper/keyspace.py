"""Facet "keyspace" on ZooKeeper: a read of all nodes, and a `multi` that does something only if none has changed.

Each transaction that changes something also sets the node CLOCK. The id of that `multi` is the revision.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote, unquote

from kazoo.protocol.serialization import CheckVersion, Create, Delete, GetChildren, GetData, SetData, Transaction
from kazoo.protocol.states import ZnodeStat
from kazoo.security import OPEN_ACL_UNSAFE

from kingslayer.api.errors import Definite, OpError
from kingslayer.api.facets import Committed, Entry, Part
from kingslayer.clusters.systems.shared.keyspace import replay
from kingslayer.clusters.systems.zookeeper.connection import decode, encode
from kingslayer.clusters.systems.zookeeper.outcomes import NO_NODE, NODE_EXISTS
from kingslayer.clusters.systems.zookeeper.protocol import Refused, ZooKeeperSession
from kingslayer.clusters.systems.zookeeper.sessions import EPHEMERAL, Sessions

PREFIX: Final = "keyspace-"
CLOCK: Final = "/clock"


class ZooKeeperKeyspace(Sessions):
    """Ordered keys through one server. If the reads were stale, the `multi` fails as a whole."""

    async def commit(self, parts: Sequence[Part]) -> Committed:
        """Commit all parts atomically in a `multi`. It is sent even if nothing changes, to validate the reads."""
        session = await self.connected()
        try:
            clock, entries = await _read(session)
        except OpError as error:
            raise Definite(f"the keys could not be read: {error.error}") from None

        answers, changes = replay(parts, entries, clock.mzxid)
        requests: list[Any] = [SetData(CLOCK, b"", clock.version) if changes else CheckVersion(CLOCK, clock.version)]
        existing_keys = {entry.key for entry in entries}
        for key, put in changes.items():
            # A znode cannot change between persistent and ephemeral, so a put creates it anew.
            requests += [Delete(_path(key), -1)] if key in existing_keys else []
            if put is not None:
                if put.ttl_s is not None:
                    _, session = await self.begin(put.ttl_s)  # nobody renews this session, so the key expires
                flags = 0 if put.ttl_s is None else EPHEMERAL
                requests.append(Create(_path(key), encode(put.value), OPEN_ACL_UNSAFE, flags))

        results, revision = await session.stamped(Transaction(requests))
        if any(isinstance(result, Exception) for result in results):
            raise Definite("another transaction changed a key after this transaction had read it")
        # The revision of the puts is known only now, so a transaction with changes computes its answers again.
        return Committed(revision, replay(parts, entries, revision)[0]) if changes else Committed(clock.mzxid, answers)


def _path(key: str) -> str:
    return f"/{PREFIX}{quote(key, safe='')}"


async def _read(session: ZooKeeperSession) -> tuple[ZnodeStat, list[Entry]]:
    """Return the stat of the znode CLOCK, and all keys. CLOCK is read first, and is created if it is missing."""
    try:
        _, clock = await session.call(GetData(CLOCK, None))
    except Refused as refused:
        if refused.code != NO_NODE:
            raise
        try:
            await session.call(Create(CLOCK, b"", OPEN_ACL_UNSAFE, 0))
        except Refused as exists:
            if exists.code != NODE_EXISTS:
                raise
        _, clock = await session.call(GetData(CLOCK, None))

    names = [name for name in await session.call(GetChildren("/", None)) if name.startswith(PREFIX)]
    replies = await asyncio.gather(*(session.send(GetData(f"/{name}", None)) for name in names), return_exceptions=True)
    entries = []
    for name, reply in zip(names, replies, strict=True):
        if isinstance(reply, Refused) and reply.code == NO_NODE:
            continue  # it is gone already
        if isinstance(reply, BaseException):
            raise reply
        entries.append(Entry(unquote(name.removeprefix(PREFIX)), decode(reply[0]), reply[1].mzxid))
    return clock, entries
