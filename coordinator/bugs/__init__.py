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
from kingslayer.coordinator.node.parts import Parts
from kingslayer.coordinator.node.replica import Replica


class Bug(NamedTuple):
    """A bug.

    Attributes:
        summary: what goes wrong, as one line.
        parts, replica: the implementations that nodes with this bug use.
    """

    summary: str
    parts: Parts
    replica: type[Replica] = Replica


BUGS: Final[Mapping[str, Bug]] = {
    "vote-not-kept": Bug("a node answers a vote before it is on its disk", Parts(order=promises.votes_at_once)),
    "vote-forgotten": Bug(
        "a node that becomes a follower forgets its vote of this term", Parts(raft=votes.VoteForgotten)
    ),
    "votes-counted-by-number": Bug(
        "a candidate counts a vote twice if it comes twice", Parts(votes=votes.CountedByNumber)
    ),
    "vote-by-length": Bug("the longer log gets the vote, not the newer one", Parts(votes=votes.ByLength)),
    "commit-of-old-term": Bug(
        "a new leader commits entries of earlier terms by counting (figure 3.7 of the dissertation)",
        Parts(raft=commits.NoFirstEntry, replication=commits.CountsOldTerms),
    ),
    "commit-unchecked": Bug(
        "a follower takes over the commit index beyond what it has compared", Parts(raft=commits.CommitUnchecked)
    ),
    "tail-kept": Bug("after a conflict the old leader's further entries stay", Parts(log=logs.TailKept)),
    "append-truncates": Bug("a late message removes newer entries", Parts(log=logs.AppendTruncates)),
    "learner-elected": Bug("a node that has no vote yet is elected", Parts(members=members.LearnerElected)),
    "commit-on-fewer": Bug(
        "a leader that has removed itself still counts for a majority", Parts(replication=members.CommitOnFewer)
    ),
    "snapshot-without-members": Bug(
        "a node that reads or gets a snapshot returns to the members of its first start",
        Parts(members=members.SnapshotWithoutMembers),
    ),
    "two-changes-at-once": Bug(
        "a leader changes the members before the change before that is committed",
        Parts(members=members.TwoChangesAtOnce),
    ),
    "members-not-rolled-back": Bug(
        "a change of the members stays in force after its entry was replaced", Parts(members=members.NotRolledBack)
    ),
    "answer-by-index": Bug(
        "a write is acknowledged when another leader's entry takes its place", Parts(writes=promises.AnswerByIndex)
    ),
    "ack-before-flush": Bug(
        "a follower acknowledges entries before they are on its disk",
        Parts(order=promises.entries_at_once, disk=disks.NeverFlushed),
    ),
    "damage-taken-for-the-end": Bug(
        "a node takes a damaged record for the end of its log", Parts(disk=disks.DamageTakenForTheEnd)
    ),
    "snapshot-goes-back": Bug("a late snapshot replaces a newer log", Parts(log=snapshots.GoesBack)),
    "snapshot-merges": Bug("a node that gets a snapshot keeps what was removed", Parts(), snapshots.Merges),
    "snapshot-without-leases": Bug(
        "snapshots lack the leases, so their keys never end", Parts(state=snapshots.WithoutLeases)
    ),
    "forwarded-twice": Bug(
        "a node sends a request again when the leader changes, and both are carried out",
        Parts(writes=promises.ForwardedTwice),
    ),
    "read-by-belief": Bug("a leader answers reads without asking anybody", Parts(confirmations=reads.ByBelief)),
    "read-too-early": Bug(
        "a new leader answers reads before it knows all committed entries", Parts(raft=reads.TooEarly)
    ),
    "read-by-lease": Bug(
        "a leader answers reads by a lease that a pause does not end", Parts(confirmations=reads.ByLease)
    ),
    "lease-by-wall-clock": Bug(
        "leases end by the time of day", Parts(now_us=clocks.time_of_day_us, clock=clocks.PausesCount)
    ),
    "leases-end-on-waking": Bug(
        "a leader that was paused ends leases that others have renewed meanwhile",
        Parts(clock=clocks.PausesCount),
        clocks.EndsLeasesItself,
    ),
    "new-leader-new-time": Bug("a new leader counts the time by its own clock", Parts(clock=clocks.OwnTime)),
    "status-from-memory": Bug(
        "a node answers from its memory, such as who leads an election", Parts(reads=reads.StatusFromMemory)
    ),
    "watch-from-here": Bug(
        "a watch begins at what the node has, not where it was asked to", Parts(watch=reads.WatchFromHere)
    ),
    "grant-to-the-dead": Bug("a client that has given up still gets the lock", Parts(state=services.GrantToTheDead)),
    "tokens-by-leader": Bug("fencing tokens are counted in memory", Parts(state=services.TokensInMemory)),
    "order-by-hash": Bug("each node chooses another task for a worker", Parts(state=services.OrderByHash)),
}
"""By name."""
