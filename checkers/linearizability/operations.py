"""Operations as a model reads them, in columns: what the search for a linearization works on."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers.models import Model, ModelOp
from kingslayer.history.history import INFO, NEVER_COMPLETES, History

Places = NDArray[np.int64]
"""Places of operations in an Operations, in ascending order."""


class Interval(NamedTuple):
    """An operation and the time in which it may have taken effect.

    Attributes:
        op: what it did.
        invoke, complete: rows of its events in the history. `complete` is NEVER_COMPLETES for an unknown outcome.
        row: its row in History.columns.
    """

    op: ModelOp
    invoke: int
    complete: int
    row: int


@dataclass(frozen=True, slots=True)
class Operations:
    """The operations on some objects, one object after the other, each in the order of the invocations.

    Attributes:
        kinds: the different operations.
        kind: int32[n], indexes into `kinds`.
        invoke, ret: int64[n], rows of events. `ret` is NEVER_COMPLETES for an unknown outcome.
        row: int64[n], rows in History.columns.
        offsets: int64[objects + 1], where the operations of each object begin.
    """

    kinds: Sequence[ModelOp]
    kind: NDArray[np.int32]
    invoke: NDArray[np.int64]
    ret: NDArray[np.int64]
    row: NDArray[np.int64]
    offsets: NDArray[np.int64]

    def __len__(self) -> int:
        return len(self.kind)

    def __getitem__(self, place: int) -> Interval:
        kind, invoke, ret, row = (int(column[place]) for column in (self.kind, self.invoke, self.ret, self.row))
        return Interval(self.kinds[kind], invoke, ret, row)

    def pick(self, chosen: NDArray[np.bool_]) -> Operations:
        """Return the operations that a mask chooses."""
        offsets = np.append(0, np.cumsum(chosen))[self.offsets]
        return replace(self._slice(chosen), offsets=offsets)

    def of(self, number: int) -> Operations:
        """Return the operations on one object, with `kinds` reduced to those that occur."""
        part = slice(*self.offsets[number : number + 2].tolist())
        numbers, kind = different(self.kind[part])
        kinds = [self.kinds[number] for number in numbers.tolist()]
        return replace(self._slice(part), kinds=kinds, kind=kind.astype(np.int32))

    def _slice(self, at: Any) -> Operations:
        """Select operations by a slice or a mask. The result treats them all as operations on one object."""
        kind = self.kind[at]
        offsets = np.array([0, len(self.kind[at])], np.int64)
        return Operations(self.kinds, kind, self.invoke[at], self.ret[at], self.row[at], offsets)

    def where(self, wanted: Callable[[ModelOp], bool]) -> Places:
        """Return the places of the operations whose kind is wanted."""
        return np.flatnonzero(np.array([wanted(kind) for kind in self.kinds], bool)[self.kind])


def read(history: History, model: Model) -> Operations:
    """Read every operation as a model does. The objects are the keys of `history.columns`, in that order.

    Raises:
        HistoryError: an operation whose value the model cannot read.
    """
    columns = history.columns
    rows = np.argsort(columns.key, kind="stable")
    ops = read_object(history, model, rows)
    bounds = np.searchsorted(columns.key[ops.row], np.arange(len(columns.keys) + 1))
    return Operations(ops.kinds, ops.kind, ops.invoke, ops.ret, ops.row, bounds.astype(np.int64))


def read_object(history: History, model: Model, rows: NDArray[np.int64]) -> Operations:
    """Read some operations as those on one object. The model reads equal ones once.

    Args:
        rows: the rows of the operations in History.columns, in ascending order.

    Raises:
        HistoryError: an operation whose value the model cannot read.
    """
    columns = history.columns
    parts = (columns.f, columns.value, columns.result, columns.observed, columns.outcome, columns.process)
    first_of_group, group_of_row = _first_of_equal([part[rows] for part in parts])

    number_of_kind: dict[ModelOp, int] = {}
    kind_of_group = np.full(len(first_of_group), -1, np.int32)
    with naming(history):
        for group in np.argsort(first_of_group).tolist():
            row = int(rows[first_of_group[group]])
            op = model.interpret(history.invocation(row), history.completion(row))
            if op is not None:
                kind_of_group[group] = number_of_kind.setdefault(op, len(number_of_kind))

    # The kind stays -1 for operations that the model ignores. Drop them.
    kind = kind_of_group[group_of_row]
    rows = rows[kind >= 0]
    kind = kind[kind >= 0]
    return Operations(
        kinds=tuple(number_of_kind),
        kind=kind,
        invoke=columns.invoke[rows],
        ret=np.where(columns.outcome[rows] == INFO, NEVER_COMPLETES, columns.complete[rows]),
        row=rows,
        offsets=np.array([0, len(rows)], np.int64),
    )


def _first_of_equal(columns: Sequence[NDArray[Any]]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Group the equal rows of a table. Return the first row of each group, and the group of each row."""
    order = np.lexsort(columns)
    starts_group = np.zeros(len(order), bool)
    starts_group[:1] = True
    for column in columns:
        starts_group[1:] |= column[order[1:]] != column[order[:-1]]
    group_of_row = np.empty(len(order), np.int64)
    group_of_row[order] = np.cumsum(starts_group) - 1
    return order[starts_group], group_of_row  # lexsort is stable


def different(ids: NDArray[Any]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return the different ids in ascending order, and for each id its place among them.

    The ids of one key are usually dense. Then a table gives the answer, and nothing has to be sorted.
    """
    low, high = (int(ids.min()), int(ids.max())) if len(ids) else (0, -1)
    is_sparse = high - low > 4 * len(ids) + 64
    if is_sparse:
        numbers, places = np.unique(ids, return_inverse=True)
        return numbers.astype(np.int64), places
    occurs = np.zeros(high - low + 1, bool)
    occurs[ids - low] = True
    return np.flatnonzero(occurs) + low, (np.cumsum(occurs) - 1)[ids - low]


def require_known(history: History, model: str, fs: Collection[str]) -> None:
    """Check that a model knows every operation of a history.

    Args:
        history: any.
        model: the name of the model.
        fs: the names of the operations that it knows.

    Raises:
        UsageError: the history has an operation that is not in `fs`.
    """
    unknown = sorted(set(history.columns.fs) - set(fs))
    if unknown:
        message = (
            f"{history.source}: the model {model} supports the operations {', '.join(fs)}, "
            f"but the history also has {', '.join(unknown)}"
        )
        raise UsageError(
            message, "choose the model (--model) of the workload that recorded the history, or add --rename OLD=NEW"
        )


@contextmanager
def naming(history: History) -> Iterator[None]:
    """Add the history's source to the errors of a model, which name only the event."""
    try:
        yield
    except HistoryError as error:
        raise HistoryError(f"{history.source}: {error.message}", error.hint) from error
