"""Bugs in elections."""

from __future__ import annotations

from kingslayer.coordinator.raft.core import Raft
from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.messages import VoteRequest
from kingslayer.coordinator.raft.votes import Votes


class VoteForgotten(Raft):
    """Then it can vote for a second candidate, and both can lead in the same term.

    It is harmless in a leader that steps down: its log has an entry of this term, which no other candidate has.

    Reported for camunda (issue 5356), nebula (issue 2405) and nats-server.
    """

    def follow(self, term: int, leader: int | None) -> None:
        self._votes.new_term()
        super().follow(term, leader)


class CountedByNumber(Votes):
    """Reported for xraft (issue 27) and akka-raft (issue 45)."""

    def count(self, voter: int) -> None:
        # Each vote adds a new element, so a duplicate vote counts again.
        self._granted.add(-len(self._granted))


class ByLength(Votes):
    """A long log of an old term may lack committed entries. Reported for noraft (pull request 22)."""

    def is_up_to_date(self, request: VoteRequest, log: RaftLog) -> bool:
        return request.last_index >= log.last
