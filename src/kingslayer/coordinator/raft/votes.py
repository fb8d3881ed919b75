"""The vote that a node gives in a term, and the votes that it gets."""

from __future__ import annotations

from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.messages import VoteRequest


class Votes:
    """The votes of one node.

    Args:
        voted_for: the candidate that got this node's vote in the present term; None if none did.
    """

    def __init__(self, voted_for: int | None) -> None:
        self.voted_for = voted_for
        self._majority = 0
        self._granted: set[int] = set()

    def new_term(self) -> None:
        """Forget the vote: it belonged to an earlier term."""
        self.voted_for = None

    def may_get_vote(self, candidate: int, request: VoteRequest, log: RaftLog) -> bool:
        """Say whether this node can vote for a candidate: once in each term, and only for a log that is up to date."""
        return self.voted_for in (None, candidate) and self.is_up_to_date(request, log)

    def is_up_to_date(self, request: VoteRequest, log: RaftLog) -> bool:
        """Say whether a candidate's log is at least as new as this node's (§3.6.1).

        This keeps every committed entry: a majority has it, and none of them votes for somebody who lacks it.
        """
        return (request.last_term, request.last_index) >= (log.last_term, log.last)

    def start_count(self, majority: int) -> None:
        """Begin to count the votes for this node, which needs this many, its own included."""
        self._majority = majority
        self._granted = set()

    def count(self, voter: int) -> None:
        """Count a vote for this node. An answer that comes twice is one vote."""
        self._granted.add(voter)

    def has_voted(self, voter: int) -> bool:
        """Say whether this node granted its vote in the present count."""
        return voter in self._granted

    @property
    def is_majority(self) -> bool:
        """Whether this node has won."""
        return len(self._granted) >= self._majority
