"""The search for an order in which no two intervals of a group overlap.

Of two such intervals, one comes first. The search looks only at pairs that overlap in its present order, and assumes
one of the two answers. If that closes a cycle, it learns which assumptions cannot hold together, as a SAT solver learns
clauses (Marques-Silva and Sakallah, "GRASP", 1999). Most cycles have a single assumption, so the opposite is certain.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from kingslayer.checkers._kernels.intervals import Order
from kingslayer.history.verdict import Status

Pair = tuple[int, int]
"""The statement that one interval comes before another one."""

_STEPS_PER_PAIR: Final = 50
"""A statement costs about as much time as this many steps of the kernel."""


class Effort(NamedTuple):
    """What a decision may use.

    Attributes:
        steps: the limit on search steps, which is independent of the machine's speed.
        deadline_s: by time.monotonic.
    """

    steps: float = math.inf
    deadline_s: float = math.inf

    def is_late(self) -> bool:
        """Return whether the time is over."""
        return time.monotonic() >= self.deadline_s


class Search:
    """One search.

    Args:
        order: the graph and its intervals. The search changes it.

    Attributes:
        last: the intervals at which the search ended without an order.
    """

    def __init__(self, order: Order) -> None:
        self._order = order
        self.last: Sequence[int] = ()
        self._steps = 0
        self._trail: list[Pair] = []  # all statements that hold, in their order
        self._assumed: list[int] = []  # the places of the assumptions among them
        self._depth: dict[Pair, int] = {}  # of each statement, how many assumptions there were
        self._reasons: dict[Pair, Sequence[Pair]] = {}  # of each statement, those that it follows from
        self._conflicts: dict[Pair, list[Sequence[Pair]]] = defaultdict(list)  # by each of their statements

    def run(self, effort: Effort) -> Status:
        """Return whether an order without overlaps exists. After "unknown", the search can go on with more effort."""
        while pair := self._order.overlap():
            if self._steps + self._order.steps > effort.steps or effort.is_late():
                self.last = pair
                return "unknown"
            self._assumed.append(len(self._trail))
            conflict = self._state(pair, ())  # an assumption has no reasons
            if not self._resolve(conflict):
                return "invalid"
        return "valid"

    def certain(self) -> Sequence[Pair]:
        """Take back all assumptions, and return the statements that remain."""
        if self._assumed:
            self._take_back(0)
        return self._trail

    def know(self, pairs: Iterable[Pair]) -> bool:
        """Add statements that need no assumption. Return False if they contradict what is certain."""
        self.certain()
        return all(self._resolve(self._state(pair, ())) for pair in pairs)

    def _resolve(self, conflict: Sequence[Pair] | None) -> bool:
        """Learn from conflicts until none is left. Return False at one that needs no assumption."""
        while conflict:
            if not self._assumed:
                self.last = [interval for pair in conflict for interval in pair]
                return False
            (first, other), reasons = self._learn(conflict)
            # The refuted order is impossible, so the opposite order must hold.
            conflict = self._state((other, first), reasons)
        return True

    def _state(self, pair: Pair, reasons: Sequence[Pair]) -> Sequence[Pair] | None:
        """Add the statement that one interval precedes another, and all statements that follow from it.

        Return statements that contradict each other, or None. The opposite of a statement is its reversed pair.
        """
        depth = self._depth
        waiting = [(pair, reasons)]
        for pair, reasons in waiting:
            if pair in depth:
                continue
            if pair[::-1] in depth:
                return [pair[::-1], *reasons]
            depth[pair] = len(self._assumed)
            self._reasons[pair] = reasons
            self._trail.append(pair)
            self._steps += _STEPS_PER_PAIR
            if cycle := self._order.add(*pair):
                return cycle
            for conflict in self._conflicts.get(pair, ()):
                self._steps += _STEPS_PER_PAIR
                missing = [pair for pair in conflict if pair not in depth]
                if not missing:
                    return conflict
                # Unit propagation: all other statements of this conflict hold, so the opposite of the last must hold.
                if len(missing) == 1 and missing[0][::-1] not in depth:
                    waiting.append((missing[0][::-1], [pair for pair in conflict if pair in depth]))
        return None

    def _learn(self, conflict: Sequence[Pair]) -> tuple[Pair, Sequence[Pair]]:
        """Learn from a conflict, and backjump. Return a refuted statement, and the statements that refute it."""
        depth = self._depth
        trail = self._trail
        latest: set[Pair] = set()  # those that need the last assumption
        earlier: dict[Pair, int] = {}

        # Replace the newest statement by its reasons, until only one statement needs the last assumption.
        backwards = reversed(trail)
        while True:
            for pair in conflict:
                if depth[pair] == len(self._assumed):
                    latest.add(pair)
                elif depth[pair]:
                    earlier[pair] = depth[pair]
            refuted = next(pair for pair in backwards if pair in latest)
            latest.remove(refuted)
            if not latest:
                break
            conflict = self._reasons[refuted]

        if earlier:
            learned = (refuted, *earlier)
            for pair in learned:
                self._conflicts[pair].append(learned)
        self._take_back(max(earlier.values(), default=0))
        return refuted, [*earlier]

    def _take_back(self, kept: int) -> None:
        """Remove all but this many assumptions, and the statements that came after them."""
        while len(self._trail) > self._assumed[kept]:
            earlier_interval = self._trail[-1][0]
            self._order.remove(earlier_interval)
            del self._depth[self._trail.pop()]
        del self._assumed[kept:]
