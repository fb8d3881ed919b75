"""Facet "transactions" on ZooKeeper: a node for each key, and a `multi` that compares the version of each of them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kazoo.protocol.serialization import CheckVersion, Create, Delete, SetData, Transaction
from kazoo.security import OPEN_ACL_UNSAFE

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.shared.transactions import replay
from kingslayer.clusters.systems.zookeeper.connection import Connection, decode, encode, path_of

_SPACE: Final = "transactions "


class ZooKeeperTransactions(Connection):
    """Transactions through one server. If the reads were stale, the `multi` fails as a whole."""

    async def transact(self, parts: Sequence[Any]) -> Sequence[Any]:
        """Commit all parts atomically in a `multi`. It is sent even without writes, to validate the reads."""
        session = await self.connected()
        # Each znode is its (data, stat), or None if it does not exist.
        znodes = {key: await self.get(path_of(key, _SPACE)) for key in dict.fromkeys(key for _, key, _ in parts)}
        old_values = {key: None if znode is None else decode(znode[0]) for key, znode in znodes.items()}
        answers, changes = replay(parts, old_values)

        requests: list[Any] = []
        for key, znode in znodes.items():
            path = path_of(key, _SPACE)
            if znode is None:
                requests.append(Create(path, encode(changes.get(key)), OPEN_ACL_UNSAFE, 0))
                requests += [] if key in changes else [Delete(path, -1)]  # the create only proves the key absent
            elif key in changes:
                requests.append(SetData(path, encode(changes[key]), znode[1].version))
            else:
                requests.append(CheckVersion(path, znode[1].version))

        if any(isinstance(result, Exception) for result in await session.call(Transaction(requests))):
            raise Definite("another transaction changed a key after this transaction had read it")
        return answers
