"""The state of the services in memory: the coordinator's state machine, and what a node tells clients about it."""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import Protocol, Self

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Member
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.coordinator.machine.keys import KeyChange, StoredValue
from kingslayer.coordinator.machine.outcome import DROPPED, RequestOutcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.machine.tasks import TaskTable
from kingslayer.coordinator.node.watches import ClientWatch
from kingslayer.coordinator.raft.members import Configuration

Query = Callable[[ReplicatedState], RequestOutcome]


class ReplicaView(Protocol):
    """What a machine knows of a node's replica."""

    node: MemoryNode
    role: str
    term: int


class MemoryMachine(ReplicatedState):
    """All rules of the services are in `ReplicatedState`. A bug overrides a method of that class, or one of these.

    Attributes:
        random: for bugs that happen sometimes.
        asked: the node that got the present request, for bugs that happen only on some nodes.
    """

    asked: ReplicaView

    def __init__(self, random: Random) -> None:
        super().__init__()
        self.random = random

    def copy(self) -> Self:
        """Return a new machine with a snapshot of this one. It lacks what a bug has stored in its own attributes."""
        other = type(self)(self.random)
        # Keep the tasks out of the dump: their number grows with the run, and every fault takes a snapshot.
        without_tasks = copy.copy(self)
        without_tasks.tasks = TaskTable()
        other.load(without_tasks.dump(), self.members.now)
        other.tasks.take_over(self.tasks)
        return other

    def sometimes(self, probability: float) -> bool:
        """Return True with this probability."""
        return self.random.random() < probability

    def answer(self, target: str, query: Query) -> RequestOutcome:
        """Return the answer to the request `GET target`."""
        return query(self)

    def watched(self, key: str, before: StoredValue | None) -> StoredValue | None:
        """Return the value of an election's key, for a watch that saw `before` last."""
        return self.keys.get(key)

    def changes(self, start: int) -> Sequence[KeyChange]:
        """Return what a watch delivers from this revision on.

        Raises:
            Definite: these changes were dropped.
        """
        if ClientWatch("", start).begin(self).status == DROPPED:
            first = self.keys.first
            # {"from": …} tells the checker that the changes could be dropped for their age, without `compact`.
            observed = {"from": first} if self.keys.has_expired() else first
            raise Definite(f"compacted: revisions before {first} no longer exist", observed=observed)
        return self.keys.changes(start)

    def after_cancel(self, start: int) -> Sequence[KeyChange]:
        """Return what a watch delivers after it was cancelled before this revision: nothing."""
        return ()

    def listed(self) -> list[Member]:
        """Return the members for a client that asks for them."""
        return members_of(self.members.now)

    def health(self, near: Collection[str]) -> list[Member]:
        """Return the members. A member counts as healthy if its name is in `near`, the connected nodes."""
        return [Member(number, name, name in near) for number, (name, _) in self.members.now.members.items()]


def members_of(configuration: Configuration) -> list[Member]:
    """Return the members of a configuration. In memory, the address of a member is its name."""
    return [Member(number, member.address) for number, member in configuration.members.items()]
