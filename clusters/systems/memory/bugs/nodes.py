"""Bugs that show in what the nodes say of themselves: their status, their digests and their logs."""

from __future__ import annotations

from typing import Final

from kingslayer.clusters.systems.memory.replicas import ReplicaGroup, Replicas

MISHAP: Final = 0.2
"""How often a replica skips an entry."""


class TwoNodesLead(Replicas):
    """Sometimes a follower also reports that it leads, until the network changes again."""

    def regroup(self) -> None:
        super().regroup()
        followers = [replica for replica in self.all if replica.group is not None and replica.role == "follower"]
        if followers and self.random.random() < 0.5:
            usurper = self.random.choice(followers)
            usurper.role = "leader"
            usurper.leader = usurper.node.name


class TermForgotten(Replicas):
    """A node that is cut off from the majority forgets its term."""

    def regroup(self) -> None:
        super().regroup()
        for replica in self.all:
            if replica.group is None and replica.node.running:
                replica.term = 0


class SkippedEntry(Replicas):
    """Sometimes a replica skips an entry, and goes on as if it had applied it."""

    def count_entry(self, group: ReplicaGroup) -> None:
        super().count_entry(group)
        if self.random.random() < MISHAP:
            # The group's nodes share one state machine, so imitate the skip by changing one node's digest.
            self.random.choice(group.members).difference = group.revision


class Panics(Replicas):
    """A newly elected leader writes a panic to its log, and goes on."""

    def regroup(self) -> None:
        terms = {replica.node.name: replica.term for replica in self.all}
        super().regroup()
        for replica in self.all:
            if replica.role == "leader" and replica.term > terms[replica.node.name]:
                replica.node.log("panic: runtime error: index out of range [3] with length 3")


NODE_BUGS: Final = {
    "two-nodes-lead": TwoNodesLead,
    "term-forgotten": TermForgotten,
    "skipped-entry": SkippedEntry,
    "panics": Panics,
}
