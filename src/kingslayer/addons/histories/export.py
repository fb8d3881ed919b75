"""Writes histories for other tools: Jepsen's EDN, and Parquet tables."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
from msgspec import UNSET
from numpy.typing import NDArray

from kingslayer.addons.histories.jepsen_maps import COMPARING, EDN, HEADER, KEYED
from kingslayer.addons.histories.reading import Imported
from kingslayer.api.errors import ClusterError, HistoryError, UsageError
from kingslayer.formats.edn_atoms import Keyword, is_keyword
from kingslayer.formats.edn_writer import write
from kingslayer.history.columns import Columns
from kingslayer.history.history import History
from kingslayer.history.op import NEMESIS, Op
from kingslayer.options.limits import TOO_DEEP, is_too_deep
from kingslayer.text.extras import install_extra

PARQUET: Final = "parquet"
_ENDINGS: Final = {EDN: ".edn", PARQUET: ".parquet"}
_LINES_AT_ONCE: Final = 10_000


def export(source: Imported, to: str, path: Path) -> None:
    """Write a history in another format. If that fails, no file remains.

    Args:
        source: the history, and how it was read.
        to: name of the format.
        path: the new file.

    Raises:
        UsageError: there is no such format, or a package for it is not installed.
        HistoryError: an event is nested too deeply.
        ClusterError: the file cannot be written.
    """
    ending(to)  # refuses an unknown format
    partial = path.with_name(f".{path.name}.{os.getpid()}.partial")
    try:
        partial.unlink(missing_ok=True)  # in somebody else's folder, it may be a link to any file
        if to == EDN:
            write_edn(source.history, partial, comparing=source.comparing)
        else:
            write_parquet(source.history, partial)
        partial.replace(path)
    except OSError as error:
        raise ClusterError(
            f"cannot write {path}: {error.strerror or error}", "choose another path with --output"
        ) from error
    finally:
        partial.unlink(missing_ok=True)


def ending(to: str) -> str:
    """Return the ending of file names of a format, such as ".edn".

    Raises:
        UsageError: there is no such format.
    """
    if to not in _ENDINGS:
        raise UsageError(f"cannot export to the unknown format {to!r}", f"choose one of {', '.join(_ENDINGS)}")
    return _ENDINGS[to]


def write_edn(history: History, path: Path, *, comparing: bool = False) -> None:
    """Write history.edn, with one event per line, for Jepsen, Knossos and elle-cli.

    If operations have keys, values are [key value], as jepsen.independent writes them. The first line is a comment that
    kingslayer itself needs to read the file exactly. A history without times gets none.

    Args:
        history: to write.
        path: the new file.
        comparing: each failed cas saw another value than `old`. The comment says so.
    """
    keyed = any(op.key is not None for op in history.events if type(op.process) is int)
    header_words = [HEADER, *([KEYED] if keyed else []), *([COMPARING] if comparing else [])]
    order = _in_turn(history.columns, len(history))
    omitted_fields = [*(["index"] if order is not None else []), *([] if history.clock.unit else ["time"])]
    with path.open("w", encoding="utf-8") as file:
        file.write(f"{' '.join(header_words)}\n")
        for start in range(0, len(history), _LINES_AT_ONCE):
            events = history.events[start : start + _LINES_AT_ONCE]
            if order is not None:
                events = [history.events[at] for at in order[start : start + _LINES_AT_ONCE].tolist()]
            file.writelines(_line(op, keyed, omitted_fields) for op in events)


def _in_turn(columns: Columns, count: int) -> NDArray[np.int64] | None:
    """Return an order of the events in which each process ends an operation before it begins the next one.

    Return None if the events have that order already. Two events that are swapped have the same time (see order.py).
    The file must then have no index, so that a reader takes them for simultaneous again.
    """
    by_process = np.lexsort((columns.invoke, columns.process))
    process, invoke, complete = (column[by_process] for column in (columns.process, columns.invoke, columns.complete))
    overlapping_next = np.flatnonzero((process[1:] == process[:-1]) & (invoke[1:] < complete[:-1]))
    if not len(overlapping_next):
        return None
    place = np.arange(count, dtype=np.float64)
    place[invoke[overlapping_next + 1]] = complete[overlapping_next] + 0.5
    return np.argsort(place, kind="stable")


def _line(op: Op, keyed: bool, omitted_fields: Sequence[str]) -> str:
    """Format an event as a line of EDN."""
    is_client = type(op.process) is int
    fields = {
        "index": op.index,
        "time": op.time,
        "process": op.process if is_client else _no_client(op.process),
        "type": Keyword(op.type),
        "f": Keyword(op.f) if is_keyword(f":{op.f}") else op.f,
        "value": [op.key, op.value] if keyed and is_client else op.value,
    }
    if not is_client and op.key is not None:
        fields["key"] = op.key
    if op.observed is not UNSET:
        fields["observed"] = op.observed
    if op.node is not None:
        fields["node"] = op.node
    if op.error is not None:
        fields["error"] = op.error
    if is_too_deep(fields):
        raise HistoryError(f"event {op.index} cannot be exported: it has {TOO_DEEP}", "no EDN reader would accept it")
    fields |= {name: _with_keywords(fields[name]) for name in ("value", "key", "observed", "error") if name in fields}
    members = (f":{name} {write(value)}" for name, value in fields.items() if name not in omitted_fields)
    return f"{{{', '.join(members)}}}\n"


def _with_keywords(value: Any) -> Any:
    """Return a value with keywords in place of texts such as ":r", as they were in a file of Jepsen."""
    if type(value) is str:
        return Keyword(value[1:]) if is_keyword(value) else value
    if isinstance(value, list | tuple):
        return [item if type(item) is int else _with_keywords(item) for item in value]
    if isinstance(value, dict):
        return {_with_keywords(name): _with_keywords(item) for name, item in value.items()}
    return value


def _no_client(process: int | str) -> Any:
    """Return the EDN value for a process that is not a client. Only the nemesis becomes a keyword."""
    return Keyword(NEMESIS) if str(process).removeprefix(":") == NEMESIS else process


def write_parquet(history: History, path: Path) -> None:
    """Write a table with a row for each event. Key, value and observed are JSON text.

    Raises:
        UsageError: pyarrow is not installed.
    """
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError as error:
        raise UsageError(
            "exporting to Parquet needs the package pyarrow, which is not installed", install_extra("parquet")
        ) from error
    events = history.events
    table = pyarrow.table(
        {
            "index": pyarrow.array([op.index for op in events], pyarrow.int64()),
            "time_ns": pyarrow.array([op.time for op in events], pyarrow.int64()),
            "process": pyarrow.array([str(op.process) for op in events], pyarrow.string()),
            "client": pyarrow.array([type(op.process) is int for op in events], pyarrow.bool_()),
            "node": pyarrow.array([op.node for op in events], pyarrow.string()),
            "type": pyarrow.array([op.type for op in events], pyarrow.string()),
            "f": pyarrow.array([op.f for op in events], pyarrow.string()),
            "key": pyarrow.array([_text(op.key) for op in events], pyarrow.string()),
            "value": pyarrow.array([_text(op.value) for op in events], pyarrow.string()),
            "observed": pyarrow.array([_text(op.observed) for op in events], pyarrow.string()),
            "error": pyarrow.array([op.error for op in events], pyarrow.string()),
        }
    )
    pyarrow.parquet.write_table(table, path, compression="zstd")


def _text(value: Any) -> str | None:
    return None if value is None or value is UNSET else json.dumps(value, ensure_ascii=False)
