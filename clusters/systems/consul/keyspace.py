"""Facet "keyspace" on Consul: a read of all keys, and a transaction that does something only if none has changed.

Consul has no global revision. So each transaction that changes something also sets the key CLOCK, whose ModifyIndex
serves as the revision.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Committed, Entry, Part, Put
from kingslayer.clusters.systems.consul.connection import encode
from kingslayer.clusters.systems.consul.sessions import Sessions
from kingslayer.clusters.systems.shared.keyspace import replay

PREFIX: Final = "keyspace/"
CLOCK: Final = "keyspace-clock"
CONFLICT: Final = 409


class ConsulKeyspace(Sessions):
    """Ordered keys through one server."""

    async def commit(self, parts: Sequence[Part]) -> Committed:
        """Commit all parts atomically. They take effect at Consul's transaction, or at the read if nothing changes."""
        # The prefix "keyspace" matches the keys below PREFIX, and also CLOCK.
        stored = {entry.name: entry for entry in await self.get_entries("/v1/kv/keyspace?recurse&consistent")}
        clock = stored.pop(CLOCK, None)
        revision = clock.modify_index if clock else 0
        before = [Entry(name.removeprefix(PREFIX), entry.value, entry.modify_index) for name, entry in stored.items()]
        answers, changes = replay(parts, before, revision)
        if not changes:
            return Committed(revision, answers)

        clock_value = _encoded(revision)  # without a new value, a key keeps its index
        steps: list[dict[str, Any]] = [{"Verb": "cas", "Key": CLOCK, "Index": revision, "Value": clock_value}]
        for key, put in changes.items():
            name = f"{PREFIX}{key}"
            # Every change first deletes the old key, even if a session holds it.
            steps += [{"Verb": "delete", "Key": name}] if name in stored else []
            steps += [] if put is None else [await self._put(name, put)]

        reply = await self.put("/v1/txn", msgspec.json.encode([{"KV": step} for step in steps]), also=(CONFLICT,))
        if reply.status == CONFLICT:
            raise Definite("another transaction changed a key after this transaction had read it")
        new_clock = self.changed(reply)[0]
        revision = new_clock.modify_index
        # Compute the answers again, now that the transaction's revision is known.
        return Committed(revision, replay(parts, before, revision)[0])

    async def _put(self, name: str, put: Put) -> dict[str, Any]:
        """Return the step that puts a key. A key with a TTL is held by a new session, whose expiry removes the key."""
        step = {"Verb": "set", "Key": name, "Value": _encoded(put.value)}
        if put.ttl_s is not None:
            step |= {"Verb": "lock", "Session": await self.begin(put.ttl_s, removes=True)}
        return step


def _encoded(value: Any) -> str:
    return base64.b64encode(encode(value)).decode()
