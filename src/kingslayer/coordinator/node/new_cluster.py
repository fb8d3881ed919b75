"""`--force-new-cluster`: a node whose majority is lost for good goes on alone."""

from __future__ import annotations

from dataclasses import replace

from kingslayer.coordinator.node.disk import DiskWrite, NodeFile
from kingslayer.coordinator.raft.contract import Saved, Vote
from kingslayer.coordinator.raft.members import Configuration, Configurations, RaftMember
from kingslayer.coordinator.raft.messages import LogEntry


def force_new_cluster(disk: NodeFile, me: int, address: str, first: Configuration) -> Saved:
    """Append a configuration in which this node is the only member, and return what is on the disk then.

    This breaks Raft's rules: writes that only the lost nodes had are gone, and those nodes must never run again.

    Args:
        disk: the node's file.
        me, address: the id and the address of the node.
        first: the members before the first entry of the log.
    """
    saved = disk.recovered.saved
    before = Configurations(me, first, saved).now
    alone = replace(before, last_id=max(before.last_id, me), members={me: RaftMember(address)})
    last_index = (saved.snapshot.index if saved.snapshot else 0) + len(saved.entries)
    vote = Vote(saved.vote.term + 1, me)
    entry = LogEntry(vote.term, last_index + 1, alone.encode())
    disk.write([DiskWrite(vote, [entry])])
    return Saved(vote, [*saved.entries, entry], saved.snapshot)
