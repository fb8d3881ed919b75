"""The servers of the system `memory`: a leader replicates the coordinator's state machine, without any waiting.

A leader and the nodes that are connected to it form a *group*. A group serves only while it has a majority of all
nodes. Whenever a link or a node changes, the groups are formed again:

- A leader stays if it still has a majority and meets no newer term.
- Otherwise a node with a majority of votes is elected. A node votes only for one whose copy is at least as new as its
  own.

The nodes of a group share one machine, so a command is applied only once. Nodes that drop out of the group keep a
snapshot of it. Any two majorities share a node. So there is one group at a time, and its machine has every command that
took effect: the services are linearizable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from itertools import count
from random import Random
from typing import Any, Final

from kingslayer.api.protocols import NodeStatus
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.raft.members import founded

FOLLOWERS: Final = ("forward", "redirect", "refuse")
"""What a follower does with a request: it passes it on, it names the leader, or it only says that it does not lead."""


class ReplicaGroup:
    """A leader and its followers."""

    __slots__ = ("leader", "members", "revision")

    def __init__(self, leader: MemoryReplica, members: Sequence[MemoryReplica]) -> None:
        self.leader = leader
        self.revision = leader.revision
        self.members = members


class MemoryReplica:
    """The state of one node: on its disk the machine and the term; in its memory role, leader and group.

    Attributes:
        difference: between its digest and that of its machine. Only a bug makes one.
    """

    __slots__ = ("difference", "group", "leader", "machine", "node", "revision", "role", "synced", "term")

    machine: MemoryMachine

    def __init__(self, node: MemoryNode) -> None:
        self.node = node
        self.difference = 0
        self.term = 0
        self.synced = 0  # the term of the last group that the node was in
        self.revision = 0
        self.role = "follower"
        self.leader: str | None = None
        self.group: ReplicaGroup | None = None

    @property
    def newness(self) -> tuple[int, int]:
        """How up to date this copy is. Elections compare it as Raft compares the last term and index of logs."""
        return (self.synced, self.revision)

    def leave(self) -> None:
        """Leave the group. A dead server also forgets what was in its memory."""
        if self.group is not None:
            self.revision = self.group.revision
            self.group = None
        if self.node.dead():
            self.role = "follower"
            self.leader = None

    def status(self) -> NodeStatus:
        revision = self.group.revision if self.group else self.revision
        return NodeStatus(role=self.role, term=self.term, leader=self.leader, revision=revision, atomic=True)


class Replicas:
    """The replicas of all nodes, and the operations on them.

    Args:
        nodes: the nodes of one network.
        random: decides who is elected if several nodes could be.

    Attributes:
        followers: one of FOLLOWERS.
        numbers: for requests to the machine.
        outcomes: the outcomes of the requests whose clients still wait, by their numbers. None: there is no outcome
            yet.
    """

    def __init__(self, nodes: Sequence[MemoryNode], random: Random) -> None:
        self.network = nodes[0].network
        self.random = random
        self.followers = FOLLOWERS[0]
        self.quorum = len(nodes) // 2 + 1
        self._term = 0  # of the last election: each term has one leader, so `newness` tells copies apart
        self._replicas = {node.name: MemoryReplica(node) for node in nodes}
        self.network.watcher = self.regroup
        self.numbers = count()
        self.outcomes: dict[int, RequestOutcome | None] = {}
        self.install(MemoryMachine(random))

    def install(self, machine: MemoryMachine) -> None:
        """Give all nodes a new machine, before they start."""
        machine.members.now = founded(self._replicas)
        for replica in self.all:
            replica.machine = machine

    def __getitem__(self, name: str) -> MemoryReplica:
        return self._replicas[name]

    @property
    def all(self) -> Collection[MemoryReplica]:
        """Every node's replica."""
        return self._replicas.values()

    def apply(self, replica: MemoryReplica, *requests: Sequence[Any]) -> MemoryMachine:
        """Bring the group's machine to the time of the event loop, apply the requests, and return the machine."""
        machine = replica.machine
        digest_before = replica.machine.digest
        machine.asked = replica
        now_us = round(asyncio.get_running_loop().time() * 1e6)
        results = machine.apply(now_us, requests)

        if results or machine.digest != digest_before:
            # Nothing waits for replication here, so a requested change of the members takes effect at once.
            if (change := machine.members.next_change) is not None:
                results += machine.configure(machine.members.now.after(change))
            for number, outcome in results:
                if number in self.outcomes:  # its client is still waiting
                    self.outcomes[number] = outcome
            machine.keys.take_new()  # discard the list of new changes, which polling watches do not use
            assert replica.group is not None
            self.count_entry(replica.group)
        return machine

    def count_entry(self, group: ReplicaGroup) -> None:
        """Note that the group's machine has changed."""
        group.revision += 1

    def regroup(self) -> None:
        """Form the groups again, after a link or a node has changed."""
        for replica in self.all:
            replica.leave()

        running = [replica for replica in self.all if replica.node.running]
        # Existing leaders try to keep their groups, the newest term first.
        leaders = [replica for replica in running if replica.role == "leader"]
        for leader in sorted(leaders, key=lambda replica: -replica.term):
            if leader.group is None:
                self._stay(leader, running)

        # The remaining nodes campaign in a random order.
        for candidate in self.random.sample(running, len(running)):
            if candidate.group is None and candidate.role != "leader":
                self._campaign(candidate, running)

    def _stay(self, leader: MemoryReplica, running: Sequence[MemoryReplica]) -> None:
        """Keep a leader that has a majority. A leader that meets a newer term steps down."""
        linked = [replica for replica in running if leader.node.linked(replica.node)]
        if any(replica.term > leader.term for replica in linked):
            leader.role = "follower"
            leader.leader = None
            return
        members = [replica for replica in linked if replica.group is None]
        if len(members) >= self.quorum:
            self._form(leader, members)

    def _campaign(self, candidate: MemoryReplica, running: Sequence[MemoryReplica]) -> None:
        """Elect a node if it has a majority of votes; if not, it knows no leader."""
        members = [replica for replica in running if replica.group is None and candidate.node.linked(replica.node)]
        votes = [replica for replica in members if replica.newness <= candidate.newness]
        if len(votes) < self.quorum:
            candidate.role = "candidate"
            candidate.leader = None
            return
        self._term += 1
        candidate.term = self._term
        candidate.node.note(f"term {candidate.term}: elected by {' '.join(voter.node.name for voter in votes)}")
        self._form(candidate, members)

    def _form(self, leader: MemoryReplica, members: Sequence[MemoryReplica]) -> None:
        """Give the leader's machine to every member, and form the group."""
        group = ReplicaGroup(leader, members)
        for member in members:
            member.term = leader.term
            member.synced = member.term
            member.role = "leader" if member is leader else "follower"
            member.leader = leader.node.name
            member.group = group
            member.machine = leader.machine

        # Replicas outside the group must stop sharing its machine, so they get a snapshot.
        if outsiders := [
            replica for replica in self.all if replica.machine is leader.machine and replica.group is not group
        ]:
            snapshot = leader.machine.copy()
            for replica in outsiders:
                replica.machine = snapshot
