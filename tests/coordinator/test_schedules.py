"""Fixed schedules, for mistakes that random faults hardly ever show."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable
from random import Random
from typing import Any

import pytest

from kingslayer.coordinator.bugs import BUGS, PlantedBug
from kingslayer.coordinator.machine.outcome import REFUSED, RequestOutcome, outcome
from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.raft.contract import RaftRole, RaftTiming, Saved
from kingslayer.coordinator.raft.core import Raft
from kingslayer.coordinator.raft.members import founded
from kingslayer.coordinator.raft.messages import AppendEntries, Install, LogEntry

TIMING = RaftTiming(heartbeat=1, election=10)
TICK_US = 20_000
ENTRIES_MAX = 4
MEMBERS = founded(("one", "two", "three"))


class Patient(Random):
    """Every node waits as long as it may before it asks for votes."""

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        """Return the greatest number."""
        assert stop is not None
        return stop - 1


class Table:
    """Three nodes. Time passes, and messages arrive, only where the schedule says so. Disks are fast."""

    def __init__(self, name: str) -> None:
        bug = BUGS[name] if name else PlantedBug("", NodeComponents())
        self.nodes = {
            number: bug.replica(number, MEMBERS, Saved(), Patient(number), TIMING, bug.parts, ENTRIES_MAX)
            for number in (1, 2, 3)
        }
        self.answers: dict[Hashable, RequestOutcome] = {}
        self.mail: dict[tuple[int, int], list[Any]] = defaultdict(list)
        self.sent: dict[tuple[int, int], list[Any]] = defaultdict(list)
        self._now_us = 0

    def tick(self, number: int, times: int) -> None:
        """Let time pass on one node."""
        for _ in range(times):
            self._now_us += TICK_US
            self.nodes[number].tick()
            self.turn(number)

    def deliver(self, source: int, target: int) -> bool:
        """Deliver what one node has sent to another; return whether there was anything."""
        messages = self.mail.pop((source, target), [])
        for message in messages:
            self.nodes[target].receive(source, message)
            self.turn(target)
        return bool(messages)

    def connect(self, one: int, other: int) -> None:
        """Let two nodes talk until they have nothing more to say."""
        while self.deliver(one, other) or self.deliver(other, one):
            pass

    def elect(self, candidate: int, voter: int) -> bool:
        """Let one node ask for another's vote, after both have lost their leader and all messages are lost.

        Returns:
            Whether it leads. Then its first messages are still on their way.
        """
        self.mail.clear()
        if self.nodes[voter].raft.leader is not None:
            self.tick(voter, TIMING.election)
        for _ in range(5 * TIMING.election):
            self.tick(candidate, 1)
            self.deliver(candidate, voter)
            self.deliver(voter, candidate)
            if self.nodes[candidate].raft.role is RaftRole.LEADER:
                return True
        return False

    def pass_time(self, leader: int) -> None:
        """Let a leader talk to all others for the time of two elections."""
        for _ in range(2 * TIMING.election):
            self.tick(leader, 1)
            for other in self.nodes.keys() - {leader}:
                self.connect(leader, other)

    def write(self, number: int, *command: Any) -> None:
        """Let a client of a node write. Its answer has the command's name."""
        self.nodes[number].write(command[0], command)
        self.turn(number)

    def set(self, number: int, key: str) -> None:
        """Let a client of a node set a key."""
        self.write(number, "set", key, "1", 0, None)

    def turn(self, number: int) -> None:
        """Let a node act on its inputs."""
        for _ in "12":  # the second one is for what follows when the disk is ready
            turn = self.nodes[number].turn(lambda: self._now_us)
            self.nodes[number].stored(turn)
            for target, message in (*turn.now, *turn.promises):
                self.mail[number, target].append(message)
                self.sent[number, target].append(message)
            self.answers.update(turn.answers)


@pytest.mark.parametrize("bug", ["", "commit-of-old-term"])
def test_a_leader_does_not_count_entries_of_earlier_terms(bug: str) -> None:
    """Such an entry can be on a majority and still be replaced; see figure 3.7 of Raft's dissertation."""
    table = Table(bug)
    assert table.elect(1, 2)
    table.set(1, "first")  # nobody else gets it
    assert table.elect(3, 2)
    table.set(3, "second")  # nor this
    assert table.elect(1, 2)  # now both nodes have the first entry
    table.tick(1, 1)
    table.connect(1, 2)
    if table.elect(3, 2):
        table.tick(3, 1)
        table.connect(3, 2)
    has = [{key for key in ("first", "second") if table.nodes[node].state.keys.get(key)} for node in (1, 3)]
    assert ({"first"} in has and {"second"} in has) == bool(bug)


@pytest.mark.parametrize("bug", ["", "read-by-belief", "read-by-lease"])
def test_a_leader_that_was_replaced_answers_no_read(bug: str) -> None:
    """A leader that has not heard of its successor lacks newer commits, and must not answer a read."""
    table = Table(bug)
    assert table.elect(1, 2)
    table.connect(1, 2)
    table.connect(1, 3)
    assert table.elect(3, 2)
    table.connect(3, 2)
    table.set(3, "new")
    table.connect(3, 2)
    table.nodes[1].read("read", lambda state: outcome(200, found=state.keys.get("new") is not None))
    table.tick(1, 1)
    assert table.answers.get("read") == (outcome(200, found=False) if bug else None)


@pytest.mark.parametrize("bug", ["", "leases-end-on-waking"])
def test_a_leader_that_was_paused_ends_no_lease(bug: str) -> None:
    """Its successor knows that the lease was renewed."""
    table = Table(bug)
    assert table.elect(1, 2)
    table.connect(1, 2)
    table.write(1, "grant", 100 * TICK_US)
    table.connect(1, 2)
    table.connect(1, 3)
    (lease,) = table.nodes[1].state.leases.all
    assert table.elect(3, 2)  # the first node is paused
    table.connect(3, 2)
    table.write(3, "renew", lease, None)
    for _ in range(90):
        table.tick(3, 1)
        table.connect(3, 2)
    table.connect(3, 1)
    table.connect(3, 2)
    assert (lease in table.nodes[3].state.leases.all) == (not bug)


@pytest.mark.parametrize("bug", ["", "snapshot-goes-back"])
def test_a_late_snapshot_removes_nothing(bug: str) -> None:
    """A node that got a snapshot and newer entries gets the same snapshot again, and goes on."""
    table = Table(bug)
    assert table.elect(1, 2)
    for number in range(3 * ENTRIES_MAX):
        table.connect(1, 2)
        table.set(1, f"{number}")
    table.pass_time(1)
    late = [message for message in table.sent[1, 3] if isinstance(message, Install)]
    table.set(1, "before")
    table.pass_time(1)
    assert table.nodes[3].state.keys.get("before") is not None
    table.mail[1, 3] += late[:1]
    table.set(1, "after")
    table.pass_time(1)
    assert late
    assert (table.nodes[3].state.keys.get("after") is not None) == (not bug)


@pytest.mark.parametrize("bug", ["", "grant-to-the-dead"])
def test_a_client_that_has_given_up_gets_no_lock(bug: str) -> None:
    """When the holder releases the lock, it is free."""
    table = Table(bug)
    assert table.elect(1, 2)
    table.connect(1, 2)
    table.write(1, "take", "lock", "1", 100 * TICK_US, 0)
    table.connect(1, 2)
    state = table.nodes[1].state
    (lease,) = state.leases.all
    table.write(1, "take", "lock", "2", 100 * TICK_US, TICK_US)
    table.pass_time(1)
    assert table.answers["take"].status == REFUSED
    table.write(1, "revoke", lease)
    table.connect(1, 2)
    assert (state.keys.get("lock") is not None) == bool(bug)


def test_a_node_that_removes_itself_leads_until_that_is_committed() -> None:
    """Of the last two nodes, only this one has the entry. So nobody else can be elected (§4.2.2)."""
    table = Table("")
    assert table.elect(1, 2)
    table.pass_time(1)
    table.write(1, "member", "remove", 3)
    table.pass_time(1)
    table.write(1, "member", "remove", 1)
    table.deliver(1, 2)
    table.deliver(2, 1)
    assert list(table.nodes[1].raft.members.now.members) == [2]
    table.mail.clear()
    table.tick(1, 2 * TIMING.election)
    assert not table.elect(2, 1)
    assert table.elect(1, 2)
    table.pass_time(1)
    assert list(table.nodes[2].state.members.now.members) == [2]
    assert table.nodes[1].is_removed
    assert table.nodes[2].raft.role is RaftRole.LEADER


def test_a_late_flush_confirms_no_newer_write() -> None:
    """An entry was replaced, and came back with the next leader. Its first write says nothing about the last one."""
    old, other = LogEntry(2, 1, b"old"), LogEntry(3, 1, b"other")
    node = Raft(1, MEMBERS, Saved(), Patient(), TIMING)
    for term, entry in ((2, old), (3, other), (4, old)):
        node.step(term - 1, AppendEntries(term, 1, 0, 0, 0, [entry]))
        node.take()
    for waits in (True, True, False):  # a power cut after the second write would leave the other entry
        node.stored()
        node.step(3, AppendEntries(4, 2, 1, 2, 0, ()))
        assert bool(node.take().promises) == waits


def test_the_only_voter_leads_when_its_vote_is_on_the_disk() -> None:
    """Without that it could lead, lose its power, and then vote for another node in the same term."""
    raft = Raft(1, founded(("one",)), Saved(), Patient(1), TIMING)
    for _ in range(TIMING.election):
        raft.tick()
    vote = raft.take().vote
    assert vote is not None
    assert raft.leader is None
    raft.stored_vote(vote)
    assert raft.leader == 1
