"""Transactions on a key space as a history records them, as columns."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer.api.errors import HistoryError
from kingslayer.api.facet_values import Committed, Delete, OldRange, Part, Put, Range
from kingslayer.checkers._kernels.transactions import tell
from kingslayer.checkers.transactions.records import Numbers
from kingslayer.checkers.words import show
from kingslayer.history.history import INFO, OK, History
from kingslayer.history.lines import events_at
from kingslayer.history.op import freeze

COMPACT: Final = "compact"
"""The operation that drops old revisions. It changes no key."""

IF, PUT, RANGE, DELETE = range(4)
_KINDS: Final = {"if": IF, "put": PUT, "range": RANGE, "delete": DELETE}


class Committals(NamedTuple):
    """Transactions that took effect. Each read at an old revision counts as a transaction of its own, after all others.

    Attributes:
        row: int64[n], of the operation in History.columns.
        revision: int64[n], of the key space after it.
        writes: bool[n], whether it changed a key.
        is_old: bool[n], whether it is such a read.
    """

    row: Numbers
    revision: Numbers
    writes: NDArray[np.bool_]
    is_old: NDArray[np.bool_]


class Entries(NamedTuple):
    """Keys as some parts saw them.

    Attributes:
        part: int64[n], the part that saw each key.
        keys, values: the key and the value of each entry.
        revision: int64[n].
    """

    part: Numbers
    keys: Sequence[str]
    values: Sequence[Any]
    revision: Numbers


class Told(NamedTuple):
    """What the service told about the transactions that succeeded.

    Attributes:
        transactions: all of them.
        answers: the results of the transactions, as the history has them.
        kind: int64[parts], IF, PUT, RANGE or DELETE.
        keys: the key of each part; for a range, its first key.
        others: the second field of each part: the revision of a comparison, the value of a put, or the end of a range.
        of: int64[parts], the transaction of each part.
        entries: the entries that the parts saw.
    """

    transactions: Committals
    answers: Sequence[Any]
    kind: Numbers
    keys: Sequence[str]
    others: Sequence[Any]
    of: Numbers
    entries: Entries


class _WithOld(msgspec.Struct):
    """The answer of a transaction that has read at old revisions."""

    old: Sequence[OldRange]


def told_of(history: History) -> Told:
    """Return the successful transactions and their answers, as columns.

    Raises:
        HistoryError: a completion has no Committed.
    """
    rows = _transactions(history, OK)
    events = events_at(history.events, history.columns.complete[rows])

    # Each read at an old revision becomes a transaction of its own, with the row of the operation that made it.
    old_reads = [
        (index, read)
        for index, event in enumerate(events)
        if isinstance(event.value, dict) and "old" in event.value
        for read in history.value(event, _WithOld).old
    ]
    reads = [Committed(read.revision, [Range(read.first, read.end, read.entries)]) for _, read in old_reads]
    rows = np.append(rows, rows[[index for index, _ in old_reads]])
    try:
        return _flat(rows, [event.value for event in events], reads)
    except (KeyError, TypeError, ValueError, OverflowError):  # validate each answer, to say what is wrong
        return _flat(rows, msgspec.to_builtins([history.value(event, Committed) for event in events]), reads)


def _transactions(history: History, outcome: int) -> Numbers:
    """Return the rows of the transactions with an outcome."""
    columns = history.columns
    compactions = [code for code, f in enumerate(columns.fs) if f == COMPACT]
    return np.flatnonzero((columns.outcome == outcome) & ~np.isin(columns.f, compactions))


def _flat(rows: Numbers, answers: list[Any], old: list[Committed]) -> Told:
    """Flatten the answers, followed by the reads at old revisions, into columns."""
    is_old = np.arange(len(rows)) >= len(answers)
    answers = [*answers, *msgspec.json.decode(msgspec.json.encode(old))]
    txn_revisions, part_txns, kinds, part_keys, others, seen_by, keys, values, revisions = tell(answers, _KINDS, RANGE)
    transaction, kind, part, revision_after, revision_seen = (
        np.array(column, np.int64) for column in (part_txns, kinds, seen_by, txn_revisions, revisions)
    )
    if min(revision_after.min(initial=0), revision_seen.min(initial=0)) < 0:
        raise ValueError("a revision is negative")

    # A transaction writes if it has a put, or a delete that found a key.
    writes = np.zeros(len(rows), np.bool_)
    writes[transaction[kind == PUT]] = True
    writes[transaction[part[kind[part] == DELETE]]] = True
    entries = Entries(part, keys, values, revision_seen)
    return Told(
        Committals(rows, revision_after, writes, is_old), answers, kind, part_keys, others, transaction, entries
    )


class Unknown:
    """The transactions of unknown outcome.

    Attributes:
        puts: by key and value, who put it.
        deletes: who deleted which keys.
        mortal: the keys that were put with a time to live.
    """

    def __init__(self, history: History) -> None:
        self.puts: dict[tuple[str, Any], list[int]] = defaultdict(list)
        self.deletes: list[tuple[int, Delete]] = []
        self.mortal: set[str] = set()
        rows = _transactions(history, INFO)
        events = events_at(history.events, history.columns.invoke[rows])
        asked = [history.value(event, list[Part | OldRange]) for event in events]
        for row, parts in zip(rows.tolist(), asked, strict=True):
            for part in parts:
                if isinstance(part, Delete):
                    self.deletes.append((row, part))
                elif isinstance(part, Put):
                    self.puts[part.key, freeze(part.value)].append(row)
                    if part.ttl_s is not None:
                        self.mortal.add(part.key)

    def take_put(self, key: str, value: Any) -> int | None:
        """Return the row of the transaction that put a value, and forget that put: it explains only one revision.

        Raises:
            HistoryError: several transactions put this value.
        """
        rows = self.puts.pop((key, freeze(value)), [])
        if len(rows) > 1:
            message = f"several transactions of unknown outcome wrote the same value {show(value)} to the key {key}"
            raise HistoryError(message, "kingslayer can check only histories in which each value is written once")
        return rows[0] if rows else None


__all__ = ["COMPACT", "DELETE", "IF", "PUT", "RANGE", "Committals", "Told", "Unknown", "told_of"]
