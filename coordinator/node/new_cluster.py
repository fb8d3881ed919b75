"""`--force-new-cluster`: a node whose majority is lost for good goes on alone."""

from __future__ import annotations

from dataclasses import replace

from kingslayer.coordinator.node.disk import Disk, Write
from kingslayer.coordinator.raft.contract import Saved, Vote
from kingslayer.coordinator.raft.members import Configuration, Member, Members
from kingslayer.coordinator.raft.messages import Entry


def force_new_cluster(disk: Disk, me: int, address: str, first: Configuration) -> Saved:
    """Append a configuration in which this node is the only member, and return what is on the disk then.

    This breaks Raft's rules: writes that only the lost nodes had are gone, and those nodes must never run again.

    Args:
        disk: the node's file.
        me, address: the id and the address of the node.
        first: the members before the first entry of the log.
    """
    saved = disk.recovered.saved
    before = Members(me, first, saved).now
    alone = replace(before, last_id=max(before.last_id, me), members={me: Member(address)})
    last = (saved.snapshot.index if saved.snapshot else 0) + len(saved.entries)
    vote = Vote(saved.vote.term + 1, me)
    entry = Entry(vote.term, last + 1, alone.encode())
    disk.write([Write(vote, [entry])])
    return Saved(vote, [*saved.entries, entry], saved.snapshot)
