"""Bugs in what a snapshot has, and in how it is installed."""

from __future__ import annotations

from typing import Any

from kingslayer.coordinator.machine.leases import LeaseTable
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.messages import Snapshot


class GoesBack(RaftLog):
    """A late snapshot removes newer entries. Reported for openraft (PR 543), camunda (6092) and etcd (PR 1763)."""

    def lacks(self, snapshot: Snapshot) -> bool:
        return True


class Merges(Replica):
    """Keys that were removed meanwhile come back. Reported for jgroups-raft (issue 301)."""

    def empty_state(self) -> ReplicatedState:
        return self.state


class WithoutLeases(ReplicatedState):
    """Nobody ends the keys of these leases. Reported for copycat (issue 14)."""

    def load(self, *arguments: Any) -> None:
        super().load(*arguments)
        self.leases = LeaseTable()
