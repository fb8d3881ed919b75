"""The general search for a linearization: exact, and for any model.

The engine reads the events of one object in order. It keeps a set of *configurations*, and one of them is always the
true one if the history is linearizable. A configuration consists of:

- the state of the object;
- `usable`: the open operations that may still change the state, each once, before they return;
- `owed`: the open operations that have to take effect, and have not yet;
- `used`: for each kind of operation, how many of those with an unknown outcome have taken effect.

An invocation makes its operation usable and owed. When an operation returns, it must not be owed any more. So each
configuration that still owes it is replaced: by those that follow from every sequence of usable operations that ends
with it (just-in-time linearization, Lowe 2017). It is enough to do this at completions, because whatever precedes the
returning operation in a linearization was invoked before it returned. If no configuration is left, the history up to
this completion is not linearizable.

**Reductions.** The engine skips what it does not need. Each rule keeps this invariant: if any configuration can be
completed to a linearization, then one that is kept can, too.

1. *Operations without effect are not owed.* If the step of an open operation leaves the state as it is, the operation
   can take effect now, at no cost. It stays usable. Reads need nothing else.
2. *Blind operations absorb each other.* An operation is blind if it is possible in every state and always leads to the
   same one, such as a write. When one takes effect, no other open blind operation is owed any more: each of them may
   have taken effect right before, which nothing can observe. They stay usable. So when an absorbed operation returns,
   the engine follows both cases: it was absorbed, or it takes effect as the last operation.
3. *Of equal open operations, the first to return goes first.* Let x and y be equal and usable, and let y return first.
   The engine applies y instead of x if y is owed or x is not. Take any linearization that applies x now, and exchange
   the two: x can later do whatever y did. If y did nothing later, an open x leaves no more to do than an open y. For
   the same reason, an open operation goes before an equal one of unknown outcome, which can wait.
4. *No useless step before a blind one.* Suppose that an operation takes effect which is blind or not owed, and that no
   other operation ceases to be owed by it. Then the engine applies no blind operation directly after it. Without the
   first operation, or with the first one absorbed, the same configuration results, or a better one.
5. *Dominance.* Compare two configurations with the same state. If one may use more, owes less and has used less, it
   can do whatever the other can, and the other is dropped. Equal operations of unknown outcome are interchangeable, so
   it is enough to count them.
6. *Unknown outcomes that nothing can observe are forgotten*, from the row on that the model names
   (`Model.useful_until`).
7. *Beams.* The engine keeps only the best few configurations. The narrowest beam uses an unknown outcome only if it
   cannot go on without. All but the widest keep one of several configurations that differ in `used` alone, or they
   would hold nothing else. "Valid" is exact, because the engine has found a linearization. "Invalid" counts only if no
   configuration was dropped.
8. *Covers.* To prove that there is no linearization, the engine joins configurations instead of dropping them. The
   joined one may use whatever either may use, and owes only what both owe. By rule 5 it can do whatever each of them
   can. A set of such configurations is a cover. If it dies out, the history is not linearizable, at the latest by that
   row.
9. *Covers that begin in the middle.* If all states are known (a closed table, see tables.py), a cover can begin at any
   event. It has one configuration for each state. Each may use every open operation and every earlier one of unknown
   outcome, and owes nothing. By rule 5 it can do whatever any configuration with that state can. So no proof has to go
   back to the beginning.
10. *Unknown outcomes that cannot run out are not counted*, if the table is closed. Take a shortest linearization that
    continues a configuration. Between two certain operations it visits no state twice, or the part in between could be
    left out. So between them it uses each kind at most as often as there are states to which that kind leads. After
    the last certain operation it uses none. If a kind has that many left for each operation that is still to complete,
    it cannot run out, and its count is reset to zero.

Rules 5, 8 and 9 need one more fact: rules 1 to 4 hold for every configuration, even for one that no history leads to.
Each of them compares ways to complete a configuration, not ways to reach it. The brute-force oracle in
tests/checkers tests all rules together, for every model.

**Strategy.**

1. A narrow beam decides most short objects in one native loop. There, the few operations of unknown outcome are open
   until the end and never owed. Rules 1 to 5 hold for them as for any operation that returns last.
2. A longer object gets a walk of its own, with a checkpoint (a *mark*) every 256 operations. If the beam loses every
   configuration, the walk goes back to a mark and tries a wider beam. Past the loss, the narrow beam goes on. In
   between, covers try to prove that nothing gets past the loss. Those that begin in the middle come first.
3. If no beam and no cover decides, the last walk drops nothing. It ends with a verdict or at a limit.

**Cost.** 3 to 15 µs an operation with 5 to 50 clients on a register of few values, unknown outcomes included
(benchmarks/forward.py). At worst exponential in the number of operations that are open at once. Then a limit ends the
search, and the outcome is unknown.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers._kernels import forward as kernel
from kingslayer.checkers.linearizability.operations import Operations
from kingslayer.checkers.linearizability.tables import MAX_BYTES, Tables, TooManyStates
from kingslayer.checkers.models import Model, State
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.history.verdict import Status


class _Level(NamedTuple):
    """One attempt to get past the completion at which the narrow beam lost every configuration.

    Attributes:
        beam: how many configurations the walk keeps.
        back: how many operations before the end of the attempt it begins.
        cover: how many configurations the cover keeps.
    """

    beam: int
    back: int
    cover: int


ENGINE: Final = "forward search"
_BEAM: Final = 8
_LEVELS: Final = (_Level(16, 128, 4), _Level(64, 512, 16), _Level(512, 2048, 64), _Level(4096, 8192, 512))
_VAGUE_LEVELS: Final = (_LEVELS[0], _Level(64, 512, 32), *_LEVELS[2:])
"""Used if most operations are of unknown outcome: there, wide beams are slow, and covers decide more."""
_NEAR: Final = 16384  # try a cover before a wider beam if its last checkpoint is fewer operations back than this
_WORD_BYTES: Final = 8
_WORD_BITS: Final = 64
_MASK_BYTES: Final = 256 << 20  # for the masks of the moves; enough for 46,000 operations that are open at once
_WIDE: Final = 16  # masks of n times this many words get n times fewer checkpoints
_FEWEST_WORDS: Final = 8  # of a configuration, without its masks and counts
_MARK_EVERY: Final = 256  # operations between two checkpoints
_AHEAD: Final = 256  # a retry must get this many operations past the point where the beam lost every configuration
_COVER_WORK: Final = 128  # configurations that a cover may hold, for each one that it keeps
_LONG: Final = 256  # an object with more operations than this is searched on its own from the start
_OPEN: Final = 4  # up to this many unknown outcomes of an object are treated as open operations


@dataclass(frozen=True, slots=True)
class SearchBudget:
    """What a search may use.

    Attributes:
        clock: returns seconds, monotonic.
        deadline_s: when the search must end, by that clock.
        max_configurations: how many it may hold at once; each takes about 200 bytes.
    """

    clock: Callable[[], float]
    deadline_s: float
    max_configurations: int

    def spent(self) -> bool:
        """Return whether the time is over."""
        return self.clock() >= self.deadline_s


@dataclass(frozen=True, slots=True)
class SearchOutcome:
    """What a search found out about the operations on one object.

    Attributes:
        status: valid, invalid or unknown.
        row: if invalid, a completion up to which the history is not linearizable. If unknown, the event at which the
            search ended.
        since: if unknown, the invocation of the oldest operation that was open at `row`.
        limit: if unknown, the limit that ended the search: "time", "memory" (of configurations),
            "bytes" (of states), "width" (too many operations are open at once) or "process" (the system gave it no
            more memory).
    """

    status: Status
    row: int = -1
    since: int = -1
    limit: str = ""


_VALID: Final = SearchOutcome("valid")


class Engine:
    """Decides, one by one, whether the operations on some objects are linearizable.

    Args:
        ops: the operations on the objects.
        useful: int64[n], for each operation the last row at which it can matter if its outcome is unknown.
        budget: for all objects together.
        module: the kernel, compiled or as plain Python.
        tables: the steps of the model on `ops.kinds`, if they are known already.
    """

    def __init__(
        self,
        model: Model,
        ops: Operations,
        useful: NDArray[np.int64],
        budget: SearchBudget,
        *,
        module: Any = kernel,
        tables: Tables | None = None,
    ) -> None:
        self._tables = tables or Tables(model, ops.kinds, len(ops))
        self._ops = ops
        self._useful = useful
        self._module = module
        self._most = budget.max_configurations
        columns: tuple[Any, ...] = (ops.kind, ops.invoke, ops.ret)
        if not module.COMPILED:
            columns = tuple(column.tolist() for column in columns)
        self._walk = module.Forward(
            (*columns, NEVER_COMPLETES),
            (len(ops.kinds), self._tables.pure, self._tables.blind, self._tables.targets, self._tables.closed),
            self._tables.ask,
            budget.clock,
            budget.deadline_s,
        )
        self._walk.mark_every = _MARK_EVERY
        self._unknown = np.flatnonzero(ops.ret == NEVER_COMPLETES)
        self._unknown_from = np.searchsorted(self._unknown, ops.offsets)
        self._enter: tuple[Any, ...] = ()
        self._is_mostly_unknown = False
        self._stopped = False
        self._marks: list[Any] = []
        self._covers: list[Any] = []

    def decide_easy(self) -> list[SearchOutcome | None]:
        """Decide, in one native loop, the objects for which a narrow beam is enough. Return None for the others."""
        offsets = self._ops.offsets
        module = self._module
        count = len(offsets) - 1
        skipped = (np.diff(self._unknown_from) > _OPEN) | (np.diff(offsets) > _LONG)
        # The kernel walks only the objects whose code is 0, so LOST makes it skip the others.
        codes = array("i", (skipped * module.LOST).tolist())
        rows = array("q", bytes(8 * count))
        self._walk.most = self._most
        try:
            self._walk.run_keys(array("q", offsets.tolist()), codes, rows, _BEAM)
        except TooManyStates:
            return [None] * count
        outcomes: list[SearchOutcome | None] = []
        for code, row in zip(codes, rows, strict=True):
            if code == module.INVALID:
                outcomes.append(SearchOutcome("invalid", row))
            else:
                outcomes.append(_VALID if code == module.VALID else None)
        return outcomes

    def decide(self, number: int, deadline_s: float) -> SearchOutcome:
        """Decide one object, before `deadline_s` by the budget's clock."""
        lo, hi = self._ops.offsets[number : number + 2].tolist()
        unknown = self._unknown[slice(*self._unknown_from[number : number + 2].tolist())]
        self._walk.deadline = deadline_s
        if self._stopped:  # the line above may have overwritten the deadline that `stop` had set
            self.stop()
        self._is_mostly_unknown = 2 * len(unknown) > hi - lo
        lanes = self._lanes(unknown)  # (kinds, last useful rows)

        # Repeat the search with one more word in each mask while the kernel finds the masks too narrow.
        code = self._module.NARROW
        words = self._words(lo, hi) - 1
        while code == self._module.NARROW:
            words += 1
            mask_bytes = _WORD_BYTES * words * (_WORD_BITS * words + len(lanes[0]) + len(self._ops.kinds))
            if mask_bytes > _MASK_BYTES:
                return SearchOutcome("unknown", int(self._ops.invoke[lo]), limit="width")
            self._walk.mark_every = _MARK_EVERY * max(1, words // _WIDE)  # a mark holds all open operations
            configuration_bytes = _WORD_BYTES * (_FEWEST_WORDS + 2 * words + len(lanes[0]))
            self._most = min(self._most, MAX_BYTES // configuration_bytes)
            self._enter = (lo, hi, words, *lanes, self._most)
            try:
                code = self._decide(hi)
            except TooManyStates:
                return SearchOutcome("unknown", self._walk.row, self._walk.since, "bytes")
            except MemoryError:  # the process may have a limit of its own, lower than MAX_BYTES
                return SearchOutcome("unknown", self._walk.row, self._walk.since, "process")

        if code == self._module.VALID:
            return _VALID
        if code == self._module.INVALID:
            return SearchOutcome("invalid", self._walk.row)
        limit = "time" if code == self._module.TIME else "memory"
        return SearchOutcome("unknown", self._walk.row, self._walk.since, limit)

    def stop(self) -> None:
        """End the search soon, from another thread. Later ones end at once."""
        self._stopped = True
        self._walk.deadline = -math.inf

    def reached(self) -> list[State]:
        """Return states in which the object that was decided last may be in the end, if its history is valid."""
        return [self._tables.state(number) for number in self._walk.reached()]

    def _words(self, lo: int, hi: int) -> int:
        """Return how many words a mask needs for the most operations of an object that are open at once."""
        if hi - lo <= _WORD_BITS:
            return 1
        certain = self._ops.ret[lo:hi] != NEVER_COMPLETES
        invoke = self._ops.invoke[lo:hi][certain]
        ret = np.sort(self._ops.ret[lo:hi][certain], kind="stable")
        already_open = np.arange(len(invoke)) - np.searchsorted(ret, invoke)
        most = int(already_open.max(initial=0))
        return most // _WORD_BITS + 1

    def _decide(self, object_end: int) -> int:
        """Search with the narrow beam, and widen it wherever it loses every configuration. Return the kernel's code."""
        self._marks = []
        self._covers = []
        self._walk.enter(*self._enter)
        code: int = self._walk.run(_BEAM, cover=False, pause=object_end + 1, marks=self._marks)
        while code == self._module.LOST:
            code = self._widen(self._walk.at + _AHEAD)
            if code == self._module.STOPPED:
                code = self._walk.run(_BEAM, cover=False, pause=object_end + 1, marks=self._marks)
        return code

    def _widen(self, until: int) -> int:
        """Retry with wider beams and covers after the beam has lost every configuration. Return STOPPED at `until`."""
        for level in _VAGUE_LEVELS if self._is_mostly_unknown else _LEVELS:
            if self._fresh_cover_dies(until - level.back + _AHEAD // 2, level.cover, until):
                return int(self._module.INVALID)
            walks = [(self._marks, level.beam, False), (self._covers, level.cover, True)]
            last_cover_at = self._covers[-1][0][0] if self._covers else self._enter[0]
            tries_cover_first = self._is_mostly_unknown or (until - last_cover_at < _NEAR and not self._tables.closed)
            if tries_cover_first:
                walks.reverse()
            for marks, width, is_cover in walks:
                code = self._from(marks, until - level.back, width, is_cover, until)
                done = code not in (self._module.LOST, self._module.MEMORY)
                # A cover can prove only that the history is invalid (rule 8).
                if done and not (is_cover and code in (self._module.VALID, self._module.STOPPED)):
                    return code

        # No level has decided. Start again with the widest beam that the budget allows.
        self._walk.enter(*self._enter)
        self._marks.clear()
        past_the_end = self._enter[1] + 1
        code = self._walk.run(max(self._most, _BEAM + 1), cover=False, pause=past_the_end, marks=self._marks)
        return int(self._module.MEMORY if code == self._module.LOST else code)

    def _fresh_cover_dies(self, at: int, beam: int, until: int) -> bool:
        """Return whether a cover dies out if it starts at the last checkpoint at or before operation `at` (rule 9)."""
        # `_enter[0]` is the object's first operation, and `mark[0][0]` the operation at which a mark was made.
        marks = [mark for mark in self._marks if self._enter[0] < mark[0][0] <= at]
        if not self._tables.closed or not marks:
            return False
        self._walk.enter(*self._enter)
        self._walk.resume_afresh(marks[-1])
        self._walk.most = min(self._most, _COVER_WORK * beam)
        code: int = self._walk.run(beam, cover=True, pause=until, marks=[])
        self._walk.most = self._most
        return code == int(self._module.INVALID)

    def _from(self, marks: list[Any], at: int, beam: int, cover: bool, until: int) -> int:
        """Resume the search from the last checkpoint at or before operation `at`.

        Args:
            marks: the checkpoints of earlier searches. New ones are added.
            at: where to begin, at the latest.
            beam: how many configurations to keep.
            cover: whether to join the others instead of dropping them.
            until: the operation before which to stop.

        Returns:
            A code of the kernel.
        """
        while len(marks) > 1 and marks[-1][0][0] > at:  # the operation at which the last mark was made
            marks.pop()
        self._walk.enter(*self._enter)
        if marks:
            self._walk.resume(marks[-1])
        self._walk.most = min(self._most, _COVER_WORK * beam) if cover else self._most
        code: int = self._walk.run(beam, cover, until, marks)
        self._walk.most = self._most
        return code

    def _lanes(self, unknown: NDArray[np.intp]) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Return the kinds of an object's unknown outcomes, and the last row at which each can matter."""
        ends: dict[int, int] = {}
        kinds = self._ops.kind[unknown].tolist()
        useful = self._useful[unknown].tolist()
        for kind, until in zip(kinds, useful, strict=True):
            if not self._tables.pure[kind]:
                ends[kind] = max(until, ends.get(kind, until))
        return tuple(ends), tuple(ends.values())
