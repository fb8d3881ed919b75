"""What faults need to know of each other while they overlap on one part of a node."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final, NamedTuple

from kingslayer.api.protocols import Fault
from kingslayer.nemesis.family import Family

_TEST_PACKETS: Final = ""
"""The name of the lock on the test packets. The other locks have the names of their nodes."""


class Neighbour(NamedTuple):
    """Another active fault, and the nodes that it names."""

    family: Family
    fault: Fault
    nodes: Sequence[str]


class Combining:
    """The base class of a fault that others may hide or disturb. The nemesis tells it how to find them.

    Attributes:
        reserved: the nodes whose servers and disks other faults must spare, although this fault shares "servers".
    """

    neighbours: Callable[[], Sequence[Neighbour]] = staticmethod(tuple)
    reserved: Sequence[str] = ()

    async def make_room(self, names: Collection[str]) -> None:
        """Stop working on these nodes, because another fault is about to hit their servers."""


class Instruments:
    """Lets faults take turns with what measures them: the test packets, and each node's test write."""

    def __init__(self) -> None:
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    @asynccontextmanager
    async def of(self, family: Family, nodes: Sequence[str]) -> AsyncIterator[None]:
        """Reserve the measurements that one fault needs for its injection or its heal.

        Concurrent faults would consume each other's test packets, or disturb each other's test writes. `family.uses`
        names the tools that a fault needs, and "probes" are the test packets. A node reports all that have arrived
        at once, so even faults on different links must take turns.
        """
        names: set[str] = set()
        if "disk" in family.uses:
            names.update(nodes)
        if "probes" in family.uses:
            names.add(_TEST_PACKETS)

        async with AsyncExitStack() as stack:
            for name in sorted(names):  # one order for all faults, so that they cannot deadlock
                await stack.enter_async_context(self._locks[name])
            yield
