"""What a Raft node takes and gives: its role, its times, what is on its disk, and what is to be done."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from kingslayer.coordinator.raft.messages import LogEntry, Message, Snapshot
from kingslayer.coordinator.raft.reads import Read


class RaftRole(Enum):
    """What a node does at the moment. The values are those of the node's status."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class RaftTiming(NamedTuple):
    """Times, as numbers of ticks.

    Attributes:
        heartbeat: between two heartbeats of a leader.
        election: the election timeout. A follower waits at least this long for its leader, and less than twice as long.
    """

    heartbeat: int = 3
    election: int = 30


class Vote(NamedTuple):
    """What a node must never forget besides its log (§3.8): its term, and for whom it voted in it."""

    term: int = 0
    voted_for: int | None = None


class Saved(NamedTuple):
    """What is on a node's disk: its vote, its snapshot if it has one, and the entries after that."""

    vote: Vote = Vote()
    entries: Sequence[LogEntry] = ()
    snapshot: Snapshot | None = None


@dataclass(slots=True)
class Effects:
    """What is to be done.

    Attributes:
        vote: to be written to the disk; None if it did not change.
        entries: to be written to the disk after it. Each replaces all entries from its index on.
        snapshot: if there is one, it, the vote and the entries replace everything on the disk. It is also the state,
            if this node has not applied that much.
        now: messages that can leave at once, by their receivers.
        promises: messages that may leave only when everything that was to be written so far is on the disk.
        committed: entries to be applied, in this order.
        reads: the reads that can be answered by a node that has applied this index.
    """

    vote: Vote | None
    entries: Sequence[LogEntry]
    snapshot: Snapshot | None
    now: Sequence[tuple[int, Message]]
    promises: Sequence[tuple[int, Message]]
    committed: Sequence[LogEntry]
    reads: Sequence[tuple[Read, int]]
