"""What must hold in every Raft cluster after every step (dissertation, figure 3.2)."""

from __future__ import annotations

import json
from typing import Any

from kingslayer.coordinator.node.replica import Replica, StepOutput
from kingslayer.coordinator.raft.contract import RaftRole
from kingslayer.coordinator.raft.members import decode
from kingslayer.coordinator.raft.messages import LogEntry, VoteReply, VoteRequest


class Violation(AssertionError):
    """An invariant does not hold."""


class Invariants:
    """What was seen of one cluster so far."""

    def __init__(self) -> None:
        self._votes: dict[tuple[int, int], int] = {}
        self._leaders: dict[int, int] = {}
        self._entries: dict[tuple[int, int], tuple[int | None, bytes]] = {}
        self._committed: dict[
            int, tuple[LogEntry, int]
        ] = {}  # each with a term whose leader knew that it was committed
        self._digests: dict[int, int] = {}
        self._checked: dict[int, int] = {}

    def started(self, node: int) -> None:
        """Note that a node started with an empty state."""
        self._checked[node] = 0

    def sent(self, node: int, target: int, message: Any) -> None:
        """Check a message: each vote is a promise, and there is one for each node and term."""
        if isinstance(message, VoteReply | VoteRequest) and not message.is_pre_vote:
            if isinstance(message, VoteRequest):
                target = node  # a candidate votes for itself
            elif not message.is_granted:
                return
            if (other := self._votes.setdefault((node, message.term), target)) != target:
                raise Violation(f"one vote: n{node} votes for n{other} and for n{target} in term {message.term}")

    def check(self, node: int, replica: Replica, turn: StepOutput) -> None:
        """Check what a node has done in its last turn."""
        raft = replica.raft
        if turn.entries:
            # What follows in the log has to match, too.
            for entry in (*turn.entries, *raft.log.between(turn.entries[-1].index, turn.entries[-1].index + 1)):
                self._check_entry(node, replica, entry)
        if (begin := self._checked[node]) < raft.commit:
            self._checked[node] = raft.commit
            for entry in raft.log.between(begin, raft.commit):
                self._check_committed(node, entry, raft.term)
            if self._digests.setdefault(raft.commit, replica.state.digest) != replica.state.digest:
                raise Violation(f"state machine safety: n{node} has another state after entry {raft.commit}")
        if raft.role is RaftRole.LEADER and self._leaders.get(raft.term) != node:
            self._check_leader(node, replica)

    def requests(self) -> list[int]:
        """Return the numbers of all requests that were committed. Each is carried out as often as it is here."""
        logs = (json.loads(entry.data) for entry, _ in self._committed.values() if decode(entry.data) is None)
        return [number for _, _, _, *requests in logs for number, *_ in requests]

    def _check_entry(self, node: int, replica: Replica, entry: LogEntry) -> None:
        log = replica.raft.log
        if log.term(entry.index) != entry.term:
            return  # replaced in the same turn
        if (previous := log.term(entry.index - 1)) is None:
            return  # dropped
        known = self._entries.setdefault((entry.index, entry.term), (previous, entry.data))
        if known != (previous, entry.data):
            raise Violation(f"log matching: n{node} has another entry {entry.index} of term {entry.term}")

    def _check_committed(self, node: int, entry: LogEntry, term: int) -> None:
        known, _ = self._committed.setdefault(entry.index, (entry, term))
        if known != entry:
            raise Violation(
                f"state machine safety: n{node} applies entry {entry.index} of term {entry.term}, and somebody else "
                f"applied one of term {known.term}"
            )

    def _check_leader(self, node: int, replica: Replica) -> None:
        raft = replica.raft
        if (other := self._leaders.setdefault(raft.term, node)) != node:
            raise Violation(f"election safety: n{other} and n{node} both lead term {raft.term}")
        # A late leader of an earlier term may lack it, and can commit nothing.
        earlier = [entry for entry, term in self._committed.values() if term < raft.term]
        last = max(earlier, key=lambda entry: entry.index, default=None)
        if last is not None and not raft.log.matches(last.index, last.term):
            raise Violation(
                f"leader completeness: n{node} leads term {raft.term} without the committed entry {last.index}"
            )
