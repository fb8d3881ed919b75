"""Facet "keyspace" on etcd: one `Txn` for each transaction."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import Definite
from kingslayer.api.facet_values import OldRange
from kingslayer.api.facets import Committed, Compare, Delete, Entry, Part, Put, Range
from kingslayer.clusters.systems.etcd.leases import LeasedConnection
from kingslayer.clusters.systems.etcd.wire import kv

PREFIX: Final = "keyspace/"


class EtcdKeyspace(LeasedConnection):
    """Ordered keys through one node."""

    async def commit(self, parts: Sequence[Part]) -> Committed:
        """Do all parts in one request. Each key with a time to live is first granted its own lease."""
        return (await self._transact(parts, ()))[0]

    async def _transact(self, parts: Sequence[Part], old: Sequence[OldRange]) -> tuple[Committed, Sequence[OldRange]]:
        compares = [kv.unchanged(_name(part.key), part.revision) for part in parts if isinstance(part, Compare)]
        then = [await self._wire(part) for part in parts if not isinstance(part, Compare)]
        then += [kv.get_range(_name(part.first), _name(part.end), revision=part.revision) for part in old]
        send = self.effect if any(isinstance(part, Put | Delete) for part in parts) else self.look
        reply = kv.txn_reply(await send(kv.TXN, kv.txn_request(compares, then)))
        if not reply.succeeded:
            raise Definite("the transaction's comparison failed: a key has another revision than expected")
        seen = map(_entries, reply.seen)
        answers = [replace(part, entries=next(seen)) if isinstance(part, Range | Delete) else part for part in parts]
        return Committed(reply.revision, answers), [replace(part, entries=next(seen)) for part in old]

    async def scan(self, spans: Sequence[tuple[str, str, int]]) -> list[list[Entry]]:
        """Return the first keys of ranges at one revision. Each span has the first key, the end, and the limit.

        A value that is not JSON comes as text.
        """
        request = kv.txn_request([], [kv.get_range(_name(first), _name(end), limit) for first, end, limit in spans])
        return [[_lenient(entry) for entry in found] for found in kv.txn_reply(await self.look(kv.TXN, request)).seen]

    async def _wire(self, part: Put | Range | Delete) -> bytes:
        if isinstance(part, Put):
            lease = 0 if part.ttl_s is None else (await self.lease(part.ttl_s))[0]
            return kv.put(_name(part.key), msgspec.json.encode(part.value), lease)
        return (kv.get_range if isinstance(part, Range) else kv.delete_range)(_name(part.first), _name(part.end))


def _name(key: str) -> bytes:
    return f"{PREFIX}{key}".encode()


def _lenient(found: kv.StoredKey) -> Entry:
    try:
        value = msgspec.json.decode(found.value)
    except (ValueError, RecursionError):
        value = found.value.decode(errors="replace")
    return Entry(found.key.decode(errors="replace").removeprefix(PREFIX), value, found.mod_revision)


def _entries(found: Sequence[kv.StoredKey]) -> list[Entry]:
    return [
        Entry(entry.key.decode().removeprefix(PREFIX), msgspec.json.decode(entry.value), entry.mod_revision)
        for entry in found
    ]
