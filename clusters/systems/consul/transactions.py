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
        seen = {key: await self.get_entry(path_of(_SPACE, key)) for key in dict.fromkeys(key for _, key, _ in parts)}
        answers, changes = replay(parts, {key: found and found.value for key, found in seen.items()})
        steps = []
        for key, found in seen.items():
            step: dict[str, Any] = {"Key": name_of(_SPACE, key), "Index": found.modify_index if found else 0}
            if key in changes:
                step |= {"Verb": "cas", "Value": base64.b64encode(encode(changes[key])).decode()}
            else:
                step["Verb"] = "check-index" if found else "check-not-exists"
            steps.append({"KV": step})
        reply = await self.put("/v1/txn?consistent", msgspec.json.encode(steps), also=(CONFLICT,))
        if reply.status == CONFLICT:
            raise Definite("another transaction changed a key after this transaction had read it")
        return answers
