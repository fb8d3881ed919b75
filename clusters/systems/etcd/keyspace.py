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
        """Commit `parts` and read the ranges in `old`, in one Txn. Return both with their entries filled in."""
        compares = [kv.unchanged(_name(part.key), part.revision) for part in parts if isinstance(part, Compare)]
        operations = [await self._wire(part) for part in parts if not isinstance(part, Compare)]
        operations += [kv.get_range(_name(part.first), _name(part.end), revision=part.revision) for part in old]

        has_writes = any(isinstance(part, Put | Delete) for part in parts)
        send = self.effect if has_writes else self.look
        reply = kv.txn_reply(await send(kv.TXN, kv.txn_request(compares, operations)))
        if not reply.succeeded:
            raise Definite("the transaction's comparison failed: a key has another revision than expected")

        # The reply has one list of keys for each Range or Delete in `parts`, and then one for each range in `old`.
        range_results = map(_entries, reply.seen)
        answers = [
            replace(part, entries=next(range_results)) if isinstance(part, Range | Delete) else part for part in parts
        ]
        return Committed(reply.revision, answers), [replace(part, entries=next(range_results)) for part in old]

    async def scan(self, spans: Sequence[tuple[str, str, int]]) -> list[list[Entry]]:
        """Return the first keys of ranges at one revision. Each span has the first key, the end, and the limit.

        A value that is not JSON comes as text.
        """
        request = kv.txn_request([], [kv.get_range(_name(first), _name(end), limit) for first, end, limit in spans])
        reply = kv.txn_reply(await self.look(kv.TXN, request))
        return [[_lenient(entry) for entry in keys] for keys in reply.seen]

    async def _wire(self, part: Put | Range | Delete) -> bytes:
        """Encode a part as an operation of a Txn. A put with a TTL first gets a lease."""
        if isinstance(part, Put):
            lease = 0 if part.ttl_s is None else (await self.lease(part.ttl_s))[0]
            return kv.put(_name(part.key), msgspec.json.encode(part.value), lease)
        encode = kv.get_range if isinstance(part, Range) else kv.delete_range
        return encode(_name(part.first), _name(part.end))


def _name(key: str) -> bytes:
    return f"{PREFIX}{key}".encode()


def _lenient(stored: kv.StoredKey) -> Entry:
    """Convert a stored key to an Entry. A value that is not JSON is kept as text."""
    try:
        value = msgspec.json.decode(stored.value)
    except (ValueError, RecursionError):
        value = stored.value.decode(errors="replace")
    return Entry(stored.key.decode(errors="replace").removeprefix(PREFIX), value, stored.mod_revision)


def _entries(stored_keys: Sequence[kv.StoredKey]) -> list[Entry]:
    return [
        Entry(entry.key.decode().removeprefix(PREFIX), msgspec.json.decode(entry.value), entry.mod_revision)
        for entry in stored_keys
    ]
