"""What a leader sends to a follower that lags."""

from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.members import founded
from kingslayer.coordinator.raft.messages import AppendEntries, AppendReply, Install, Snapshot
from kingslayer.coordinator.raft.replication import STALLS_MAX, Replication


def test_a_lost_snapshot_of_the_whole_log_is_sent_again_without_a_new_entry():
    snapshot = Snapshot(1, 10, b"")
    replication = Replication(1, 1, RaftLog(base=10, base_term=1), founded(["n1:1", "n2:1"]))
    follower = replication.nodes[2]
    follower.next = 1
    assert type(replication.next_message(2, 10, snapshot)) is Install

    for _ in range(STALLS_MAX + 1):
        assert replication.next_message(2, 10, snapshot) is None
        follower.resend_lost()
    assert replication.next_message(2, 10, snapshot) == AppendEntries(1, 0, 10, 1, 10, [])
    assert replication.next_message(2, 10, snapshot) is None

    replication.on_reply(2, AppendReply(1, 0, 0, 0, 10))
    assert type(replication.next_message(2, 10, snapshot)) is Install
