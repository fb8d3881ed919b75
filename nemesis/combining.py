"""What faults need to know of each other while they overlap on one part of a node."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import NamedTuple

from kingslayer.api.protocols import Fault
from kingslayer.nemesis.family import Family


class Neighbour(NamedTuple):
    """Another active fault, and the nodes that it names."""

    family: Family
    fault: Fault
    nodes: Sequence[str]


class Combining:
    """The base class of a fault that others may hide or disturb. The nemesis tells it how to find them."""

    neighbours: Callable[[], Sequence[Neighbour]] = staticmethod(tuple)


class Instruments:
    """Lets faults take turns with what measures them: the test packets between nodes, and each node's test write."""

    def __init__(self) -> None:
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    @asynccontextmanager
    async def of(self, family: Family, nodes: Sequence[str]) -> AsyncIterator[None]:
        """Reserve them for the injection or the heal of one fault."""
        names = [*nodes] * ("disk" in family.uses) + [""] * ("probes" in family.uses and family.cluster_wide)
        async with AsyncExitStack() as stack:
            for name in sorted({*names}):
                await stack.enter_async_context(self._locks[name])
            yield
