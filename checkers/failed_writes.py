"""Finds failed operations that may have taken effect all the same, because that would explain an anomaly."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
from msgspec import UNSET

from kingslayer.checkers.words import show
from kingslayer.history.columns import ABSENT, FAIL, NULL
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import freeze


def failed_write(history: History, row: int) -> RecordedOperation | None:
    """Return the last failed operation whose value an answer shows, if no other operation can have written that value.

    A failed cas that reports what it saw was compared and refused, so it did not take effect.

    Args:
        row: the row of the operation that got the answer, in History.columns.
    """
    columns = history.columns
    reader = history.operation(row)
    is_shown = _value_matcher(reader)

    # These are masks over all operations. In the columns, a value is a code that indexes `columns.values`.
    earlier_on_key = (columns.key == columns.key[row]) & (columns.invoke < reader.ret)
    earlier_on_key[row] = False
    written = np.where(columns.new == ABSENT, columns.value, columns.new)  # a cas writes the second of two values
    failed_writes = earlier_on_key & (columns.outcome == FAIL) & (written != NULL) & (columns.observed == ABSENT)
    maybe_applied = earlier_on_key & (columns.outcome != FAIL)
    explained_values = {*columns.value[maybe_applied].tolist(), *written[maybe_applied].tolist()}

    latest_first = written[failed_writes][::-1].tolist()
    for value in dict.fromkeys(latest_first):
        if value not in explained_values and is_shown(columns.values[value]):
            return history.operation(int(np.flatnonzero(failed_writes & (written == value))[-1]))
    return None


def failed_calls(
    history: History, f: str, key: Any, rows: range, process: int | str | None = None
) -> Iterator[RecordedOperation]:
    """Yield the failed operations with a name that were invoked at a certain time, the last one first.

    Args:
        f: the name of the operation.
        rows: the range of event rows in which to look for invocations.
        process: only this process's operations count; None allows any.
    """
    columns = history.columns
    if f not in columns.fs:
        return
    chosen = (columns.f == columns.fs.index(f)) & (columns.outcome == FAIL)
    chosen &= (columns.invoke >= rows.start) & (columns.invoke < rows.stop)
    for row in np.flatnonzero(chosen)[::-1].tolist():
        operation = history.operation(row)
        if operation.invocation.key == key and process in (None, operation.invocation.process):
            yield operation


def _value_matcher(reader: RecordedOperation) -> Callable[[Any], bool]:
    """Return a function that tells whether an answer shows a value: as a whole, as an element or in a text."""
    answer = None if reader.completion is None else reader.completion.value
    if reader.invocation.f == "cas":
        # A cas shows the value that it observed or, if it reports none, the one that it expected.
        observed = reader.completion.observed if reader.completion else UNSET
        answer = reader.invocation.value[0] if observed is UNSET else observed
    parts = {freeze(answer), *map(freeze, answer if isinstance(answer, list | tuple) else ())}
    # In the model kv, a `get` returns a string of which each appended value is a part.
    text = answer if reader.invocation.f == "get" and isinstance(answer, str) else ""

    def is_shown(value: Any) -> bool:
        if freeze(value) in parts:
            return True
        return isinstance(value, str) and value != "" and value in text

    return is_shown


def either_is_wrong(write: RecordedOperation) -> str:
    """Return the sentence that blames the database or the client for a failed write whose value was read."""
    what = write.invocation.f
    value = write.invocation.value
    what = f"cas {show(value[0])}→{show(value[1])}" if what == "cas" else f"{what} of {show(value)}"
    return (
        f"The {what} by {write.who} failed: either the database applied it anyway, or the client reported `fail` for "
        "an operation that may have happened"
    )


def perhaps_done(call: RecordedOperation) -> str:
    """Return the sentence that says that a failed operation may have taken effect."""
    return (
        f"The {call.invocation.f} by {call.who} failed. If it took effect all the same, that explains the anomaly: "
        "then the client must not report `fail`"
    )
