"""Bugs in the rule that commits entries."""

from __future__ import annotations

from kingslayer.coordinator.raft.core import Raft
from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.members import Configuration
from kingslayer.coordinator.raft.replication import Replication


class CountsOldTerms(Replication):
    """A later leader may still replace such an entry. Reported for logcabin (issue 44) and PySyncObj (issue 169).

    The leader sends its whole log at once. With an entry of its own term behind it, counting would do no harm.
    """

    def __init__(self, me: int, term: int, log: RaftLog, configuration: Configuration) -> None:
        super().__init__(me, term, log, configuration)
        for node in self.nodes.values():
            node.next = 1

    def committed(self, term: int) -> int:
        return self.stored_by_majority()


class NoFirstEntry(Raft):
    """Without an entry of its own term, a leader commits earlier ones only if it counts them."""

    def start_term(self) -> None:
        pass

    @property
    def can_read(self) -> bool:
        return True


class CommitUnchecked(Raft):
    """The follower's further entries may not be the leader's. Reported for copycat (issue 265)."""

    def compared_commit(self, commit: int, compared: int) -> int:
        return min(commit, self.log.last)
