"""Transactions as a history records them."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers._kernels.transactions import flatten, number_all
from kingslayer.history.history import OK, History, RecordedOperation
from kingslayer.history.lines import events_at
from kingslayer.history.op import Op, freeze_all
from kingslayer.options.limits import cut

Numbers = NDArray[np.int64]

READ: Final = ("r", "read", ":r", ":read")
_WRITE: Final = {"append": ("append", ":append"), "w": ("w", "write", ":w", ":write")}


class MicroOperations(NamedTuple):
    """The reads and writes of some transactions, one after the other.

    Attributes:
        number: int64[parts], of the transaction.
        is_read: bool[parts].
        key: int64[parts], an index of `keys`.
        values: what was read or written. An empty list can be null in the history.
        keys: hashable; equal to another exactly if the JSON is.
    """

    number: Numbers
    is_read: NDArray[np.bool_]
    key: Numbers
    values: Sequence[Any]
    keys: Sequence[Any]

    def chosen(self, places: NDArray[Any]) -> MicroOperations:
        """Return only some parts, by their places or by a bool for each."""
        at = np.flatnonzero(places) if places.dtype == np.bool_ else places
        values = [*map(self.values.__getitem__, at.tolist())]
        return self._replace(number=self.number[at], is_read=self.is_read[at], key=self.key[at], values=values)


class TransactionTable(NamedTuple):
    """The transactions of a history, in the order of their invocations.

    Attributes:
        history: a history that contains only transactions.
        parts: their writes, and the reads of those that succeeded. Of others, nobody knows what they read.
        rows: int64[transactions], by the number of each, its row in the columns of the history.
        of_lists: they append to lists. Otherwise they write registers.
        initial: what each key held at first.
        is_complete: they include all writes. Otherwise a value that nobody wrote proves nothing.
    """

    history: History
    parts: MicroOperations
    rows: Numbers
    of_lists: bool
    initial: Any = None
    is_complete: bool = True

    def operation(self, number: int) -> RecordedOperation:
        """Return the events of a transaction."""
        return self.history.operation(int(self.rows[number]))

    def numbers_of(self, events: Iterable[Op]) -> Numbers:
        """Return the transactions that some events invoke."""
        all_events = self.history.events
        indexes = {event.index for event in events if event.type == "invoke"}
        places = [bisect_left(all_events, index, key=attrgetter("index")) for index in indexes]
        return np.flatnonzero(np.isin(self.history.columns.invoke[self.rows], places))

    def without(self, keys: Sequence[int]) -> TransactionTable:
        """Return the same transactions without their parts on some keys."""
        return self._replace(parts=self.parts.chosen(~np.isin(self.parts.key, keys))) if keys else self

    def only(self, numbers: Numbers) -> TransactionTable:
        """Return a renumbered subset of the transactions. The subset keeps every level that the whole table keeps."""
        numbers = np.unique(numbers)
        parts = self.parts.chosen(np.isin(self.parts.number, numbers))
        used, key = np.unique(parts.key, return_inverse=True)
        keys = [parts.keys[at] for at in used.tolist()]
        parts = parts._replace(number=np.searchsorted(numbers, parts.number), key=key, keys=keys)
        return self._replace(parts=parts, rows=self.rows[numbers], is_complete=False)


def transactions_of(history: History, write: str) -> TransactionTable:
    """Return all transactions.

    Args:
        history: a history that contains only transactions.
        write: the name of its writes, "w" or "append".

    Raises:
        HistoryError: an operation is not a valid transaction, or its completion contradicts its invocation.
    """
    columns = history.columns
    is_ok = columns.outcome == OK
    events = events_at(history.events, np.where(is_ok, columns.complete, columns.invoke))
    try:
        parts = _parts([event.value for event in events], write)
    except (KeyError, TypeError, ValueError):
        raise _malformed(history, events, write) from None
    for call, end in zip(events_at(history.events, columns.invoke), events, strict=True):
        if contradicts_its_call(call.value, end.value):
            what = f"{cut(str(end.value))} has other reads or writes than its invocation, {cut(str(call.value))}"
            raise history.malformed(end, what)

    # Only a successful transaction tells what it read, so drop the reads of the others.
    parts = parts if is_ok.all() else parts.chosen(~parts.is_read | is_ok[parts.number])
    return TransactionTable(history, parts, np.arange(len(columns)), write == "append")


def contradicts_its_call(asked: Any, done: Sequence[Any]) -> bool:
    """Return whether a well-formed transaction has other reads or writes than its invocation asked for.

    An invocation may leave open what its client decides later: all parts, or a key or a value, which is then null.
    """
    if not asked or not isinstance(asked, list | tuple):
        return False
    for asked_part, part in zip(asked, done, strict=False):
        if asked_part == part:
            continue
        if not isinstance(asked_part, list | tuple) or len(asked_part) < 2:
            return False  # the invocation lists something else, such as the keys

        is_read = part[0] in READ
        if is_read != (asked_part[0] in READ) or asked_part[1] not in (None, part[1]):
            return True
        if not is_read and len(asked_part) > 2 and asked_part[2] not in (None, part[2]):
            return True
    return len(asked) != len(done)


def _parts(transactions: Sequence[Any], write: str) -> MicroOperations:
    """Return the parts of all transactions. A KeyError, TypeError or ValueError means that one is malformed."""
    number = np.repeat(np.arange(len(transactions)), [*map(len, transactions)])
    is_read = np.empty(len(number), np.int64)
    keys = list[Any]()
    values = list[Any]()
    kinds = dict.fromkeys(READ, 1) | dict.fromkeys(_WRITE[write], 0)
    flatten([*transactions], kinds, write == "append", is_read, keys, values)
    key, distinct_keys = numbered(freeze_all(keys))
    return MicroOperations(number, is_read.astype(np.bool_), key, values, distinct_keys)


def numbered(names: list[Any]) -> tuple[Numbers, list[Any]]:
    """Number the distinct names: ["b", "a", "b"] gives the numbers [0, 1, 0] and the names ["b", "a"]."""
    known: dict[Any, int] = {}
    numbers = np.empty(len(names), np.int64)
    number_all(names, known, numbers)
    return numbers, [*known]


def _malformed(history: History, events: Sequence[Op], write: str) -> Exception:
    """Return the error that names the first event that is not a transaction."""
    for event in events:
        try:
            _parts([event.value], write)
        except (KeyError, TypeError, ValueError):
            hint = f'is not a transaction: [["r", key, value], ["{write}", key, value], …]'
            return history.malformed(event, f"{str(event.value)[:100]} {hint}")
    raise AssertionError("the transactions failed to parse together, although each event parses on its own")


__all__ = ["READ", "MicroOperations", "Numbers", "TransactionTable", "numbered", "transactions_of"]
