"""Facet "watch" on the coordinator. Each change of a key has a revision of its own."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Change
from kingslayer.clusters.systems.coordinator.connection import NodeClient, RefusedError, path_of


class CoordinatorWatch(NodeClient):
    """Writes, and one watch at a time, through one node."""

    async def put(self, key: str, value: Any) -> int:
        """Set the value."""
        changed = await self._connection.change("PUT", path_of(key), value=value)
        return int(changed["revision"])

    async def delete(self, key: str) -> int | None:
        """Remove the key."""
        changed = await self._connection.change("DELETE", path_of(key))
        return None if changed is None else int(changed["revision"])

    async def revision(self) -> int:
        """Return the newest revision."""
        return int((await self._connection.read("/revision"))["revision"])

    async def compact(self, revision: int) -> None:
        """Drop the changes before `revision`."""
        await self._connection.change("PUT", "/compaction", revision=revision)

    async def watch(self, prefix: str, start: int | None = None) -> AsyncIterator[Change]:
        """Watch on a connection of its own, which ends with the iteration."""
        query = {"prefix": prefix} if start is None else {"prefix": prefix, "from": start}
        try:
            async for line in self._connection.changes(**query):
                if "key" in line:  # the first line only confirms the watch
                    yield Change(line["key"], line["revision"], line.get("value"))
        except RefusedError as reason:
            # "first" is the oldest revision that is still stored. "expired" means that the changes were old enough to
            # be dropped without `compact`. The facet reports that case as {"from": revision}.
            if first_revision := reason.answer.get("first"):
                observed = {"from": first_revision} if reason.answer.get("expired") else first_revision
                raise Definite(reason.error, observed=observed) from None
            raise

    async def cancel(self) -> Sequence[Change]:
        """Return nothing: a watch has ended with its connection, and so can send nothing more."""
        return ()
