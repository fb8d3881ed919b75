"""Facet "register" on etcd: one key each, and a transaction for compare-and-set."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.etcd.connection import Connection
from kingslayer.clusters.systems.etcd.wire import kv

# etcd compares values as bytes, so each JSON value must have one encoding.
_encode: Final = msgspec.json.Encoder(order="deterministic").encode


class EtcdRegister(Connection):
    """Registers on one node. None is a key that does not exist, so writing None deletes the key.

    Args:
        address: "ip:port" of the node's client port.
        reads: "linearizable"; or "serializable": the node answers from its own state, which may be stale.
    """

    def __init__(self, address: str, *, reads: str = "linearizable") -> None:
        super().__init__(address)
        self._serializable = reads == "serializable"

    async def read(self, key: Any) -> Any:
        """Return the value."""
        request = kv.range_request(_encode(key), serializable=self._serializable)
        return _value(kv.first(await self.look(kv.RANGE, request)))

    async def write(self, key: Any, value: Any) -> None:
        """Set the value."""
        if value is None:
            await self.effect(kv.DELETE, kv.delete_request(_encode(key)))
        else:
            await self.effect(kv.PUT, kv.put_request(_encode(key), _encode(value)))

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` where the value is `old`. If it is not, the same transaction reads the value."""
        name = _encode(key)
        compare = kv.absent(name) if old is None else kv.equals(name, _encode(old))
        change = kv.delete(name) if new is None else kv.put(name, _encode(new))
        read_otherwise = [kv.get(name)]
        reply = kv.txn_reply(await self.effect(kv.TXN, kv.txn_request([compare], [change], read_otherwise)))
        if not reply.succeeded:
            (stored_keys,) = reply.seen
            raise Definite(
                "the value differs from the expected one", observed=_value(stored_keys[0] if stored_keys else None)
            )


def _value(stored: kv.StoredKey | None) -> Any:
    return None if stored is None else msgspec.json.decode(stored.value)
