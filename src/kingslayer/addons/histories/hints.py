"""Hints for a history file whose anomalies may come from how it was recorded, and not from the system."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Any, Final

import msgspec
import numpy as np

from kingslayer.addons.histories.initial import CREATED, WITH_INITIAL
from kingslayer.history.history import OK, History
from kingslayer.history.op import GIVES, Op
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.limits import SHOWN_CHARS_MAX, cut
from kingslayer.text.quoting import command_line

_UNEXPLAINED: Final = re.compile(r"never|lost (element|append)|wrong echo|not linearizable")
"""The kinds of anomalies that a value of another type can cause."""
_TYPES: Final = {str: "string", int: "number", float: "number", bool: "boolean"}


def type_hint(summary: Summary, history: History) -> str:
    """Return a hint if a value was written as 58 and read as "58", or the reverse, or a key has both forms; else ""."""
    keys = _by_spelling(history.columns.keys)
    for text, is_text in keys:
        if is_text and (text, False) in keys:
            both = f"{_typed(keys[text, False])} and {_typed(keys[text, True])}"
            return f"{both} are two keys: does the client record all keys with the same type?"

    rows = [
        row for anomaly in summary.anomalies if _UNEXPLAINED.search(anomaly.kind) for row in _answers(history, anomaly)
    ]
    if not rows:
        return ""

    written = _by_spelling(scalar for op in history.operations() for scalar in _scalars(op.invocation))
    answers = _by_spelling(scalar for row in rows for scalar in _scalars(history.events[row]))
    for (text, is_text), read in answers.items():
        if (text, is_text) not in written and (text, not is_text) in written:
            given = _typed(written[text, not is_text])
            return f"{given} was written, but {_typed(read)} was read: does the client record both with the same type?"
    return ""


def _by_spelling(values: Iterable[Any]) -> dict[tuple[str, bool], Any]:
    """Return strings, numbers and booleans by their text, and by whether they are strings."""
    return {(str(value).lower(), type(value) is str): value for value in values if type(value) in _TYPES}


def _scalars(event: Op) -> Iterator[Any]:
    """Yield what the value of an event consists of. Of a transaction, the names and keys of its parts are left out."""
    is_transaction = event.f == "txn" and isinstance(event.value, list)
    waiting = [part[2:] for part in event.value if isinstance(part, list)] if is_transaction else [event.value]
    while waiting:
        value = waiting.pop()
        if isinstance(value, list | tuple | dict):
            waiting += value.values() if isinstance(value, dict) else value
        else:
            yield value


def _typed(value: Any) -> str:
    return f"the {_TYPES[type(value)]} {cut(msgspec.json.encode(value).decode())}"


def initial_hint(summary: Summary, history: History, model: str) -> str:
    """Return a hint to --initial if what was read but never written may be the initial value; else ""."""
    if model in WITH_INITIAL and any(anomaly.kind == "value never written" for anomaly in summary.anomalies):
        return "if every key held that value before the first transaction, say so: --initial JSON"

    answers = [(anomaly, _only_answer(history, anomaly)) for anomaly in summary.anomalies if model in CREATED]
    single_answers = [(anomaly, row) for anomaly, row in answers if row is not None]
    rows = [row for _, row in single_answers]
    if not single_answers or any(_is_replaced(history, row, model) for row in rows):
        return ""

    values = {msgspec.json.encode(_seen(history, row)).decode() for row in rows}
    if len(values) == 1 and all(anomaly.kind == "value never written" for anomaly, _ in single_answers):
        (value,) = values
        option = command_line(["--initial", value if len(value) <= SHOWN_CHARS_MAX else "JSON"])
        hint = f"{cut(value)} was read but never written; if it was the initial value of every key, add {option}"
    elif any(history.events[row].f in GIVES for row in rows) or model in ("register", "cas-register"):
        return ""
    else:
        hint = "if the objects already held something before the first operation, say what: --initial JSON"
    return hint


def _only_answer(history: History, anomaly: Anomaly) -> int | None:
    """Return the position of the only completion in an anomaly's witness; None if there are none or several."""
    answers = _answers(history, anomaly)
    return answers[0] if len(answers) == 1 else None


def _answers(history: History, anomaly: Anomaly) -> list[int]:
    """Return the places of the completions in the witness of an anomaly."""
    rows = [bisect_left(history.events, index, key=attrgetter("index")) for index in anomaly.witness]
    return [row for row in rows if history.events[row].type != "invoke"]


def _seen(history: History, completion: int) -> Any:
    """Return the value that was found by the operation that ended at `completion`."""
    answer = history.events[completion]
    if answer.f != "cas":
        return answer.value
    if answer.type != "ok" and answer.observed is not msgspec.UNSET:
        return answer.observed
    # The completion may have the server's answer in place of the pair, so the old value comes from the invocation.
    (row,) = np.flatnonzero(history.columns.complete == completion).tolist()
    return history.invocation(row).value[0]


def _is_replaced(history: History, at: int, model: str) -> bool:
    """Return whether the initial value had certainly been replaced before the operation that ended at `at` began."""
    columns = history.columns
    (row,) = np.flatnonzero(columns.complete == at)
    is_write = np.isin(columns.f, [code for code, f in enumerate(columns.fs) if f in ("write", "put", "cas")])
    ended_earlier = (
        (columns.outcome == OK) & (columns.complete < columns.invoke[row]) & (columns.key == columns.key[row])
    )
    earlier_writes = np.flatnonzero(is_write & ended_earlier)

    seen_value = _seen(history, at)
    if model != "multi-register" or not isinstance(seen_value, dict):
        return bool(len(earlier_writes))
    # With several registers, each register that was read must have been written.
    written = (history.invocation(row).value for row in earlier_writes.tolist())
    return seen_value.keys() <= {name for value in written if isinstance(value, dict) for name in value}
