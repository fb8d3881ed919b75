"""The coordinator's facets on a node in memory. Only their watches differ: they poll the machine of their node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Final

from msgspec.json import decode

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Change, ElectionEvent, Leadership
from kingslayer.clusters.systems.coordinator.connection import Connection
from kingslayer.clusters.systems.coordinator.election import CoordinatorElection, key_of
from kingslayer.clusters.systems.coordinator.keyspace import CoordinatorKeyspace
from kingslayer.clusters.systems.coordinator.leases import CoordinatorLeases
from kingslayer.clusters.systems.coordinator.lock import CoordinatorLock
from kingslayer.clusters.systems.coordinator.register import CoordinatorRegister
from kingslayer.clusters.systems.coordinator.tasks import CoordinatorTasks
from kingslayer.clusters.systems.coordinator.transactions import CoordinatorTransactions
from kingslayer.clusters.systems.coordinator.watch import CoordinatorWatch
from kingslayer.clusters.systems.memory.connection import POLL_S, MemoryConnection
from kingslayer.clusters.systems.memory.facet import MemoryFacet
from kingslayer.clusters.systems.memory.replicas import MemoryReplica, Replicas
from kingslayer.coordinator.node.watches import ClientWatch

WATCH_POLL_S: Final = 0.005
"""How often a watch looks for new changes."""


class _Connected(MemoryFacet):
    """Gives a facet of the coordinator a connection in memory."""

    def __init__(self, replicas: Replicas, replica: MemoryReplica) -> None:
        super().__init__(replicas, replica)
        self._connection: Connection = MemoryConnection(replicas, replica)


class MemoryRegister(_Connected, CoordinatorRegister):
    """Registers through one node."""


class MemoryLock(_Connected, CoordinatorLock):
    """Locks through one node."""


class MemoryLeases(_Connected, CoordinatorLeases):
    """Leases through one node."""


class MemoryTasks(_Connected, CoordinatorTasks):
    """Tasks through one node."""


class MemoryTransactions(_Connected, CoordinatorTransactions):
    """Transactions through one node."""


class MemoryKeyspace(_Connected, CoordinatorKeyspace):
    """Ordered keys through one node."""


class MemoryElection(_Connected, CoordinatorElection):
    """Elections through one node."""

    async def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield an event whenever the leader differs from that of the last look."""
        key = key_of(election)
        previous = None
        while True:
            current = await self._do(lambda last: self._replicas.apply(self._replica).watched(key, last), previous)
            if current != previous:
                leader = None if current is None else Leadership(decode(current.text), current.revision)
                if current is None:
                    yield ElectionEvent("resigned", leader)
                else:
                    yield ElectionEvent("changed" if previous else "elected", leader)
                previous = current
            await asyncio.sleep(POLL_S)


class MemoryWatch(_Connected, CoordinatorWatch):
    """Writes, and one watch at a time, through one node."""

    _begun: tuple[str, int] | None = None

    async def watch(self, prefix: str, start: int | None = None) -> AsyncIterator[Change]:
        """Follow the node's machine, even while the node is in no group."""
        self._begun = (prefix, start or 0)  # tells `cancel` where the watch stands
        while True:
            if self._node.dead():
                raise Definite(f"connection lost: the server of {self._node.name} died")
            if self._node.running:
                machine = self._replica.machine
                # `start` is the next revision to deliver. Without one, begin where the coordinator's watch would.
                start = start or ClientWatch(prefix, start).first(machine)
                changes = machine.changes(start) if start <= machine.keys.revision else ()
                for revision, key, text in changes:
                    start = max(start, revision + 1)
                    self._begun = (prefix, start)
                    if key.startswith(prefix):
                        yield Change(key, revision, text and decode(text))
            await asyncio.sleep(WATCH_POLL_S)

    async def cancel(self) -> Sequence[Change]:
        if self._begun is None:
            return []
        prefix, start = self._begun
        self._begun = None
        # Only the bug watch-goes-on delivers anything after the cancellation.
        late_changes = self._replica.machine.after_cancel(start)
        return [
            Change(key, revision, text and decode(text))
            for revision, key, text in late_changes
            if key.startswith(prefix)
        ]
