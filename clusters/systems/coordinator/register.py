"""Facet "register" on the coordinator: one key each. A conditional write compares in the replicated state."""

from __future__ import annotations

from typing import Any

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.coordinator.connection import NodeClient, RefusedError, path_of


def _path(key: Any) -> str:
    return path_of(f"register/{msgspec.json.encode(key, order='deterministic').decode()}")


class CoordinatorRegister(NodeClient):
    """Registers through one node."""

    async def read(self, key: Any) -> Any:
        """Return the value."""
        found = await self._connection.read(_path(key))
        return None if found is None else found["value"]

    async def write(self, key: Any, value: Any) -> None:
        """Set the value."""
        await self._connection.change("PUT", _path(key), value=value)

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` if the value is `old`."""
        try:
            await self._connection.change("PUT", _path(key), value=new, **{"if": old})
        except RefusedError as reason:
            has_other_value = "value" in reason.answer
            if has_other_value:
                raise Definite(reason.error, observed=reason.answer["value"]) from None
            raise
