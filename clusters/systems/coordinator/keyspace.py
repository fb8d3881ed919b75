"""Facet "keyspace" on the coordinator: one request, which the replicated state carries out at one revision."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Committed, Compare, Delete, Entry, Part, Put, Range
from kingslayer.clusters.systems.coordinator.connection import NodeClient

PREFIX: Final = "keyspace/"


class CoordinatorKeyspace(NodeClient):
    """Ordered keys through one node."""

    async def commit(self, parts: Sequence[Part]) -> Committed:
        """Do all parts in one request. Each key with a time to live is first granted its own lease."""
        encoded_parts = [await self._asked(part) for part in parts]
        reply = await self._connection.change("POST", "/commits", parts=encoded_parts)
        ranges_read = iter(reply["seen"])
        answers = [
            replace(part, entries=_entries(next(ranges_read))) if isinstance(part, Range | Delete) else part
            for part in parts
        ]
        return Committed(reply["revision"], answers)

    async def scan(self, spans: Sequence[tuple[str, str, int]]) -> list[list[Entry]]:
        """Return the first keys of ranges at one revision. Each span has the first key, the end, and the limit."""
        parts = [["range", PREFIX + first, PREFIX + end, limit] for first, end, limit in spans]
        reply = await self._connection.change("POST", "/ranges", parts=parts)
        return [_entries(rows) for rows in reply["seen"]]

    async def _asked(self, part: Part) -> list[Any]:
        """Encode a part for the request. A put with a TTL first gets a lease."""
        if isinstance(part, Compare):
            return ["if", f"{PREFIX}{part.key}", part.revision]
        if isinstance(part, Put):
            lease = 0 if part.ttl_s is None else await self._lease(part.ttl_s)
            return ["put", f"{PREFIX}{part.key}", part.value, lease]
        return ["range" if isinstance(part, Range) else "delete", f"{PREFIX}{part.first}", f"{PREFIX}{part.end}"]

    async def _lease(self, ttl_s: float) -> int:
        try:
            granted = await self._connection.change("POST", "/leases", ttl_s=ttl_s)
        except Indefinite as error:
            raise Definite(f"cannot get a lease for the key: {error.error}") from None  # no key will ever use it
        return int(granted["lease"])


def _entries(rows: Sequence[Any]) -> list[Entry]:
    return [
        Entry(key.removeprefix(PREFIX), value, revision)
        for key, value, revision in msgspec.convert(rows, list[tuple[str, Any, int]])
    ]
