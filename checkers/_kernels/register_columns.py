"""Reads the operations on registers from a history's columns, and groups them by key.

The kinds of operations are those of models/register.py, as integers:

| kind    | meaning                              | operation                                                        |
|---------|--------------------------------------|------------------------------------------------------------------|
| READ    | the register held value              | a successful read, or a failed cas that reports what it observed |
| WRITE   | it wrote value, or may have          | a write that succeeded or has an unknown outcome                 |
| CAS     | it replaced old by value, or may have | a cas that succeeded or has an unknown outcome                  |
| NOT     | the register did not hold value      | if `comparing`: a failed cas that reports nothing                |
| REFUTED | a contradiction                      | a failed cas that observed the value that it asked for           |

`ret` is NEVER for an unknown outcome. Failed writes, reads of unknown outcome and other failed cas give no evidence.
"""

from __future__ import annotations

from typing import Any

import cython
import numpy as np

from kingslayer.history.history import FAIL, INFO, OK

READ = 0
WRITE = 1
CAS = 2
NOT = 3
REFUTED = 4
NEVER = 2**31 - 1  # the return of an operation of unknown outcome

_READ = cython.declare(cython.int, READ)
_WRITE = cython.declare(cython.int, WRITE)
_CAS = cython.declare(cython.int, CAS)
_NOT = cython.declare(cython.int, NOT)
_REFUTED = cython.declare(cython.int, REFUTED)
_SILENT = cython.declare(cython.int, 5)
_MALFORMED = cython.declare(cython.int, 6)
_NEVER = cython.declare(cython.int, NEVER)
_FAIL = cython.declare(cython.int, FAIL)
_OK = cython.declare(cython.int, OK)
_INFO = cython.declare(cython.int, INFO)


@cython.cclass
class Columns:
    """Views of the columns of kingslayer.history.columns.Columns, for the loops."""

    f: cython.const[cython.short][::1]
    key: cython.const[cython.int][::1]
    outcome: cython.const[cython.schar][::1]
    invoke: cython.const[cython.longlong][::1]
    complete: cython.const[cython.longlong][::1]
    value: cython.const[cython.int][::1]
    result: cython.const[cython.int][::1]
    observed: cython.const[cython.int][::1]
    old: cython.const[cython.int][::1]
    new: cython.const[cython.int][::1]
    kind_of_f: cython.const[cython.schar][::1]
    comparing: cython.bint
    rows: cython.Py_ssize_t

    def __init__(self, columns: Any, kind_of_f: Any, comparing: bool) -> None:
        """Take the views, or lists if the kernel is not compiled."""
        self.f = _plain(columns.f)
        self.key = _plain(columns.key)
        self.outcome = _plain(columns.outcome)
        self.invoke = _plain(columns.invoke)
        self.complete = _plain(columns.complete)
        self.value = _plain(columns.value)
        self.result = _plain(columns.result)
        self.observed = _plain(columns.observed)
        self.old = _plain(columns.old)
        self.new = _plain(columns.new)
        self.kind_of_f = _plain(kind_of_f)
        self.comparing = comparing
        self.rows = len(columns)

    @cython.cfunc
    @cython.nogil
    @cython.exceptval(-1, check=True)
    def kind(self, row: cython.Py_ssize_t) -> cython.int:
        """Return the kind of an operation, _SILENT if it gives no evidence, or _MALFORMED."""
        kind: cython.int = self.kind_of_f[self.f[row]]
        outcome: cython.int = self.outcome[row]
        if kind == _READ:
            return _READ if outcome == _OK else _SILENT
        if kind == _WRITE:
            return _WRITE if outcome != _FAIL else _SILENT

        # The operation is a cas. A negative id means that the value is absent.
        if self.old[row] < 0:
            return _MALFORMED
        if outcome != _FAIL:
            return _CAS
        if self.observed[row] < 0:
            return _NOT if self.comparing else _SILENT
        return _REFUTED if self.observed[row] == self.old[row] else _READ

    @cython.cfunc
    @cython.nogil
    @cython.exceptval(-1, check=True)
    def count(self, offsets: cython.longlong[::1], said: cython.schar[::1]) -> cython.Py_ssize_t:
        """Write the kind of each operation, and count them by key. Return the row of a malformed one plus 1, or 0."""
        row: cython.Py_ssize_t
        kind: cython.int
        for row in range(self.rows):
            kind = self.kind(row)
            if kind == _MALFORMED:
                return row + 1
            said[row] = kind
            if kind != _SILENT:
                offsets[self.key[row] + 1] += 1
        return 0

    @cython.cfunc
    @cython.nogil
    @cython.exceptval(-1, check=True)
    def fill(
        self,
        said: cython.schar[::1],
        places: cython.longlong[::1],
        rows: cython.int[::1],
        kinds: cython.schar[::1],
        values: cython.int[::1],
        olds: cython.int[::1],
        invokes: cython.int[::1],
        rets: cython.int[::1],
    ) -> cython.int:
        """Write each operation to the next place of its key."""
        row: cython.Py_ssize_t
        at: cython.Py_ssize_t
        kind: cython.int
        for row in range(self.rows):
            kind = said[row]
            if kind == _SILENT:
                continue
            at = places[self.key[row]]
            places[self.key[row]] = at + 1
            rows[at] = cython.cast(cython.int, row)
            kinds[at] = kind
            olds[at] = self.old[row] if kind == _CAS else -1
            if kind == _WRITE:
                values[at] = self.value[row]
            elif kind == _CAS:
                values[at] = self.new[row]
            elif kind == _READ and self.outcome[row] == _OK:
                values[at] = self.result[row]
            elif kind == _READ:
                values[at] = self.observed[row]
            else:
                values[at] = self.old[row]
            invokes[at] = cython.cast(cython.int, self.invoke[row])
            rets[at] = cython.cast(cython.int, self.complete[row]) if self.outcome[row] != _INFO else _NEVER
        return 0


def read(columns: Any, kind_of_f: Any, comparing: bool) -> tuple[int, Any]:
    """Read the operations on registers.

    Args:
        columns: kingslayer.history.columns.Columns of less than 2**31 events.
        kind_of_f: int8, for each name in `columns.fs`: READ, WRITE or CAS.
        comparing: whether a failed cas that reports nothing proves that the value was not `old`.

    Returns:
        The row of a cas whose value is not [old, new], or -1. Then the arrays, one key after the other, sorted by
        invocation: offsets int64[keys + 1], row int32 (in the columns), kind int8, value int32, old int32 (-1 unless it
        is a CAS), invoke int32 and ret int32 (rows of events).
    """
    views = Columns(columns, kind_of_f, comparing)
    counts = np.zeros(len(columns.keys) + 1, np.int64)
    kind_of_row = np.empty(len(columns), np.int8)
    malformed = views.count(counts, kind_of_row)
    if malformed:
        return malformed - 1, ()
    offsets = np.cumsum(counts)
    count = int(counts.sum())
    rows = np.empty(count, np.int32)
    kinds = np.empty(count, np.int8)
    values = np.empty(count, np.int32)
    olds = np.empty(count, np.int32)
    invokes = np.empty(count, np.int32)
    rets = np.empty(count, np.int32)
    views.fill(kind_of_row, offsets.copy(), rows, kinds, values, olds, invokes, rets)
    return -1, (offsets, rows, kinds, values, olds, invokes, rets)


def _plain(array: Any) -> Any:
    """Return an array as it is for the compiled kernel, and as a list for plain Python."""
    return array if cython.compiled else array.tolist()
