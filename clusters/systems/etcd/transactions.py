"""Facet "transactions" on etcd: a read of all keys, and a write that compares the revision of each of them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.etcd.connection import Connection
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.clusters.systems.shared.transactions import replay


class EtcdTransactions(Connection):
    """Transactions through one node."""

    async def transact(self, parts: Sequence[Any]) -> Sequence[Any]:
        """Read the keys, then write only if none has changed. A read-only transaction takes effect at the read."""
        names = {key: f"transactions/{key}".encode() for _, key, _ in parts}
        reads = kv.txn_request([], [kv.get(name) for name in names.values()])
        matches_by_key = dict(zip(names, kv.txn_reply(await self.look(kv.TXN, reads)).seen, strict=True))
        values = {
            key: msgspec.json.decode(matches[0].value) if matches else None for key, matches in matches_by_key.items()
        }
        answers, changes = replay(parts, values)

        if changes:
            # etcd compares a missing key as if it had the revision 0.
            unchanged = [
                kv.unchanged(names[key], matches[0].mod_revision if matches else 0)
                for key, matches in matches_by_key.items()
            ]
            puts = [kv.put(names[key], msgspec.json.encode(value)) for key, value in changes.items()]
            if not kv.txn_reply(await self.effect(kv.TXN, kv.txn_request(unchanged, puts))).succeeded:
                raise Definite("another transaction changed a key after this transaction had read it")
        return answers
