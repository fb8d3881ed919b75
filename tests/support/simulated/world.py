"""A cluster of coordinator nodes in one process: simulated links, disks and clocks, all drawn from one seed.

The nodes are real (`Replica`). Time passes only from one event to the next, so a run replays exactly.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Any, Final, Protocol

from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.node.messages import ForwardedWrites
from kingslayer.coordinator.node.parts import NodeComponents, monotonic_us
from kingslayer.coordinator.node.replica import Replica, StepOutput
from kingslayer.coordinator.raft.contract import RaftRole, RaftTiming, Saved
from kingslayer.coordinator.raft.members import Change, Configuration, founded
from kingslayer.coordinator.raft.messages import TakeOver
from tests.support.simulated.invariants import Invariants

TICK_US: Final = 20_000
WAKING_US: Final = 2_000


class Timer(Protocol):
    """Calls functions later."""

    def now_us(self) -> int:
        """Return the time."""

    def later(self, delay_us: int, call: Callable[..., None], *arguments: Any) -> None:
        """Call a function after a delay."""


class Heap:
    """A Timer for simulations without an event loop."""

    def __init__(self) -> None:
        self._now = 0
        self._events: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._numbers = count()

    def now_us(self) -> int:
        return self._now

    def later(self, delay_us: int, call: Callable[..., None], *arguments: Any) -> None:
        heappush(self._events, (self._now + delay_us, next(self._numbers), call, arguments))

    def run(self, events: int) -> None:
        """Handle so many events."""
        for _ in range(events):
            self._now, _, call, arguments = heappop(self._events)
            call(*arguments)


class Disk:
    """What a node has written. Only what was flushed survives a power cut for certain."""

    def __init__(self) -> None:
        self.saved = Saved()
        self._unflushed: list[StepOutput] = []

    @property
    def last(self) -> int:
        """The index of the last entry."""
        _, entries, snapshot = self.saved
        return entries[-1].index if entries else 0 if snapshot is None else snapshot.index

    def write(self, turn: StepOutput) -> None:
        """Write a vote and entries, without a flush."""
        self._unflushed.append(turn)

    def flush(self, writes: int) -> None:
        """Make the oldest writes safe."""
        for turn in self._unflushed[:writes]:
            vote, entries, snapshot = self.saved
            if turn.snapshot is not None:
                snapshot, entries = turn.snapshot, ()
            base, entries = 0 if snapshot is None else snapshot.index, list(entries)
            for entry in turn.entries:  # one turn can replace an entry twice
                entries[entry.index - base - 1 :] = [entry]
            self.saved = Saved(turn.vote or vote, entries, snapshot)
        del self._unflushed[:writes]

    def lose(self, random: Random) -> None:
        """Cut the power: some of the writes that were not flushed are lost."""
        self.flush(random.randint(0, len(self._unflushed)))
        self._unflushed.clear()

    def keep(self) -> None:
        """End the process only: the operating system writes the rest."""
        self.flush(len(self._unflushed))


class Node:
    """One node: a replica while it is up, and what outlives it."""

    def __init__(self, number: int, random: Random) -> None:
        self.number = number
        self.disk = Disk()
        self.replica: Replica | None = None
        self.start = 0
        self.frozen_until = 0
        self.writing: list[StepOutput] = []
        self.is_flushing = False
        self.clock_zero_us = random.randrange(10**12)
        self.wall_skew_us = 0
        self.leads = False
        self.members = Configuration()
        self.is_leaving = False


class World:
    """A cluster.

    Args:
        random: draws everything.
        parts: the classes of the nodes.
        answer: called with each client that gets an outcome.
    """

    def __init__(
        self,
        random: Random,
        timer: Timer,
        parts: NodeComponents,
        replica_type: type[Replica] = Replica,
        answer: Callable[[Hashable, RequestOutcome], None] = lambda client, outcome: None,
    ) -> None:
        self.random = random
        self.timer = timer
        self.parts = parts
        self._replica_type = replica_type
        self._answer = answer
        self._first = founded(f"n{number}:1" for number in range(1, random.choice((3, 3, 4, 5, 5)) + 1))
        self.nodes = [Node(number, random) for number in self._first.members]
        self._by_number = {node.number: node for node in self.nodes}
        self.invariants = Invariants()
        self.cut: set[tuple[int, int]] = set()
        self.trace: list[str] = []
        self.on_moment: Callable[[str, Node], None] = lambda moment, node: None
        self.watching: list[Callable[[Node, StepOutput], None]] = []
        # Variety finds more than volume, so each run draws its own habits.
        self._timing = RaftTiming(heartbeat=random.choice((1, 2)), election=random.choice((4, 6, 10)))
        self.election_us = self._timing.election * TICK_US
        self._delay_us = self.election_us // random.choice((10, 50, 400))
        self._trouble = random.choice((0.0, 0.01, 0.1))
        self._late_us = self.election_us * random.choice((1, 5))
        self._flush_us = self.election_us // random.choice((3, 8, 50, 400))
        self._entries_max = random.choice((10, 50, 10_000))
        for node in self.nodes:
            self.boot(node)

    def say(self, text: str) -> None:
        """Add a line to the trace."""
        self.trace.append(f"{self.timer.now_us() / 1e6:9.4f} s  {text}")

    # Nodes

    @property
    def leaders(self) -> list[Node]:
        """The nodes that take themselves for the leader."""
        return [node for node in self.nodes if node.replica and node.replica.raft.role is RaftRole.LEADER]

    def boot(self, node: Node) -> None:
        """Start a node with what is on its disk, unless it was removed for good."""
        if node not in self.nodes:
            return
        node.start += 1
        node.writing, node.is_flushing, node.leads = [], False, False
        first = self._first if node.number in self._first.members else Configuration()
        saved = node.disk.saved
        node.replica = self._replica_type(
            node.number, first, saved, self.random, self._timing, self.parts, self._entries_max
        )
        self.invariants.started(node.number)
        self.say(f"n{node.number} starts in term {saved.vote.term} with {node.disk.last} entries")
        self.timer.later(self.random.randrange(TICK_US), self._tick, node, node.start)

    def stop(self, node: Node, *, power: bool) -> None:
        """Kill a node's process, or cut its power."""
        if node.replica is None:
            return
        if power:
            node.disk.lose(self.random)
        else:
            node.disk.keep()
        node.replica = None
        self.say(f"n{node.number} {'loses its power' if power else 'is killed'}")

    def change_members(self, change: Change) -> None:
        """Ask everybody who takes itself for the leader to change the members."""
        for node in self.leaders:
            if node.replica is not None and self.runs(node, node.start, self.change_members, change):
                self.say(f"n{node.number} is asked to {' '.join(map(str, change))}")
                node.replica.raft.change_members(change)
                self.turn(node)

    def _meet(self, members: Configuration) -> None:
        """Start the members that are new, and end those that were removed, some later than others.

        Clients may add members that have an IP address. These have no servers.
        """
        for number in [one for one in members.members if one not in self._by_number]:
            if members.members[number].address[0].isdigit():
                continue
            node = self._by_number[number] = Node(number, self.random)
            self.nodes.append(node)
            self.timer.later(self.random.randrange(self.election_us), self.boot, node)
        for node in self.nodes:
            if node.number in members.former and not node.is_leaving:
                node.is_leaving = True
                self.timer.later(self.random.randrange(10 * self.election_us), self._remove, node)

    def _remove(self, node: Node) -> None:
        self.stop(node, power=False)
        self.nodes.remove(node)

    def freeze(self, node: Node, for_us: int) -> None:
        """Pause a node's process."""
        node.frozen_until = self.timer.now_us() + for_us
        self.say(f"n{node.number} is paused for {for_us / 1e6:.2f} s")

    def now_of(self, node: Node) -> int:
        """Return what a node's clock shows."""
        offset = node.clock_zero_us if self.parts.now_us is monotonic_us else node.wall_skew_us
        return self.timer.now_us() + offset

    def runs(self, node: Node, start: int, call: Callable[..., None], *arguments: Any) -> bool:
        """Say whether an event reaches a node now. If the node is paused, the event comes again afterwards."""
        if node.replica is None or node.start != start:
            return False
        if node.frozen_until and (wait := node.frozen_until - self.timer.now_us()) > 0:
            # A process that wakes reads its connections in any order.
            self.timer.later(wait + self.random.randrange(WAKING_US), call, *arguments)
            return False
        return True

    def _tick(self, node: Node, start: int) -> None:
        if self.runs(node, start, self._tick, node, start):
            assert node.replica is not None
            node.replica.tick()
            self.timer.later(TICK_US, self._tick, node, start)
            if not node.replica.only_follows:
                self.turn(node)

    def turn(self, node: Node) -> None:
        """Do what follows from a node's inputs."""
        replica = node.replica
        assert replica is not None
        turn = replica.turn(lambda: self.now_of(node))
        self.invariants.check(node.number, replica, turn)
        if node.leads != (replica.raft.role is RaftRole.LEADER):
            self._tell_role(node, replica)
        members = replica.raft.members.committed(replica.raft.commit)
        if members is not node.members:
            node.members = members
            self._meet(members)
        if turn.vote or turn.entries or turn.promises:
            if turn.vote and turn.vote.voted_for:
                self.say(f"n{node.number} votes for n{turn.vote.voted_for} in term {turn.vote.term}")
                self.on_moment("votes", node)
            node.disk.write(turn)
            node.writing.append(turn)
            self._flush(node)
        for target, message in turn.now:
            self._send(node, target, message)
        for client, outcome in turn.answers:
            self._answer(client, outcome)
        if turn.changes is None or turn.changes:
            for tell in self.watching:
                tell(node, turn)

    def _tell_role(self, node: Node, replica: Replica) -> None:
        raft = replica.raft
        node.leads = not node.leads
        if node.leads:
            self.say(f"n{node.number} leads term {raft.term}, with {raft.log.last} entries")
            self.on_moment("leads", node)
        else:
            self.say(f"n{node.number} leads no longer, and is in term {raft.term}")

    def _flush(self, node: Node) -> None:
        if not node.is_flushing and node.writing:
            node.is_flushing = True
            writing, node.writing = node.writing, []
            delay = int(self.random.random() * self._flush_us) + 1
            self.timer.later(delay, self._flushed, node, node.start, writing)

    def _flushed(self, node: Node, start: int, written: list[StepOutput]) -> None:
        if not self.runs(node, start, self._flushed, node, start, written):
            return
        assert node.replica is not None
        node.disk.flush(len(written))
        node.is_flushing = False
        for turn in written:
            node.replica.stored(turn)
            for target, message in turn.promises:
                self._send(node, target, message)
        self._flush(node)
        if not node.replica.only_follows:
            self.turn(node)

    # Links

    def _send(self, node: Node, target: int, message: Any) -> None:
        self.invariants.sent(node.number, target, message)
        if isinstance(message, TakeOver):
            self.on_moment("hands over", node)
        if (node.number, target) in self.cut:
            return
        delay = self.random.random() * self._delay_us
        if self.random.random() < self._trouble:
            trouble = self.random.choice(("lost", "late", "twice"))
            if trouble == "lost":
                return
            # A forwarded request arrives once at most; TCP sees to that. Raft bears everything.
            if trouble == "twice" and not isinstance(message, ForwardedWrites):
                self._deliver(delay, node, target, message)
            delay += self.random.random() * self._late_us
        self._deliver(delay, node, target, message)

    def _deliver(self, delay: float, node: Node, target: int, message: Any) -> None:
        receiver = self._by_number.get(target)
        if receiver is not None:
            self.timer.later(int(delay) + 1, self._receive, receiver, receiver.start, node.number, message)

    def _receive(self, node: Node, start: int, source: int, message: Any) -> None:
        if (source, node.number) not in self.cut and self.runs(
            node, start, self._receive, node, start, source, message
        ):
            assert node.replica is not None
            node.replica.receive(source, message)
            self.turn(node)
