"""The operations of clients as numpy columns, on which checkers work."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain
from typing import Any, Final, TypeVar

import numpy as np
from msgspec import UNSET
from numpy.typing import NDArray

from kingslayer.api.errors import HistoryError
from kingslayer.history.op import Op, freeze

OK: Final = 0
FAIL: Final = 1
INFO: Final = 2
T = TypeVar("T", bound=np.signedinteger[Any])

_OUTCOME: Final = {"ok": OK, "fail": FAIL, "info": INFO}

NEVER: Final = -1
"""In place of a completion's row: the history ends before the completion."""

ABSENT: Final = -1
"""In place of a value's number: there is no value."""

NULL: Final = 0
"""The number of None in every history. An event without a value has it as well."""


@dataclass(frozen=True, slots=True)
class Numbers:
    """The values of the operations as numbers. Equal values (see kingslayer.history.op.freeze) have the same number.

    Attributes:
        value: int32[n], the invocation's value, as an index into `values`.
        result: int32[n], the completion's value; ABSENT if there is no completion.
        observed: int32[n], what a failed cas saw; ABSENT if it saw nothing.
        old, new: int32[n], both elements of the invocation's value if it is a list of two; otherwise ABSENT.
        values: the distinct values, in order of appearance. `values[NULL]` is None.
    """

    value: NDArray[np.int32]
    result: NDArray[np.int32]
    observed: NDArray[np.int32]
    old: NDArray[np.int32]
    new: NDArray[np.int32]
    values: Sequence[Any]

    def of(self, rows: NDArray[np.intp]) -> Numbers:
        """Return the numbers of some operations. The numbers of the values stay the same."""
        value = self.value[rows]
        result = self.result[rows]
        observed = self.observed[rows]
        return Numbers(value, result, observed, self.old[rows], self.new[rows], self.values)


@dataclass(frozen=True)
class Columns:
    """The operations of clients, one row for each, in the order of their invocations.

    Attributes:
        invoke, complete: int64[n], places in History.events; `complete` is NEVER if there is no completion.
        outcome: int8[n], OK, FAIL or INFO; INFO as well if there is no completion.
        process: int64[n], the logical client.
        f: int16[n], index into `fs`.
        key: int32[n], index into `keys`.
        fs, keys: the distinct names and keys, in order of appearance.
        number: returns `numbers`. It is called only when a checker needs them, since numbering long lists can take
            longer than checking them.
    """

    invoke: NDArray[np.int64]
    complete: NDArray[np.int64]
    outcome: NDArray[np.int8]
    process: NDArray[np.int64]
    f: NDArray[np.int16]
    key: NDArray[np.int32]
    fs: tuple[str, ...]
    keys: Sequence[Any]
    number: Callable[[], Numbers]

    def __len__(self) -> int:
        return len(self.invoke)

    def only(self, fs: Collection[str]) -> Columns:
        """Return the columns of the operations with these names."""
        rows = np.flatnonzero(np.isin(self.f, [code for code, f in enumerate(self.fs) if f in fs]))
        names, f = np.unique(self.f[rows], return_inverse=True)
        keys, key = np.unique(self.key[rows], return_inverse=True)
        return Columns(
            invoke=self.invoke[rows],
            complete=self.complete[rows],
            outcome=self.outcome[rows],
            process=self.process[rows],
            f=f.astype(np.int16),
            key=key.astype(np.int32),
            fs=tuple(self.fs[code] for code in names.tolist()),
            keys=[self.keys[code] for code in keys.tolist()],
            number=lambda: self.numbers.of(rows),
        )

    @cached_property
    def numbers(self) -> Numbers:
        """The values as numbers. The properties below are its columns."""
        return self.number()

    @property
    def value(self) -> NDArray[np.int32]:
        return self.numbers.value

    @property
    def result(self) -> NDArray[np.int32]:
        return self.numbers.result

    @property
    def observed(self) -> NDArray[np.int32]:
        return self.numbers.observed

    @property
    def old(self) -> NDArray[np.int32]:
        return self.numbers.old

    @property
    def new(self) -> NDArray[np.int32]:
        return self.numbers.new

    @property
    def values(self) -> Sequence[Any]:
        return self.numbers.values


class Numbering(dict[Any, int]):
    """Assigns numbers to JSON values, in order of appearance. Equal values get the same number.

    Integers and strings are used as keys directly; other values get the key that `freeze` returns.
    """

    def __init__(self, *known: Any) -> None:
        self.given: list[Any] = []
        self.pairs: dict[tuple[int, int], int] = {}
        for value in known:
            self.number(value)

    def __missing__(self, name: Any) -> int:
        number = len(self.given)
        self[name] = number
        self.given.append(name)
        return number

    def number(self, value: Any) -> int:
        """Return the number of a value."""
        kind = type(value)
        if kind is int or kind is str:
            return self[value]
        if kind is list and len(value) == 2:
            return self.pair(self.number(value[0]), self.number(value[1]), value)
        return self._new(self.setdefault(freeze(value), len(self.given)), value)

    def pair(self, one: int, two: int, value: Any) -> int:
        """Return the number of a list of two, given the numbers of its elements."""
        return self._new(self.pairs.setdefault((one, two), len(self.given)), value)

    def _new(self, number: int, value: Any) -> int:
        """Return `number`, and store `value` if the number has just been assigned."""
        if number == len(self.given):
            self.given.append(value)
        return number


def pair(events: Sequence[Op], source: str, *, overlapping: bool = False) -> Columns:
    """Return the columns of a history: pair invocations with completions.

    Args:
        events: in order.
        source: name of the file, for messages.
        overlapping: a process may begin an operation before its last one ended. In a file of another tool, this means
            that both events have the same time.

    Raises:
        HistoryError: a completion without an invocation, or an invocation while another is open.
    """
    fs = Numbering()
    keys = Numbering()
    key_of = keys.number
    invoke: list[int] = []
    invocations: list[tuple[int, int, int]] = []  # (process, f, key)
    completions: list[tuple[int, int, int]] = []  # (row, event, outcome)
    open_rows: dict[int, tuple[int, str]] = {}
    queued_rows: dict[int, list[tuple[int, str]]] = {}
    for at, op in enumerate(events):
        process = op.process
        if type(process) is not int:
            continue
        if op.type == "invoke":
            if process not in open_rows:
                open_rows[process] = len(invocations), op.f
            elif overlapping:
                queued_rows.setdefault(process, []).append((len(invocations), op.f))
            else:
                raise mispaired(
                    source, at, op, "is invoked before the previous operation of this process has completed"
                )
            invoke.append(at)
            invocations.append((process, fs[op.f], key_of(op.key)))
            continue
        row, f = open_rows.pop(process, (NEVER, ""))
        if row == NEVER or f != op.f:
            raise mispaired(source, at, op, f"completes with {op.type}, but has no matching invocation")
        completions.append((row, at, _OUTCOME[op.type]))
        if queued_rows.get(process):
            open_rows[process] = queued_rows[process].pop(0)

    try:
        begun = _table(invocations)  # the columns process, f, key
        ended = _table(completions)  # the columns row, event, outcome
    except OverflowError as error:
        reason = f"{source}: a process number does not fit into 64 bits"
        raise HistoryError(reason, "number the clients: 0, 1, 2 and so on") from error
    rows = np.array(invoke, np.int64)
    complete = _spread(len(rows), ended[0], ended[1], NEVER, np.int64)
    return Columns(
        invoke=rows,
        complete=complete,
        outcome=_spread(len(rows), ended[0], ended[2], INFO, np.int8),
        process=np.ascontiguousarray(begun[0]),
        f=begun[1].astype(np.int16),
        key=begun[2].astype(np.int32),
        fs=tuple(fs),
        keys=keys.given,
        number=lambda: _number(events, rows, complete),
    )


def renumbered(numbers: Numbers) -> Numbers:
    """Return `numbers` with one number for equal values that are written differently, such as 1 and 1.0."""
    ids = Numbering()
    new_number = np.array([*map(ids.number, numbers.values), ABSENT], np.int32)  # ABSENT is -1, so it maps to itself
    return Numbers(
        value=new_number[numbers.value],
        result=new_number[numbers.result],
        observed=new_number[numbers.observed],
        old=new_number[numbers.old],
        new=new_number[numbers.new],
        values=ids.given,
    )


def _number(events: Sequence[Op], invoke: NDArray[np.int64], complete: NDArray[np.int64]) -> Numbers:
    """Return the values of paired events as numbers."""
    values = Numbering(None)
    value_of = values.number
    invocations: list[tuple[int, int, int]] = []  # (value, old, new)
    completions: list[tuple[int, int, int]] = []  # (row, result, observed)
    row_of = np.full(len(events), NEVER, np.int64)
    row_of[complete[complete != NEVER]] = np.flatnonzero(complete != NEVER)
    row_of[invoke] = np.arange(len(invoke))

    for op, row in zip(events, row_of.tolist(), strict=True):
        value = op.value
        if row == NEVER:
            continue
        if op.type != "invoke":
            observed = ABSENT if op.observed is UNSET else value_of(op.observed)
            completions.append((row, value_of(value), observed))
        elif type(value) is list and len(value) == 2:
            old = value_of(value[0])
            new = value_of(value[1])
            invocations.append((values.pair(old, new, value), old, new))
        else:
            invocations.append((value_of(value), ABSENT, ABSENT))

    begun = _table(invocations)
    ended = _table(completions)
    value_ids, olds, news = (column.astype(np.int32) for column in begun)
    results, seen = (_spread(len(invoke), ended[0], column, ABSENT, np.int32) for column in ended[1:])
    return Numbers(value=value_ids, result=results, observed=seen, old=olds, new=news, values=values.given)


def _table(rows: Sequence[tuple[int, int, int]]) -> NDArray[np.int64]:
    """Return rows of three as three columns. np.array(rows).T takes four times as long."""
    return np.fromiter(chain.from_iterable(rows), np.int64, 3 * len(rows)).reshape(-1, 3).T


def _spread(count: int, rows: NDArray[np.int64], filled: NDArray[np.int64], absent: int, kind: type[T]) -> NDArray[T]:
    """Return a column of `count` rows with the values `filled` in `rows`, and `absent` in all others."""
    column = np.full(count, absent, kind)
    column[rows] = filled
    return column


def mispaired(source: str, at: int, op: Op, what: str) -> HistoryError:
    """Return the error of an event without a partner."""
    return HistoryError(
        f"{source}: event {op.index} (line {at + 1}): {op.f} of process {op.process} {what}",
        "was the file edited or joined from two runs? a process can have only one operation open at a time",
    )
