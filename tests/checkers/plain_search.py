"""A second search for the tests, in plain Python. It shares no code with the checkers.

It decides whether the operations on one object are linearizable. A *configuration* is a state and the set of open
operations that were linearized (a bit mask). The search walks through the events and holds every configuration that may
be the true one. An invocation opens an operation. At a completion, the configurations that have linearized the
operation go on. Each other one goes through every sequence of open operations that ends with it (just-in-time
linearization, Lowe 2017). If no configuration is left, the history up to this completion is not linearizable, and no
shorter prefix is.

Why it is exact: cut a linearization after each operation, in the order of completions. Whatever is before the cut was
invoked before that completion. So it is enough to linearize at completions, and only what precedes the completing
operation. Each reduction keeps this invariant: if any configuration can be completed, one that is kept can, too.

1. *Eager pure operations.* An open operation that leaves the state as it is, and that the state allows, is linearized
   at once. A linearization that has it later can have it here, because it changes no state.
2. *Equal operations: the earliest completion first.* Let a linearization have `b` before `a`, both open and equal, and
   let `a` complete first. Exchange them. Then `b` stands before the completion of `a`, and so before its own.
3. *An unknown outcome is used only to be seen.* If a blind operation directly follows one of unknown outcome, the
   latter can be left out, and the same states follow. So a linearization with the fewest such operations has no such
   pair.
4. *Useless unknown outcomes are left out*, from the row on that the model names (Model.useful_until). No open or later
   operation can see what they do, so by 3 no linearization with the fewest of them has them.
5. *Dominance.* Compare two configurations that differ only in the used operations of unknown outcome. If one used a
   subset, it can do whatever the other can.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from kingslayer.checkers.linearizability.forward import SearchBudget, SearchOutcome
from kingslayer.checkers.linearizability.operations import Interval
from kingslayer.checkers.models import Model, ModelOp, State
from tests.checkers.intervals import certain, useful_until

_STUCK: Final = -1
_REDUCE_ABOVE: Final = 16  # configurations; fewer are not worth comparing with each other
_BEAM: Final = 64  # configurations kept by the first try
_CLOCK_EVERY: Final = 512  # expanded configurations between two looks at the clock

Configuration = tuple[int, int]
"""Number of the state, and the mask of the open operations that are linearized."""


class _ExhaustedError(Exception):
    def __init__(self, limit: str) -> None:
        super().__init__(limit)
        self.limit = limit


class _Move(NamedTuple):
    """An open operation that may be linearized after all of `earlier`, which are equal to it."""

    bit: int
    earlier: int
    kind: int
    blind: bool
    optional: bool


def search(model: Model, ops: Sequence[Interval], budget: SearchBudget) -> SearchOutcome:
    """Decide whether the operations on one object are linearizable.

    Returns:
        The outcome. Unknown only if the budget did not suffice.
    """
    until = useful_until(model, ops)
    kept = [interval for interval, row in zip(ops, until, strict=True) if certain(interval) or row > interval.invoke]
    ends = [row for interval, row in zip(ops, until, strict=True) if certain(interval) or row > interval.invoke]
    outcome = _walk(_Search(model, kept, budget, _BEAM), _events(kept, ends))
    if outcome is None:
        outcome = _walk(_Search(model, kept, budget, budget.max_configurations), _events(kept, ends))
    assert outcome is not None, "a search that drops nothing has an outcome"
    return outcome


def _walk(run: _Search, events: Iterable[tuple[int, _Event, int]]) -> SearchOutcome | None:
    """Walk a search through the events. Return None if it found no order, but may have dropped one."""
    row = -1
    try:
        for row, event, number in events:
            event(run, number)
            if not run.configurations:
                return None if run.dropped else SearchOutcome("invalid", row)
    except _ExhaustedError as exhausted:
        return SearchOutcome("unknown", row, run.oldest_invocation(), exhausted.limit)
    return SearchOutcome("valid")


class _Search:
    """The configurations after the events so far."""

    def __init__(self, model: Model, ops: Sequence[Interval], budget: SearchBudget, beam: int) -> None:
        self.configurations: set[Configuration] = {(0, 0)}
        self.dropped = False
        self._beam = beam
        self._ops = ops
        self._budget = budget
        self._step = model.step
        self._states: list[State] = [model.initial]
        self._numbers: dict[State, int] = {model.initial: 0}
        self._after: dict[tuple[int, int], int] = {}
        kinds: dict[ModelOp, int] = {}
        self._kind = [kinds.setdefault(interval.op, len(kinds)) for interval in ops]
        self._kinds = list(kinds)
        self._pure = [interval.op.f in model.pure for interval in ops]
        self._blind = [interval.op.f in model.blind for interval in ops]
        self._bit: dict[int, int] = {}
        self._free: list[int] = []
        self._open: list[tuple[int, int]] = []  # (completion, number) of what may change the state, by completion
        self._watching: set[int] = set()  # open pure operations
        self._admitted: dict[int, int] = {}  # state -> mask of the open pure operations that it admits

    def invoke(self, number: int) -> None:
        """Open an operation. Linearize it if it is pure and the state allows it."""
        bit = self._free.pop() if self._free else 1 << len(self._bit)
        self._bit[number] = bit
        if not self._pure[number]:
            insort(self._open, (self._ops[number].complete, number))
            return
        self._watching.add(number)
        self._admitted.clear()
        kind = self._kind[number]
        self.configurations = {
            (state, mask | bit) if self._next(state, kind) != _STUCK else (state, mask)
            for state, mask in self.configurations
        }

    def complete(self, number: int) -> None:
        """Keep the configurations that have linearized the operation, or can do so now."""
        bit = self._bit[number]
        done = {(state, mask ^ bit) for state, mask in self.configurations if mask & bit}
        if len(done) < len(self.configurations):
            late = [item for item in self.configurations if not item[1] & bit]
            self._linearize(bit, late, done)
        self._close(number)
        self.configurations = done
        if len(done) > _REDUCE_ABOVE:
            self._reduce()

    def give_up(self, number: int) -> None:
        """Forget an operation of unknown outcome that cannot matter any more."""
        keep = ~self._bit[number]
        self._close(number)
        self.configurations = {(state, mask & keep) for state, mask in self.configurations}

    def oldest_invocation(self) -> int:
        """Return the invocation of the oldest open operation with a certain outcome, or -1."""
        return min((self._ops[number].invoke for number in self._bit if certain(self._ops[number])), default=-1)

    def _close(self, number: int) -> None:
        self._free.append(self._bit.pop(number))
        if self._pure[number]:
            self._watching.discard(number)
            self._admitted.clear()
        else:
            self._open.remove((self._ops[number].complete, number))

    def _linearize(self, target: int, late: list[Configuration], done: set[Configuration]) -> None:
        """Add to `done` the results of all sequences of open operations from `late` that end with `target`."""
        moves = self._moves()
        limit = self._budget.max_configurations
        seen = set(late)
        seen_unseen: set[Configuration] = set()
        # True: the last one linearized is of unknown outcome, and nothing has seen what it did
        stack = [(state, mask, False) for state, mask in late]
        steps = 0
        while stack:
            steps += 1
            if steps % _CLOCK_EVERY == 1 and self._budget.spent():
                raise _ExhaustedError("time")
            state, mask, unseen = stack.pop()
            for bit, earlier, kind, blind, optional in moves:
                if mask & bit or earlier & ~mask or (unseen and blind):
                    continue
                after = self._next(state, kind)
                if after == _STUCK:
                    continue
                watchers = self._admits(after)
                reached = mask | bit | watchers
                if reached & target:
                    done.add((after, reached ^ target))
                    continue
                item = (after, reached)
                if item in seen:
                    continue
                if optional and not watchers & ~mask:
                    if item not in seen_unseen:
                        seen_unseen.add(item)
                        stack.append((after, reached, True))
                else:
                    seen.add(item)
                    stack.append((after, reached, False))
            if len(seen) + len(seen_unseen) + len(done) > limit:
                raise _ExhaustedError("memory")

    def _moves(self) -> list[_Move]:
        moves = []
        equal: dict[int, int] = {}
        for _, number in self._open:
            kind, bit = self._kind[number], self._bit[number]
            earlier = equal.get(kind, 0)
            equal[kind] = earlier | bit
            moves.append(_Move(bit, earlier, kind, self._blind[number], not certain(self._ops[number])))
        return moves

    def _next(self, state: int, kind: int) -> int:
        """Return the state after an operation of this kind, or _STUCK."""
        after = self._after.get((state, kind))
        if after is not None:
            return after
        reached = self._step(self._states[state], self._kinds[kind])
        if reached is None:
            after = _STUCK
        else:
            after = self._numbers.setdefault(reached, len(self._states))
            if after == len(self._states):
                self._states.append(reached)
        self._after[state, kind] = after
        return after

    def _admits(self, state: int) -> int:
        """Return the mask of the open pure operations that the state allows."""
        mask = self._admitted.get(state)
        if mask is None:
            mask = 0
            for number in self._watching:
                if self._next(state, self._kind[number]) != _STUCK:
                    mask |= self._bit[number]
            self._admitted[state] = mask
        return mask

    def _reduce(self) -> None:
        """Drop the configurations that another one dominates."""
        optional = 0
        for number, bit in self._bit.items():
            if not certain(self._ops[number]):
                optional |= bit
        if not optional and len(self.configurations) <= self._beam:
            return
        groups: dict[Configuration, list[int]] = {}
        for state, mask in self.configurations:
            groups.setdefault((state, mask & ~optional), []).append(mask & optional)
        reduced = [(state, rest | used) for (state, rest), masks in groups.items() for used in _minimal(masks)]
        if len(reduced) > self._beam:
            self.dropped = True
            reduced = sorted(reduced, key=lambda item: (item[1] & optional).bit_count())[: self._beam]
        self.configurations = set(reduced)


def _minimal(masks: list[int]) -> list[int]:
    """Return the masks that have no other mask as a subset."""
    kept: list[int] = []
    for mask in sorted(masks, key=int.bit_count):
        if all(other & ~mask for other in kept):
            kept.append(mask)
    return kept


_Event = Callable[[_Search, int], None]


def _events(ops: Sequence[Interval], ends: Sequence[int]) -> Iterable[tuple[int, _Event, int]]:
    """Return the events as (row, event, number of the operation).

    An operation of unknown outcome is given up right after the last row at which it can matter.
    """
    events: list[tuple[int, int, _Event, int]] = []
    for number, (interval, end) in enumerate(zip(ops, ends, strict=True)):
        events.append((interval.invoke, 0, _Search.invoke, number))
        if certain(interval):
            events.append((interval.complete, 0, _Search.complete, number))
        else:
            events.append((end, 1, _Search.give_up, number))
    events.sort(key=lambda event: event[:2])
    return ((row, event, number) for row, _, event, number in events)
