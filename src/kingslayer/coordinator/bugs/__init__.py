"""The deliberate bugs: each replaces one part of a node by a subclass with one wrong method."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from kingslayer.coordinator.bugs import (
    clocks,
    commits,
    disks,
    logs,
    members,
    promises,
    reads,
    services,
    snapshots,
    votes,
)
from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.node.replica import Replica


class PlantedBug(NamedTuple):
    """A bug.

    Attributes:
        summary: what goes wrong, as one line.
        parts, replica: the implementations that nodes with this bug use.
    """

    summary: str
    parts: NodeComponents
    replica: type[Replica] = Replica


BUGS: Final[Mapping[str, PlantedBug]] = {
    "vote-not-kept": PlantedBug(
        "a node answers a vote before it is on its disk", NodeComponents(order=promises.votes_at_once)
    ),
    "vote-forgotten": PlantedBug(
        "a node that becomes a follower forgets its vote of this term", NodeComponents(raft=votes.VoteForgotten)
    ),
    "votes-counted-by-number": PlantedBug(
        "a candidate counts a vote twice if it comes twice", NodeComponents(votes=votes.CountedByNumber)
    ),
    "vote-by-length": PlantedBug(
        "the longer log gets the vote, not the newer one", NodeComponents(votes=votes.ByLength)
    ),
    "commit-of-old-term": PlantedBug(
        "a new leader commits entries of earlier terms by counting (figure 3.7 of the dissertation)",
        NodeComponents(raft=commits.NoFirstEntry, replication=commits.CountsOldTerms),
    ),
    "commit-unchecked": PlantedBug(
        "a follower takes over the commit index beyond what it has compared",
        NodeComponents(raft=commits.CommitUnchecked),
    ),
    "tail-kept": PlantedBug(
        "after a conflict the old leader's further entries stay", NodeComponents(log=logs.TailKept)
    ),
    "append-truncates": PlantedBug("a late message removes newer entries", NodeComponents(log=logs.AppendTruncates)),
    "learner-elected": PlantedBug(
        "a node that has no vote yet is elected", NodeComponents(members=members.LearnerElected)
    ),
    "commit-on-fewer": PlantedBug(
        "a leader that has removed itself still counts for a majority",
        NodeComponents(replication=members.CommitOnFewer),
    ),
    "snapshot-without-members": PlantedBug(
        "a node that reads or gets a snapshot returns to the members of its first start",
        NodeComponents(members=members.SnapshotWithoutMembers),
    ),
    "two-changes-at-once": PlantedBug(
        "a leader changes the members before the change before that is committed",
        NodeComponents(members=members.TwoChangesAtOnce),
    ),
    "members-not-rolled-back": PlantedBug(
        "a change of the members stays in force after its entry was replaced",
        NodeComponents(members=members.NotRolledBack),
    ),
    "answer-by-index": PlantedBug(
        "a write is acknowledged when another leader's entry takes its place",
        NodeComponents(writes=promises.AnswerByIndex),
    ),
    "ack-before-flush": PlantedBug(
        "a follower acknowledges entries before they are on its disk",
        NodeComponents(order=promises.entries_at_once, disk=disks.NeverFlushed),
    ),
    "damage-taken-for-the-end": PlantedBug(
        "a node takes a damaged record for the end of its log", NodeComponents(disk=disks.DamageTakenForTheEnd)
    ),
    "snapshot-goes-back": PlantedBug("a late snapshot replaces a newer log", NodeComponents(log=snapshots.GoesBack)),
    "snapshot-merges": PlantedBug(
        "a node that gets a snapshot keeps what was removed", NodeComponents(), snapshots.Merges
    ),
    "snapshot-without-leases": PlantedBug(
        "snapshots lack the leases, so their keys never end", NodeComponents(state=snapshots.WithoutLeases)
    ),
    "forwarded-twice": PlantedBug(
        "a node sends a request again when the leader changes, and both are carried out",
        NodeComponents(writes=promises.ForwardedTwice),
    ),
    "read-by-belief": PlantedBug(
        "a leader answers reads without asking anybody", NodeComponents(confirmations=reads.ByBelief)
    ),
    "read-too-early": PlantedBug(
        "a new leader answers reads before it knows all committed entries", NodeComponents(raft=reads.TooEarly)
    ),
    "read-by-lease": PlantedBug(
        "a leader answers reads by a lease that a pause does not end", NodeComponents(confirmations=reads.ByLease)
    ),
    "lease-by-wall-clock": PlantedBug(
        "leases end by the time of day", NodeComponents(now_us=clocks.time_of_day_us, clock=clocks.PausesCount)
    ),
    "leases-end-on-waking": PlantedBug(
        "a leader that was paused ends leases that others have renewed meanwhile",
        NodeComponents(clock=clocks.PausesCount),
        clocks.EndsLeasesItself,
    ),
    "new-leader-new-time": PlantedBug(
        "a new leader counts the time by its own clock", NodeComponents(clock=clocks.OwnTime)
    ),
    "status-from-memory": PlantedBug(
        "a node answers from its memory, such as who leads an election", NodeComponents(reads=reads.StatusFromMemory)
    ),
    "watch-from-here": PlantedBug(
        "a watch begins at what the node has, not where it was asked to", NodeComponents(watch=reads.WatchFromHere)
    ),
    "grant-to-the-dead": PlantedBug(
        "a client that has given up still gets the lock", NodeComponents(state=services.GrantToTheDead)
    ),
    "tokens-by-leader": PlantedBug(
        "fencing tokens are counted in memory", NodeComponents(state=services.TokensInMemory)
    ),
    "order-by-hash": PlantedBug(
        "each node chooses another task for a worker", NodeComponents(state=services.OrderByHash)
    ),
}
"""By name."""
