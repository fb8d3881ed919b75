"""Facet "register" on Consul: one key each, compared by its ModifyIndex.

A key is never removed, so a ModifyIndex identifies one value. None is stored as JSON's null. A key that does not exist
reads as None, too.
"""

from __future__ import annotations

from typing import Any, Final

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.consul.connection import Connection, encode, path_of

_SPACE: Final = "register"


class ConsulRegister(Connection):
    """Registers through one server.

    Args:
        address: "ip:port" of the node's HTTP port.
        reads: Consul's consistency mode. "consistent": the leader asks a majority whether it still leads. "default":
            the leader answers alone. "stale": the node answers from its own state.
    """

    def __init__(self, address: str, *, reads: str = "consistent") -> None:
        super().__init__(address)
        self._reads = reads

    async def read(self, key: Any) -> Any:
        """Return the value."""
        entry = await self.get_entry(path_of(_SPACE, key), self._reads)
        return None if entry is None else entry.value

    async def write(self, key: Any, value: Any) -> None:
        """Set the value."""
        await self.put(path_of(_SPACE, key), encode(value))

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` where the value is `old`, by the ModifyIndex of a consistent read.

        Consul sets the value only if the index is still the one that was read, and that index belongs to `old`. So
        comparing and setting is one step. If the read shows another value, that value counts as observed: the read is
        linearizable, whatever mode `read` uses.
        """
        path = path_of(_SPACE, key)
        entry = await self.get_entry(path)
        value = None if entry is None else entry.value
        if encode(value) != encode(old):
            raise Definite("the value differs from the expected one", observed=value)
        index = 0 if entry is None else entry.modify_index
        reply = await self.put(f"{path}?cas={index}", encode(new))
        if reply.body.strip() != b"true":
            raise Definite("the value was changed between the read and the conditional write")
