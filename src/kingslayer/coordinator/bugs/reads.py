"""Bugs in reads and watches."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.reads import Query
from kingslayer.coordinator.node.reads import Reads as LocalReads
from kingslayer.coordinator.node.watches import ClientWatch
from kingslayer.coordinator.raft.core import Raft
from kingslayer.coordinator.raft.reads import Read, UnconfirmedReads

LEASE_ROUNDS: Final = 10


class ByBelief(UnconfirmedReads):
    """Somebody else may lead by now. Reported for sofa-jraft (issue 25), and found in etcd and Consul in 2014."""

    def confirmed(self, answered: int) -> list[tuple[Read, int]]:
        return super().confirmed(self.round)


class ByLease(UnconfirmedReads):
    """A leader that was paused still believes in its lease. Reported for tikv (issue 964) and raft-rs (issue 234)."""

    def confirmed(self, answered: int) -> list[tuple[Read, int]]:
        return super().confirmed(answered + LEASE_ROUNDS)


class TooEarly(Raft):
    """A new leader has all committed entries, but does not know yet that they are. Reported for etcd (issue 7331)."""

    @property
    def can_read(self) -> bool:
        return True


class StatusFromMemory(LocalReads):
    """The node may have missed changes, such as a new leader. Reported for kubernetes (issue 23731)."""

    def add(self, client: Hashable, query: Query, deadline: int) -> None:
        super().add(client, query, deadline)
        # With read index 0, the read waits neither for the leader nor for the log.
        self._known.append((0, self._new))
        self._new = []


class WatchFromHere(ClientWatch):
    """A watch that goes on at another node misses changes. Reported for etcd (issues 15271 and 20221)."""

    def first(self, state: ReplicatedState) -> int:
        return state.keys.revision + 1
