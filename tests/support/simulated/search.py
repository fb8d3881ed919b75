"""Many short simulations of Raft alone, until one breaks an invariant."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any, Final
from unittest.mock import patch

from kingslayer.coordinator.bugs import BUGS
from kingslayer.coordinator.node.messages import RequestMessage
from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.node.replica import Replica, StepOutput
from kingslayer.coordinator.raft import replication
from kingslayer.coordinator.raft.messages import Message
from tests.support.simulated.faults import Faults
from tests.support.simulated.invariants import Violation
from tests.support.simulated.world import Heap, World

EVENTS_PER_RUN: Final = 5_000
TRACE_LINES: Final = 60
LIMITS: Final = ("ENTRIES_MAX", "UNANSWERED_MAX")
"""Half of the runs have small ones: the logs here are too short to reach those of real nodes."""


class RaftOnly(Replica):
    """A node without a state and without clients: several times faster."""

    def tick(self) -> None:
        self.raft.tick()

    def receive(self, source: int, message: Message | RequestMessage) -> None:
        self.raft.step(source, message)  # type: ignore[arg-type]

    def turn(self, now_us: Callable[[], int]) -> StepOutput:
        effects = self.raft.take()
        if self.raft.commit - self.raft.log.base > self._entries_max:
            self.raft.compact(self.state.dump(), self._entries_max // 2)
        return StepOutput(effects.vote, effects.entries, effects.snapshot, *self.parts.order(effects), (), ())


class _Writers:
    """Add entries all the time, wherever a node takes itself for the leader."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._random = world.random
        self._pause_us = world.election_us // self._random.choice((2, 6, 20))
        self._number = 0
        self._write()

    def _write(self) -> None:
        for node in self._world.leaders:
            if node.replica is not None and node.frozen_until <= self._world.timer.now_us():
                self._number += 1
                node.replica.raft.propose(b"%d" % self._number)
                self._world.turn(node)
        self._world.timer.later(self._random.randrange(2 * self._pause_us), self._write)


def search(events: int, seed: int, bug: str = "") -> str | None:
    """Simulate clusters, each with its own habits and faults.

    Returns:
        The first violation with its trace; None if there was none in so many events.
    """
    parts = BUGS[bug].parts if bug else NodeComponents()
    for number in range(max(1, events // EVENTS_PER_RUN)):
        name = f"{seed}/{number}"
        timer = Heap()
        world = World(Random(name), timer, parts, RaftOnly)
        faults = Faults(world)
        _Writers(world)
        limits: dict[str, Any] = {
            limit: Random(f"{name} {limit}").choice((8, getattr(replication, limit))) for limit in LIMITS
        }
        try:
            with patch.multiple(replication, **limits):
                timer.run(EVENTS_PER_RUN)
                faults.end()
                _settle(world, timer)
        except (Violation, AssertionError, IndexError) as error:
            return "\n".join([*world.trace[-TRACE_LINES:], f"seed {seed}, after {number} runs: {error!r}"])
    return None


def _settle(world: World, timer: Heap) -> None:
    """Wait until all nodes have applied new entries. Without faults, they must."""
    newest = max(node.disk.last for node in world.nodes)
    end_us = timer.now_us() + 100 * world.election_us
    while timer.now_us() < end_us:
        timer.run(100)
        if all(
            node.is_leaving or (node.replica is not None and node.replica.raft.commit > newest) for node in world.nodes
        ):
            return
    raise Violation("progress: for the time of a hundred elections there was no fault, and a node applied no new entry")
