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
        seen = {key: await self.get(path_of(key, _SPACE)) for key in dict.fromkeys(key for _, key, _ in parts)}
        before = {key: None if found is None else decode(found[0]) for key, found in seen.items()}
        answers, changes = replay(parts, before)
        steps: list[Any] = []
        for key, found in seen.items():
            path = path_of(key, _SPACE)
            if found is None:
                steps.append(Create(path, encode(changes.get(key)), OPEN_ACL_UNSAFE, 0))
                steps += [] if key in changes else [Delete(path, -1)]  # that only shows that it did not exist
            elif key in changes:
                steps.append(SetData(path, encode(changes[key]), found[1].version))
            else:
                steps.append(CheckVersion(path, found[1].version))
        if any(isinstance(result, Exception) for result in await session.call(Transaction(steps))):
            raise Definite("another transaction changed a key after this transaction had read it")
        return answers
