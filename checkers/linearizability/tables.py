"""The steps of a model as numbers: which state follows if an operation of some kind takes effect in some state.

If only a few states can be reached, the table is *closed*: it has all of them from the start. It also shows which kinds
are pure and which are blind, whatever the model says. Otherwise the kernel asks for each step when it first needs it.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Sequence
from typing import Final

import numpy as np

from kingslayer.checkers.models import Model, ModelOp, State

STUCK = 0
"""In place of a state: the operation is impossible."""

MAX_BYTES: Final = 1 << 30
"""The most memory that the states of an object may take, and the table of its steps."""

_STEP_BYTES: Final = 64
_MAX_STATES = 64
_MIN_CELLS = 256


class TooManyStates(Exception):
    """The states of an object take more than MAX_BYTES."""


class Tables:
    """The steps of a model on some kinds of operations.

    Args:
        kinds: the different operations.
        operations: how many operations of these kinds there are. The closed table may have as many cells.

    Attributes:
        closed: at `state * len(kinds) + kind`, the next state. Empty if the table is not closed. States are numbered
            from 1, which is the initial state.
        pure, blind: a flag for each kind; see models.model.Model.
        targets: for each kind of a closed table, the number of states to which it leads from another state.
    """

    def __init__(self, model: Model, kinds: Sequence[ModelOp], operations: int) -> None:
        self._step = model.step
        self._alike = model.alike(kinds) if model.alike else None
        self._kinds = kinds
        self._states: list[State] = [None, model.initial]
        self._numbers: dict[State, int] = {model.initial: 1}
        self._bytes = 0
        self.pure = array("b", [kind.f in model.pure for kind in kinds])
        self.blind = array("b", [kind.f in model.blind for kind in kinds])
        self.targets = array("i", bytes(4 * len(kinds)))
        self.closed = self._close(max(operations, _MIN_CELLS))
        if self.closed:
            self._classify()

    @property
    def states(self) -> int:
        """The number of states that are known so far."""
        return len(self._states) - 1

    def state(self, number: int) -> State:
        """Return the state with a number."""
        return self._states[number]

    def ask(self, state: int, kind: int) -> int:
        """Return the state that follows, or STUCK.

        Raises:
            TooManyStates: there is no memory for more.
        """
        self._bytes += _STEP_BYTES
        if self._bytes > MAX_BYTES:
            raise TooManyStates
        reached = self._step(self._states[state], self._kinds[kind])
        if reached is None:
            return STUCK
        reached = self._alike(reached) if self._alike else reached
        number = self._numbers.setdefault(reached, len(self._states))
        if number == len(self._states):  # a new state
            self._states.append(reached)
            self._bytes += sys.getsizeof(reached) + _STEP_BYTES
        return number

    def _close(self, cells_max: int) -> array[int]:
        """Return the table of steps for all reachable states; an empty one if there are too many states or cells."""
        width = len(self._kinds)
        table = array("i", [STUCK] * width)  # row 0 is no state
        state = 1
        while state <= self.states:  # `ask` adds the states that it reaches
            if state > _MAX_STATES or state * width > cells_max:
                return array("i")
            table.extend([self.ask(state, kind) for kind in range(width)])
            state += 1
        return table

    def _classify(self) -> None:
        """Derive `pure`, `blind` and `targets` from the closed table."""
        # One row for each state, and one column for each kind. Row 0 is no state.
        next_states = np.frombuffer(self.closed, np.int32).reshape(-1, len(self._kinds))[1:]
        stuck = next_states == STUCK
        unchanged = stuck | (next_states == np.arange(1, len(next_states) + 1)[:, np.newaxis])
        pure = unchanged.all(axis=0)
        blind = ~pure & ~stuck.any(axis=0) & (next_states == next_states[0]).all(axis=0)
        targets = np.sort(np.where(unchanged, STUCK, next_states), axis=0)
        is_distinct = (targets != STUCK) & (np.diff(targets, axis=0, prepend=STUCK) != 0)
        self.pure, self.blind = (array("b", flags.astype(np.int8).tobytes()) for flags in (pure, blind))
        self.targets = array("i", is_distinct.sum(axis=0, dtype=np.int32).tobytes())
