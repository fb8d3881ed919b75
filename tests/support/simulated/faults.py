"""Random faults for a simulated cluster. Some strike at once where they hurt most."""

from __future__ import annotations

from collections.abc import Callable

from kingslayer.coordinator.raft.members import JOINING, LEARNER
from tests.support.simulated.world import Node, World


class Faults:
    """Faults in a world, until the end. Each run draws which kinds there are, and how often they strike.

    Args:
        world: where they strike.
        rarity: a greater number leaves more time between them.
        changes_members: whether nodes leave and join.
    """

    def __init__(self, world: World, rarity: int = 1, *, changes_members: bool = True) -> None:
        self._world = world
        self._random = world.random
        kinds: list[Callable[[Node], None]] = [self._kill, self._cut_power, self._pause, self._isolate, self._split,
                                               self._hand_over, self._set_clock, self._change_members]  # fmt: skip
        self._kinds = self._random.sample(kinds, self._random.choice((1, 2, len(kinds))))
        self._between_us = rarity * world.election_us * self._random.choice((1, 2, 4)) // 2
        self._down_us = world.election_us * self._random.choice((1, 5, 5))
        self._aim = self._random.choice((0.0, 0.3, 0.7))
        self._at_leaders = self._random.choice((0.0, 0.9, 0.9))
        self._together = self._random.choice((0.0, 0.5, 1.0))
        self._is_over = False
        self._added = 0
        self._changes = self._random.choice((1, 3)) if changes_members else 0
        world.on_moment = self._on_moment
        self._next()

    def end(self) -> None:
        """Heal everything, and stop."""
        self._is_over = True
        self._world.cut = set()
        for node in self._world.nodes:
            node.frozen_until = 0

    def _next(self) -> None:
        self._world.timer.later(self._random.randrange(2 * self._between_us), self._strike)

    def _strike(self) -> None:
        node = self._random.choice(self._world.nodes)
        if self._random.random() < self._at_leaders:
            node = self._random.choice(self._world.leaders or [node])
        self._do(node)
        self._next()

    def _do(self, node: Node) -> None:
        if not self._is_over:
            self._random.choice(self._kinds)(node)

    def _on_moment(self, moment: str, node: Node) -> None:
        if self._random.random() < self._aim:
            delay = self._random.choice((1, 1_000, 20_000))
            self._world.timer.later(delay, self._do, node)

    def _kill(self, node: Node) -> None:
        self._stop(node, power=False)

    def _cut_power(self, node: Node) -> None:
        """Cut the power of a node, and at times of others at the same moment."""
        for other in self._world.nodes:
            if other is node or self._random.random() < self._together:
                self._stop(other, power=True)

    def _stop(self, node: Node, *, power: bool) -> None:
        if node.replica is not None:
            self._world.stop(node, power=power)
            self._world.timer.later(self._random.randrange(self._down_us), self._world.boot, node)

    def _pause(self, node: Node) -> None:
        self._world.freeze(node, self._random.randrange(self._down_us))

    def _isolate(self, node: Node) -> None:
        """Cut a node off; at times in one direction only."""
        others = [other.number for other in self._world.nodes if other is not node]
        away = {(node.number, other) for other in others}
        back = {(other, node.number) for other in others}
        self._cut(self._random.choice((away, back, away | back, away | back)), f"n{node.number} is cut off")

    def _split(self, node: Node) -> None:
        """Cut half of the links, at random."""
        numbers = [other.number for other in self._world.nodes]
        links = {(one, other) for one in numbers for other in numbers if one != other}
        self._cut({link for link in sorted(links) if self._random.random() < 0.5}, "half of the links are cut")

    def _cut(self, links: set[tuple[int, int]], text: str) -> None:
        world = self._world
        world.cut = links
        world.say(text)

        def heal() -> None:
            if world.cut is links:
                world.cut = set()
                world.say("all links work again")

        world.timer.later(self._random.randrange(self._down_us), heal)

    def _hand_over(self, node: Node) -> None:
        for leader in self._world.nodes:
            if leader.replica is not None:
                leader.replica.raft.hand_over()

    def _set_clock(self, node: Node) -> None:
        """Set the time of day. A correct node does not look at it."""
        node.wall_skew_us = self._random.randrange(-10_000_000, 10_000_000)
        self._world.say(f"the clock of n{node.number} is set to {node.wall_skew_us / 1e6:+.1f} s")

    def _change_members(self, node: Node) -> None:
        """Ask for some changes of the members at once. A correct leader makes one of them."""
        size = len(self._world.nodes)
        for other in self._random.sample(self._world.nodes, min(self._changes, size)):
            if size > 2 and self._random.random() < size / 8:
                self._world.change_members(("remove", other.number))
            else:
                self._added += 1
                role = self._random.choice((JOINING, JOINING, LEARNER))
                self._world.change_members(("add", f"added{self._added}", role))
