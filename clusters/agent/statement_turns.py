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
RARER = 3
"""A statement that comes this many times less often is no usual successor. It would hardly ever get a turn."""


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
        self._visits: Counter[str] = Counter()
        self._hits_to_skip: Counter[str] = Counter()
        self._seen_s: dict[str, float] = {}
        self._turns: list[_Turn] = []

    def visit(self, statement: str, now_s: float) -> bool:
        """Note that the replica sends a statement, and return whether it may be hit now.

        Each hit begins a turn, in which the statements that may follow the hit statement are spared once. Otherwise a
        second error would hide that the replica ignored the first one.
        """
        previous_s = self._seen_s.get(statement, -math.inf)
        self._seen_s[statement] = now_s
        self._visits[statement] += 1
        self._turns = [turn for turn in self._turns if now_s < turn.end_s]

        is_free = True
        for turn in self._turns:
            is_young = now_s < turn.begin_s + TURN_S_MIN
            is_rarer = RARER * self._visits[statement] < self._visits[turn.statement]
            is_first_in_turn = previous_s <= turn.begin_s
            may_follow = is_first_in_turn and not is_rarer
            if turn.begin_s <= now_s and (is_young or may_follow):
                is_free = False
                self._spare(statement, turn)

        if is_free and self._hits_to_skip[statement]:
            self._hits_to_skip[statement] -= 1
            return False
        return is_free

    def begin(self, statement: str, now_s: float, held_s: float = 0.0) -> None:
        """Count a hit, and begin its turn: the time in which the replica's following statements are spared.

        A delayed statement's turn begins after the delay, and is short, because nothing has failed.
        """
        self.hits[statement] += 1
        begin_s = now_s + held_s
        self._turns.append(_Turn(statement, begin_s, begin_s + (TURN_S_MIN if held_s else TURN_S_MAX)))

    def _spare(self, statement: str, turn: _Turn) -> None:
        """Note that a statement passes during a turn. If it is the turn's own statement, the turn ends early."""
        if statement == turn.statement:
            turn.end_s = turn.begin_s + TURN_S_MIN
        elif self.hits[statement] < self.hits[turn.statement] and statement not in turn.outranked:
            # This statement has had fewer hits, so the turn's statement skips one hit in its favour. Otherwise the
            # first statement of a periodic job would take every turn.
            turn.outranked.add(statement)
            self._hits_to_skip[turn.statement] += 1
