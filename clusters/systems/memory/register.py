"""Facet "register" in memory: the keys of the replicas themselves.

Benchmarks measure the harness with these registers. So they bypass the state machine and its JSON.
"""

from __future__ import annotations

from typing import Any

from kingslayer.clusters.systems.memory.facet import MemoryFacet, turn
from kingslayer.op import freeze


class MemoryRegister(MemoryFacet):
    """Registers through one node. Each method repeats `_do`, because benchmarks measure how fast this path is."""

    async def read(self, key: Any) -> Any:
        await turn()
        if self._replica.group is None:
            await self._served()
        value = self._replicas.read(self._replica, _name(key))
        await turn()
        if not self._node.running:
            await self._answered()
        return value

    async def write(self, key: Any, value: Any) -> None:
        await turn()
        if self._replica.group is None:
            await self._served()
        self._replicas.write(self._replica, _name(key), value)
        await turn()
        if not self._node.running:
            await self._answered()

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        await turn()
        if self._replica.group is None:
            await self._served()
        self._replicas.cas(self._replica, _name(key), old, new)
        await turn()
        if not self._node.running:
            await self._answered()


def _name(key: Any) -> Any:
    return key if type(key) in (int, str) else freeze(key)
