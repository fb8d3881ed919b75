"""All operations of the clients as a table of numbers, which the timeline of a page draws and filters.

Unlike History.columns, the table has times and nodes, and it is built from a stream of events. So `kingslayer serve`
needs 50 bytes for an operation, and never holds a history.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer.history.columns import INFO, NEVER, Numbering
from kingslayer.history.op import INITIAL, Op
from kingslayer.reports import words
from kingslayer.reports.series import OUTCOMES
from kingslayer.units import SECOND_NS

Rows = NDArray[np.intp]

_CODES: Final = {name: code for code, name in enumerate(OUTCOMES)}
_TEXT_CHARS_MAX: Final = 160
_SENT: Final = {"start_s": "d", "end_s": "d", "event": "d", "process": "i", "key": "i", "outcome": "b"}
"""The columns that a page gets, in this order, with their type codes. timeline.js reads them."""


@dataclass(frozen=True, slots=True)
class Table:
    """The operations, one row for each, in the order of their invocations.

    Attributes:
        start_s, end_s: float64[n]; an operation without a completion ends with the history.
        event: float64[n], index of the invocation.
        process, key: int32[n], indexes into `processes` and `keys`.
        outcome: int8[n], index into OUTCOMES.
        invoke, complete: int64[n], where the two events can be found again; `complete` may be NEVER.
        processes: number and node of each process.
        keys: the distinct keys.
    """

    start_s: NDArray[np.float64]
    end_s: NDArray[np.float64]
    event: NDArray[np.float64]
    process: NDArray[np.int32]
    key: NDArray[np.int32]
    outcome: NDArray[np.int8]
    invoke: NDArray[np.int64]
    complete: NDArray[np.int64]
    processes: list[tuple[int, str | None]]
    keys: list[Any]

    def __len__(self) -> int:
        return len(self.event)


def tabulate(events: Iterable[tuple[int, Op]]) -> Table:
    """Return the table of some events. Each comes with its place: its position in a list, or in a file."""
    columns: dict[str, array[Any]] = {
        name: array(code) for name, code in (_SENT | {"invoke": "q", "complete": "q"}).items()
    }
    start_s, end_s, event, process, key, outcome, invoke, complete = columns.values()
    processes: dict[tuple[int, str | None], int] = {}
    pending_rows: dict[int, list[int]] = {}
    keys = Numbering()
    now_s = 0.0
    for place, op in events:
        now_s = op.time / SECOND_NS
        if type(op.process) is not int or op.process == INITIAL:
            continue
        if op.type == "invoke":
            pending_rows.setdefault(op.process, []).append(len(event))
            start_s.append(now_s)
            end_s.append(now_s)
            event.append(op.index)
            process.append(processes.setdefault((op.process, op.node), len(processes)))
            key.append(keys.number(op.key))
            outcome.append(INFO)
            invoke.append(place)
            complete.append(NEVER)
        elif rows := pending_rows.get(op.process):
            row = rows.pop(0)
            end_s[row] = now_s
            outcome[row] = _CODES[op.type]
            complete[row] = place

    arrays = {name: np.asarray(column) for name, column in columns.items()}
    arrays["end_s"][arrays["complete"] == NEVER] = now_s
    return Table(**arrays, processes=[*processes], keys=keys.given)


def describe(invoke: Op, complete: Op | None) -> str:
    """Return the text on the bar of an operation."""
    error = f": {complete.error[:_TEXT_CHARS_MAX]}" if complete and complete.error else ""
    return words.cut(words.op_text(invoke, complete) + error, _TEXT_CHARS_MAX)


def pack(table: Table, rows: Rows | slice, texts: list[str] | None = None) -> bytes:
    """Return some rows for a page: one line of JSON, padded to 8 bytes, and then the columns.

    Args:
        rows: in ascending order.
        texts: the texts of these rows. None: the page asks the server for them.
    """
    columns = {name: getattr(table, name)[rows] for name in _SENT}

    # Send only the processes and keys that these rows use, and renumber them from 0.
    used_codes = {}
    for name in ("process", "key"):
        used_codes[name] = np.flatnonzero(np.bincount(columns[name]))
        columns[name] = np.searchsorted(used_codes[name], columns[name]).astype(np.int32)

    processes = [table.processes[code] for code in used_codes["process"].tolist()]
    head = msgspec.json.encode({
        "count": len(columns["event"]),
        "processes": [[str(number), words.cut(node or "")] for number, node in processes],
        "keys": [words.key_text(table.keys[code]) for code in used_codes["key"].tolist()],
        "texts": texts,
    })  # fmt: skip
    padding = b" " * (-(len(head) + 1) % 8)
    return b"".join([head, padding, b"\n", *(column.data for column in columns.values())])
