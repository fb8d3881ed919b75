"""Facet "register" on Kubernetes: one ConfigMap each, compared by its resourceVersion."""

from __future__ import annotations

from typing import Any

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.kubernetes.connection import (
    CONFIG_MAPS,
    Connection,
    config_map,
    encode,
    name_of,
    value_of,
)


class KubernetesRegister(Connection):
    """Registers through one API server. A ConfigMap is never removed, and one that does not exist reads as None.

    Args:
        address: "ip:port".
        reads: "most-recent"; or "any": with resourceVersion=0, which the server answers from its cache.
    """

    def __init__(self, address: str, *, reads: str = "most-recent") -> None:
        super().__init__(address)
        self._query = {"resourceVersion": 0} if reads == "any" else {}

    async def read(self, key: Any) -> Any:
        """Return the value."""
        return value_of(await self.get(f"{CONFIG_MAPS}/{_name(key)}", **self._query))

    async def write(self, key: Any, value: Any) -> None:
        """Set the value."""
        await self.apply(config_map(_name(key), {"value": value}))

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` where the value is `old`, by the resourceVersion of a read that is consistent in either mode."""
        found = await self.get(f"{CONFIG_MAPS}/{_name(key)}")
        if encode(value := value_of(found)) != encode(old):
            raise Definite("the value differs from the expected one", observed=value)
        if not await self.replace(CONFIG_MAPS, found, config_map(_name(key), {"value": new})):
            raise Definite("the value was changed between the read and the conditional write")


def _name(key: Any) -> str:
    return f"register-{name_of(key)}"
