"""A node that starts again applies its log again, and must carry out no request a second time."""

from __future__ import annotations

from random import Random

from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.raft.contract import RaftTiming, Saved, Vote
from kingslayer.coordinator.raft.members import LEARNER, founded


def work(replica: Replica) -> Replica:
    """Let the only voter of a cluster do all that it has to."""
    for _ in range(100):
        replica.tick()
        replica.stored(replica.turn(lambda: 0))
    return replica


def started(saved: Saved) -> Replica:
    """Return the only voter, some time after its start."""
    return work(Replica(1, founded(["127.0.0.1:1"]), saved, Random(1), RaftTiming(), NodeComponents()))


def test_a_member_that_has_left_is_not_added_again() -> None:
    """In the snapshot, its request to join still waits. Only the entries after it say that it was carried out."""
    node = started(Saved(Vote(), [], None))
    node.write("client", ["member", "add", "127.0.0.1:2", LEARNER])
    while node.state.members.next_change is None:
        node.stored(node.turn(lambda: 0))
    node.raft.compact(node.state.dump(), 0)
    work(node).write("client", ["member", "remove", 2])
    raft = work(node).raft
    again = started(Saved(Vote(raft.term, 1), [*raft.log.between(0, raft.log.last)], raft.snapshot))
    assert (again.state.members.now.last_id, [*again.state.members.now.members]) == (2, [1])
