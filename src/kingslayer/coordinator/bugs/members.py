"""Bugs in changes of the members."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.coordinator.raft.contract import Saved
from kingslayer.coordinator.raft.members import Configuration, Configurations
from kingslayer.coordinator.raft.messages import LogEntry, Snapshot
from kingslayer.coordinator.raft.replication import FollowerProgress, Replication


class LearnerElected(Configurations):
    """A learner asks for votes, and its own vote counts. Reported for ra (PR 525), NuRaft (553) and redpanda (8495)."""

    def has_vote(self, member: int) -> bool:
        return member in self.now.members


class CommitOnFewer(Replication):
    """A leader that has removed itself counts itself. Reported for RedisLabs/raft (pull request 13)."""

    def counted(self) -> list[FollowerProgress]:
        return [self.nodes[member] for member in self._configuration.voters | {self._me}]


class SnapshotWithoutMembers(Configurations):
    """Reported for async-raft (issue 133), swarmkit (pull request 238) and PySyncObj (issue 133)."""

    def __init__(self, me: int, first: Configuration, saved: Saved) -> None:
        self._first = first
        super().__init__(me, first, saved)

    def install(self, snapshot: Snapshot) -> None:
        # The bug: the node falls back to the first configuration, instead of taking the snapshot's.
        self._know([(snapshot.index, self._first)])


class TwoChangesAtOnce(Configurations):
    """Two majorities may have no node in common. Reported for copycat (issue 23) and openraft (pull request 2051)."""

    def can_change(self, commit: int) -> bool:
        return True


class NotRolledBack(Configurations):
    """Reported for canonical/raft (issue 250), camunda (issue 57393) and openraft (issue 1808)."""

    def replace(self, entries: Sequence[LogEntry]) -> None:
        before = dict(self._known)
        super().replace(entries)
        # Configurations from entries that were overwritten stay known.
        self._know(sorted((before | dict(self._known)).items(), key=lambda known: known[0]))
