"""Lets a fault hit one statement of a replica at a time. No I/O.

If two consecutive statements fail together, nobody sees that the replica ignored the first error. So a hit begins a
*turn*, in which each other statement passes once. The turn ends when the replica sends the struck statement again.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field

TURN_S_MIN = 0.05
"""Nothing is hit for this long, because a concurrent request may send the struck statement again at once."""
TURN_S_MAX = 1.0
"""Limits how long a statement that never comes again protects the others."""


@dataclass
class _Turn:
    statement: str
    begin_s: float
    end_s: float
    outranked: set[str] = field(default_factory=set)


class Turns:
    """The turns of one replica during one fault.

    Attributes:
        hits: how often each statement was hit.
    """

    def __init__(self) -> None:
        self.hits: Counter[str] = Counter()
        self._passes: Counter[str] = Counter()
        self._seen_s: dict[str, float] = {}
        self._turns: list[_Turn] = []

    def visit(self, statement: str, now_s: float) -> bool:
        """Note that the replica sends a statement, and return whether it may be hit now."""
        previous_s = self._seen_s.get(statement, -math.inf)
        self._seen_s[statement] = now_s
        self._turns = [turn for turn in self._turns if now_s < turn.end_s]

        is_free = True
        for turn in self._turns:
            is_young = now_s < turn.begin_s + TURN_S_MIN
            if turn.begin_s <= now_s and (is_young or previous_s <= turn.begin_s):
                is_free = False
                self._spare(statement, turn)

        if self._passes[statement]:
            self._passes[statement] -= 1
            return False
        return is_free

    def begin(self, statement: str, begin_s: float) -> None:
        """Count a hit. `begin_s` is when its request goes on, which is later for a delay."""
        self.hits[statement] += 1
        self._passes[statement] = 1  # a retry must be able to succeed
        self._turns.append(_Turn(statement, begin_s, begin_s + TURN_S_MAX))

    def _spare(self, statement: str, turn: _Turn) -> None:
        if statement == turn.statement:
            turn.end_s = turn.begin_s + TURN_S_MIN
        elif self.hits[statement] < self.hits[turn.statement] and statement not in turn.outranked:
            # Otherwise the first statement of a periodic job would take every turn.
            turn.outranked.add(statement)
            self._passes[turn.statement] += 1
