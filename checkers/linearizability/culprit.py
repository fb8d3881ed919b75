"""Finds the one operation that is to blame for an anomaly.

A proof names several operations, of which at least one must be wrong. The simplest story blames a single one. A read is
to blame if the history is linearizable without it. A cas is to blame if the history is linearizable with a plain write
in its place: then it replaced a value that it had not seen.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
from msgspec import UNSET

from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import Interval, Operations, read_object
from kingslayer.checkers.linearizability.search import decide
from kingslayer.checkers.models import Model, ModelOp
from kingslayer.checkers.models.register import observed, written
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation

_OPERATIONS: Final = 10_000  # with more operations than this, the search for a culprit is skipped
_MOST_CAS: Final = 16  # at most this many cas operations are tried as the culprit


def culprit(model: Model, witness: Sequence[Interval], ops: Operations, budget: SearchBudget) -> Interval | None:
    """Return the operation of a witness that is wrong, if that one alone explains the anomaly.

    Only the operations on the values of the witness count, because a register that has one fault often has several. In
    a linearization, all operations on other values can be left out.

    Args:
        witness: operations that prove the anomaly.
        ops: all operations on that key, or at least all that read or write a value of the witness.
        budget: for the search.
    """
    values = {value for item in witness for value in (written(item.op), observed(item.op))} - {UNSET}
    related = _on_values(ops, _with_sources(ops.kinds, values))
    # If the related operations are linearizable by themselves, the test below would blame any of them.
    if len(related) > _OPERATIONS or _is_linearizable(model, related, budget):
        return None

    reads = [item for item in witness if written(item.op) is UNSET]
    stale = wrong_read(model, witness, reads, related, budget)
    if stale:
        return stale

    cas_places = related.where(lambda op: op.f == "cas")
    latest_first = cas_places[related.ret[cas_places] != NEVER_COMPLETES][::-1]
    for place in latest_first[:_MOST_CAS].tolist():
        if _is_linearizable(model, _with_write(related, place), budget):
            return related[place]
    return None


def wrong_read(
    model: Model, witness: Sequence[Interval], reads: Sequence[Interval], ops: Operations, budget: SearchBudget
) -> Interval | None:
    """Return the last read without which the history is linearizable.

    Args:
        witness: operations that prove the anomaly.
        reads: those of the witness that change nothing. Only those that began after another operation count: before
            that, there was nothing that they could have missed.
        ops: on the object.
        budget: for the search.
    """
    first_completion = min(item.complete for item in witness)
    suspects = [item for item in reads if item.invoke > first_completion] if len(ops) <= _OPERATIONS else []
    for item in sorted(suspects, key=lambda item: -item.invoke):
        if _is_linearizable(model, ops.pick(ops.row != item.row), budget):
            return item
    return None


def _with_write(ops: Operations, place: int) -> Operations:
    """Return the operations with a write in place of a cas."""
    kind = ops.kind.copy()
    kind[place] = len(ops.kinds)
    kinds = [*ops.kinds, ModelOp("write", written(ops[place].op))]
    return Operations(kinds, kind, ops.invoke, ops.ret, ops.row, ops.offsets)


def _with_sources(kinds: Sequence[ModelOp], values: set[Any]) -> set[Any]:
    """Return these values and, transitively, the old value of each cas that writes one of them."""
    swaps = [op.value for op in kinds if op.f == "cas"]
    before = set[Any]()
    while values != before:
        before = values
        values = values | {old for old, new in swaps if new in values}
    return values


def _on_values(ops: Operations, values: set[Any]) -> Operations:
    """Return the operations that read or write these values.

    A cas from any other value becomes a write, and a cas to any other value becomes a read.
    """
    number_of_kind: dict[ModelOp, int] = {}
    new_kinds = np.full(len(ops.kinds), -1, np.int32)  # -1 drops the operations of a kind
    for at, op in enumerate(ops.kinds):
        reduced = _about(op, values.__contains__)
        if reduced is not None:
            new_kinds[at] = number_of_kind.setdefault(reduced, len(number_of_kind))
    kind = new_kinds[ops.kind]
    chosen = ops.pick(kind >= 0)
    return Operations(tuple(number_of_kind), kind[kind >= 0], chosen.invoke, chosen.ret, chosen.row, chosen.offsets)


def _about(op: ModelOp, wanted: Callable[[Any], bool]) -> ModelOp | None:
    """Reduce an operation to its read or write of the wanted values; None if it touches none of them."""
    reads = wanted(observed(op))
    writes = wanted(written(op))
    if reads and writes:
        return op
    if writes:
        return ModelOp("write", written(op))
    return ModelOp("read", observed(op)) if reads else None


def would_explain(history: History, model: Model, failed: RecordedOperation, end: int, budget: SearchBudget) -> bool:
    """Return whether an object has a linearization if a failed operation took effect all the same.

    Args:
        failed: the operation. Its key is that of the object.
        end: the row of the event that showed the anomaly. What follows does not count.
        budget: for the search.
    """
    columns = history.columns
    others = (columns.key == columns.key[failed.row]) & (columns.invoke < end)
    others[failed.row] = False
    ops = read_object(history, model, np.flatnonzero(others))
    as_unknown = model.interpret(failed.invocation, None)
    if as_unknown is None or len(ops) > _OPERATIONS:
        return False

    # Insert the failed operation with an unknown outcome. Operations that end after `end` become unknown too.
    order = np.argsort(np.append(ops.invoke, failed.invoke))
    return _is_linearizable(
        model,
        Operations(
            kinds=(*ops.kinds, as_unknown),
            kind=np.append(ops.kind, len(ops.kinds))[order].astype(np.int32),
            invoke=np.append(ops.invoke, failed.invoke)[order],
            ret=np.append(np.where(ops.ret > end, NEVER_COMPLETES, ops.ret), NEVER_COMPLETES)[order],
            row=np.append(ops.row, failed.row)[order],
            offsets=np.array([0, len(order)], np.int64),
        ),
        budget,
    )


def _is_linearizable(model: Model, ops: Operations, budget: SearchBudget) -> bool:
    return decide(model, ops, budget)[0].status == "valid"
