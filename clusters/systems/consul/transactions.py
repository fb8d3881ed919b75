"""Facet "transactions" on Consul: a read of each key, and a transaction that compares the index of each of them."""

from __future__ import annotations

import base64
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.consul.connection import Connection, encode, name_of, path_of
from kingslayer.clusters.systems.shared.transactions import replay

_SPACE: Final = "transactions"
CONFLICT: Final = 409


class ConsulTransactions(Connection):
    """Transactions through one server."""

    async def transact(self, parts: Sequence[Any]) -> Sequence[Any]:
        """Read the keys, then commit only if none has changed. Read-only transactions are validated too."""
        keys = dict.fromkeys(key for _, key, _ in parts)
        entries = {key: await self.get_entry(path_of(_SPACE, key)) for key in keys}
        answers, changes = replay(parts, {key: entry and entry.value for key, entry in entries.items()})

        steps = []
        for key, entry in entries.items():
            step: dict[str, Any] = {"Key": name_of(_SPACE, key), "Index": entry.modify_index if entry else 0}
            if key in changes:
                step |= {"Verb": "cas", "Value": base64.b64encode(encode(changes[key])).decode()}
            else:
                step["Verb"] = "check-index" if entry else "check-not-exists"
            steps.append({"KV": step})

        reply = await self.put("/v1/txn?consistent", msgspec.json.encode(steps), also=(CONFLICT,))
        if reply.status == CONFLICT:
            raise Definite("another transaction changed a key after this transaction had read it")
        return answers
