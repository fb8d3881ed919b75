"""Finds the rows of a table or a text log that repeat an earlier row, except for their times, key or token.

Most rows do. Only the first one is interpreted, and the others copy its events, which is many times faster.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import repeat
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.names import Renames
from kingslayer.addons.histories.records import ExtraFields, Records, nanoseconds
from kingslayer.formats.times import NUMBER, is_infinite, read_time
from kingslayer.history.columns import FAIL, OK

_TIMES: Final = ("time", "start", "end", "call", "return")
_DETAILS: Final = ("token", "fence", "fencing_token", "term", "expires")
_INTEGER: Final = re.compile(r"[1-9][0-9]{0,17}")

Cells = Sequence[str | None]
"""The cells of one column; None in a row that does not have the column."""


class Repeats:
    """Collects rows, and says which of them must be interpreted.

    Args:
        columns: by name, the value of each cell.
        time_format: see `read_time`.
    """

    def __init__(self, columns: Mapping[str, Mapping[str, Any]], renames: Renames, time_format: str) -> None:
        self._columns = columns
        self._time_format = time_format
        members = {name: renames.members.get(name, name) for name in columns}
        column_counts = Counter(members.values())
        rename_counts = Counter(old for old, _ in renames.pairs)
        self._times = [member for member in _TIMES if member in column_counts]

        # Times can be copied only from a lone `time`, or from a start and an end in a table without types.
        if self._times != ["time"] and (
            self._times not in (["start", "end"], ["call", "return"]) or "type" in column_counts
        ):
            self._times = []  # the rows decide which of these columns count

        # A row may differ from an earlier row in these columns, and still repeat it.
        self._free = {
            name: member
            for name, member in members.items()
            if member in (*self._times, "key", *_DETAILS) and column_counts[member] == 1 and rename_counts[name] <= 1
            if name not in ("output", "value") or member == "key"  # an answer that is the token may be a refusal
        }
        # If a time column may not vary, or a rename reaches into nested fields, only identical rows are repeats.
        if not {*self._times} <= {*self._free.values()} or any("." in old for old in renames.members):
            self._times = []
            self._free = {}

        self._values: dict[str, list[Any]] = {member: [] for member in self._free.values()}
        self._first_lines: dict[tuple[Any, ...], int] = {}
        self._lines: list[int] = []
        self._models: list[int] = []  # for each row, the line of the first row like it

    def __bool__(self) -> bool:
        """Return whether any row repeats an earlier one."""
        return len(self._lines) > len(self._first_lines)

    def new_among(self, lines: Sequence[int], cells: Mapping[str, Cells]) -> Iterator[tuple[int, dict[str, Any]]]:
        """Add rows, given by column. Yield the line and the fields of each one that repeats no earlier row."""
        shapes: list[Sequence[Any]] = [
            self._take(name, column) if name in self._free else column for name, column in cells.items()
        ]
        if len(self._times) == 2:
            # A row with a missing time, or with its end before its start, must not copy an ordinary row.
            starts, ends = (self._values[member][-len(lines) :] for member in self._times)
            shapes.append([None in span or span[1] < span[0] for span in zip(starts, ends, strict=True)])

        # Look up the first line with the same shape in all columns. A new row gets its own line.
        original_lines = [*map(self._first_lines.setdefault, zip(*shapes, strict=True), lines)]
        self._lines += lines
        self._models += original_lines
        for at in np.flatnonzero(np.equal(original_lines, lines)).tolist():
            row_cells = ((name, column[at]) for name, column in cells.items())
            yield lines[at], {name: self._columns[name][cell] for name, cell in row_cells if cell is not None}

    def _take(self, name: str, cells: Cells) -> list[Any]:
        """Store the values of a column that may vary, and return the shape of each cell.

        Cells with equal shapes give their rows the same meaning. An ordinary key or number has the shape True.
        """
        member = self._free[name]
        column = self._columns[name]
        if member in self._times:
            return self._take_times(member, column, cells)
        if member == "key":
            self._values[member] += [None if cell is None else column[cell] for cell in cells]
            shapes = {cell: cell is not None and (type(column[cell]) in (int, str) or cell) for cell in {*cells}}
            return [*map(shapes.get, cells)]
        self._values[member] += [
            int(cell) if cell and _INTEGER.fullmatch(cell) else cell and column[cell] for cell in cells
        ]
        return [(cell or "")[:1].isdigit() or cell for cell in cells]

    def _take_times(self, member: str, column: Mapping[str, Any], cells: Cells) -> list[Any]:
        """Store a column's times. Return each cell's shape: its time's form, or the cell if it has no finite time."""
        written = [cell and (cell.strip() if ":" in cell else column[cell]) for cell in cells]
        shapes = list[Any]()
        times = self._values[member]
        # `parsed` is (time, form), or None if the cell has no time.
        for cell, value, parsed in zip(cells, written, map(read_time, written, repeat(self._time_format)), strict=True):
            may_be_infinite = parsed is not None and (parsed[1] == NUMBER or parsed[0] > 9e18)
            if parsed is None or (may_be_infinite and is_infinite(value)):
                shapes.append((cell,))
                times.append(parsed[0] if parsed and member == self._times[0] else None)
            else:
                shapes.append(parsed[1])
                times.append(parsed[0])
        return shapes

    def add_to(self, records: Records) -> NDArray[np.int64]:
        """Copy the events of the interpreted rows for all rows. Return the original of each resulting event."""
        event_lines = np.array([*map(records.line, range(len(records)))], np.int64)
        by_line = np.argsort(event_lines, kind="stable")
        original_lines = np.array(self._models)
        first, last = (np.searchsorted(event_lines[by_line], original_lines, side) for side in ("left", "right"))
        row_of_event = np.repeat(np.arange(len(original_lines)), last - first)
        # The nth event of a row copies the nth event of the row's original.
        source: NDArray[np.int64] = by_line[
            first[row_of_event] + np.arange(len(row_of_event)) - np.searchsorted(row_of_event, row_of_event)
        ]
        records.select(source)
        records.line = np.array(self._lines)[row_of_event].item

        if self._times:
            self._set_times(records, row_of_event)
        if "key" in self._values:
            self._set_keys(records, row_of_event)
        if details := {member: values for member, values in self._values.items() if member in _DETAILS}:
            original_members = records.members

            def members(event: int) -> ExtraFields:
                has_value, others, marks = original_members(event)
                row = row_of_event.item(event)
                row_details = {member: values[row] for member, values in details.items() if member in others}
                return ExtraFields(has_value, {**others, **row_details}, marks)

            records.members = members
        return source

    def _set_times(self, records: Records, row_of_event: NDArray[np.int64]) -> None:
        """Give each copied event its row's time: the end for an ok or a fail that has one, or else the start."""
        starts = self._values[self._times[0]]
        ends = self._values[self._times[-1]]
        has_fractions = any(float in map(type, times) for times in (starts, ends))
        start, end = (
            np.array([MISSING if time is None else time for time in times], float if has_fractions else np.int64)[
                row_of_event
            ]
            for times in (starts, ends)
        )
        time = np.where(np.isin(records.type, (OK, FAIL)) & (end != MISSING), end, start)
        has_time = records.time != MISSING
        if has_fractions and np.any(has_time):
            records.time, records.unit_ns = nanoseconds(time, has_time)
            records.has_fractions = True
        else:
            records.time = np.where(has_time, time, MISSING).astype(np.int64)

    def _set_keys(self, records: Records, row_of_event: NDArray[np.int64]) -> None:
        """Give each copied event its row's key, if that key is an integer or a string."""
        keys = [key if type(key) in (int, str) else None for key in self._values["key"]]
        numbers = records.values.numbers_of(key for key in keys if key is not None)
        row_keys = np.array([*map(numbers.get, keys, repeat(-1))], np.int32)[row_of_event]
        records.key = np.where(row_keys < 0, records.key, row_keys)
