"""Operations as a model reads them, one by one. The tests compare them with the columns of the checkers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from kingslayer.checkers import Model, ModelOp
from kingslayer.checkers.linearizability.operations import Interval, Operations
from kingslayer.history.history import INFO, NEVER_COMPLETES, History


class KeyOps(NamedTuple):
    """The operations on one key, in the order of their invocations."""

    key: Any
    ops: list[Interval]


def split(history: History, model: Model) -> list[KeyOps]:
    """Return the operations on each key that give any evidence."""
    columns = history.columns
    keys = []
    for key, rows in history.by_key():
        ops = []
        for row in rows.tolist():
            op = model.interpret(history.invocation(row), history.completion(row))
            if op is not None:
                end = NEVER_COMPLETES if columns.outcome[row] == INFO else int(columns.complete[row])
                ops.append(Interval(op, int(columns.invoke[row]), end, row))
        keys.append(KeyOps(key, ops))
    return keys


def certain(interval: Interval) -> bool:
    """Return whether an operation has a certain outcome."""
    return interval.complete != NEVER_COMPLETES


def in_columns(objects: Sequence[Sequence[Interval]]) -> Operations:
    """Return the operations on some objects as columns."""
    numbers: dict[ModelOp, int] = {}
    ops = [item for each in objects for item in each]
    return Operations(
        kind=np.array([numbers.setdefault(item.op, len(numbers)) for item in ops], np.int32),
        kinds=tuple(numbers),
        invoke=np.array([item.invoke for item in ops], np.int64),
        ret=np.array([item.complete for item in ops], np.int64),
        row=np.array([item.row for item in ops], np.int64),
        offsets=np.cumsum([0, *map(len, objects)], dtype=np.int64),
    )


def useful_until(model: Model, ops: Sequence[Interval]) -> list[int]:
    """Return for each operation the last row at which it can matter if its outcome is unknown."""
    if model.useful_until is None:
        return [NEVER_COMPLETES] * len(ops)
    last = {item.op: -1 for item in ops}
    for item in sorted(filter(certain, ops), key=lambda item: item.complete):
        last[item.op] = item.complete
    lost = {item.op for item in ops if not certain(item)}
    until = model.useful_until(list(last), list(last.values()), [op in lost for op in last])
    by_op = dict(zip(last, until, strict=True))
    return [by_op[item.op] for item in ops]
