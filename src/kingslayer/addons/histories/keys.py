"""Separates keys from values in files whose values are [key value], as jepsen.independent writes them."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories.records import Records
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
    explicit_keys = records.key[invoked]
    if keyed is None and not np.any(explicit_keys != ABSENT):
        keyed = _looks_keyed(records, invoked)
        if keyed:
            remarks.append("the values look like [key value], and were read so; --no-keyed reads them as plain values")

    if not keyed:
        if records.triple >= 0:  # the row of a cas that was written as [key old new]
            key, (old, new) = records.values.items[records.value[records.triple]]
            reason = (
                f"the value of a cas is {[key, old, new]!r}, "
                "but [old new] was expected because the other values have no key"
            )
            raise records.place(records.triple).error(
                reason, "if every value in the file has the form [key value], add --keyed"
            )
        return np.where(explicit_keys == ABSENT, NULL, explicit_keys)

    values = records.values
    pairs = records.value[invoked]
    key = values.first[pairs]
    if np.any(key == ABSENT):
        row = int(invoked[key == ABSENT].min())
        shown = records.values.items[records.value[row]]
        raise records.place(row).error(f"the value of an operation is {shown!r}, but must have the form [key value]")
    _refuse_malformed_cas(records, invoked)
    _take_from_answers(records, invoked, completed, key)
    records.value[invoked] = values.second[pairs]
    return key


def _refuse_malformed_cas(records: Records, invoked: Rows) -> None:
    """Raise an error for the first cas without [key [old new]]."""
    cas_rows = invoked[np.array([f == "cas" for f in records.fs] or [False])[records.f[invoked]]]
    after_key = records.values.second[records.value[cas_rows]]
    # Only a list of two has a `first`.
    malformed_rows = cas_rows[records.values.first[after_key] == ABSENT]
    if len(malformed_rows):
        row = int(malformed_rows.min())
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
    is_pair = values.first[value] != ABSENT
    is_read_like = ~np.array([f in (*GIVES, "cas") for f in records.fs] or [False])[records.f[invoked]]
    is_cas = np.array([f == "cas" for f in records.fs] or [False])[records.f[invoked]]

    keyed_ops = np.flatnonzero(is_read_like & is_pair & (values.second[value] == NULL))
    plain_ops = np.flatnonzero(~is_pair)
    if not len(plain_ops):
        ends_with_pair = values.first[np.maximum(values.second[value], 0)] != ABSENT
        is_keyed_cas = is_cas & ends_with_pair & (values.first[values.first[value]] == ABSENT)
        return bool(len(keyed_ops) or (np.any(is_cas) and np.all(is_keyed_cas[is_cas])))
    if not len(keyed_ops):
        return False

    keyed_row = int(invoked[keyed_ops].min())
    plain_row = int(invoked[plain_ops].min())
    reason = (
        "cannot tell whether the values include keys: "
        f"the one in line {records.line(keyed_row)} looks like [key value], but the one in this line does not"
    )
    raise records.place(plain_row).error(
        reason, "add --keyed if the values have the form [key value], or --no-keyed if they do not"
    )


def _take_from_answers(records: Records, invoked: Rows, completed: Rows, key: NDArray[np.int32]) -> None:
    """Remove the key from the values of completions. A completion that is not ok may have any value.

    Raises:
        HistoryError: an ok completion has another key, or none.
    """
    ended = completed != NEVER
    rows = completed[ended]
    expected_keys = key[ended]
    answers = records.value[rows]
    has_key = records.values.first[answers] == expected_keys
    wrong = rows[~has_key & (records.type[rows] == OK)]
    if len(wrong):
        row = int(wrong.min())
        expected_key = records.values.items[int(expected_keys[rows == row][0])]
        shown = records.values.items[records.value[row]]
        reason = f"the value of an operation on key {expected_key!r} is {shown!r}, but must have the form [key value]"
        raise records.place(row).error(reason)
    records.value[rows] = np.where(has_key, records.values.second[answers], NULL)
