"""Separates keys from values in files whose values are [key value], as jepsen.independent writes them."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from kingslayer.formats.records import Records
from kingslayer.history.columns import ABSENT, NEVER, NULL, OK
from kingslayer.history.op import GIVES

Rows = NDArray[np.int64]


def take_keys(
    records: Records, invoked: Rows, completed: Rows, keyed: bool | None, remarks: list[str]
) -> NDArray[np.int32]:
    """Return the key of each operation, and remove it from values of the form [key value].

    Args:
        records: the file's events. Their values are modified in place.
        invoked, completed: rows of the operations; `completed` is NEVER for an operation without a completion.
        keyed: whether values are [key value]; None: their shape decides.
        remarks: receives a sentence if the shape decided.

    Returns:
        int32[n], numbers of the records' values.

    Raises:
        HistoryError: some values have the form and others do not.
    """
    own = records.key[invoked]
    if keyed is None and not np.any(own != ABSENT):
        keyed = _looks_keyed(records, invoked)
        if keyed:
            remarks.append("the values look like [key value], and were read so; --no-keyed reads them as plain values")
    if not keyed:
        if records.triple >= 0:
            key, (old, new) = records.values.items[records.value[records.triple]]
            reason = (
                f"the value of a cas is {[key, old, new]!r}, "
                "but [old new] was expected because the other values have no key"
            )
            raise records.place(records.triple).error(
                reason, "if every value in the file has the form [key value], add --keyed"
            )
        return np.where(own == ABSENT, NULL, own)
    values = records.values
    whole = records.value[invoked]
    key = values.first[whole]
    if np.any(key == ABSENT):
        row = int(invoked[key == ABSENT].min())
        shown = records.values.items[records.value[row]]
        raise records.place(row).error(f"the value of an operation is {shown!r}, but must have the form [key value]")
    _hold_cas(records, invoked)
    _take_from_answers(records, invoked, completed, key)
    records.value[invoked] = values.second[whole]
    return key


def _hold_cas(records: Records, invoked: Rows) -> None:
    """Raise an error for the first cas without [key [old new]]."""
    cas = invoked[np.array([f == "cas" for f in records.fs] or [False])[records.f[invoked]]]
    pair = records.values.second[records.value[cas]]
    wrong = cas[records.values.first[pair] == ABSENT]
    if len(wrong):
        row = int(wrong.min())
        shown = records.values.items[records.value[row]]
        hint = "the values of this file were read as [key value]. If they have no keys, add --no-keyed"
        raise records.place(row).error(f"the value of a cas is {shown!r}, but must have the form [key [old new]]", hint)


def _looks_keyed(records: Records, invoked: Rows) -> bool:
    """Return whether the values look like [key value].

    - An operation that only asks, such as a read, with the value [key nil] shows that they are.
    - An operation with nil or another value that is not a list of two shows that they are not.
    - Without either, they are if every cas has [key [old new]], and no such key is a list of two itself.

    Raises:
        HistoryError: there are operations of the first and of the second kind.
    """
    values = records.values
    value = records.value[invoked]
    pair = values.first[value] != ABSENT
    asks = ~np.array([f in (*GIVES, "cas") for f in records.fs] or [False])[records.f[invoked]]
    cas = np.array([f == "cas" for f in records.fs] or [False])[records.f[invoked]]
    spoken_for = np.flatnonzero(asks & pair & (values.second[value] == NULL))
    spoken_against = np.flatnonzero(~pair)
    if not len(spoken_against):
        has_pair = values.first[np.maximum(values.second[value], 0)] != ABSENT
        nested = cas & has_pair & (values.first[values.first[value]] == ABSENT)
        return bool(len(spoken_for) or (np.any(cas) and np.all(nested[cas])))
    if not len(spoken_for):
        return False
    first = int(invoked[spoken_for].min())
    other = int(invoked[spoken_against].min())
    reason = (
        "cannot tell whether the values include keys: "
        f"the one in line {records.line(first)} looks like [key value], but the one in this line does not"
    )
    raise records.place(other).error(
        reason, "add --keyed if the values have the form [key value], or --no-keyed if they do not"
    )


def _take_from_answers(records: Records, invoked: Rows, completed: Rows, key: NDArray[np.int32]) -> None:
    """Remove the key from the values of completions. A completion that is not ok may have any value.

    Raises:
        HistoryError: an ok completion has another key, or none.
    """
    ended = completed != NEVER
    rows = completed[ended]
    wanted = key[ended]
    whole = records.value[rows]
    fits = records.values.first[whole] == wanted
    wrong = rows[~fits & (records.type[rows] == OK)]
    if len(wrong):
        row = int(wrong.min())
        name = records.values.items[int(wanted[rows == row][0])]
        shown = records.values.items[records.value[row]]
        reason = f"the value of an operation on key {name!r} is {shown!r}, but must have the form [key value]"
        raise records.place(row).error(reason)
    records.value[rows] = np.where(fits, records.values.second[whole], NULL)
