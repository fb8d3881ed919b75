"""A priority queue: a dequeue takes the least value. The state is the sorted tuple of its values."""

from __future__ import annotations

from bisect import insort
from typing import Any, Final

from msgspec import UNSET

from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed, unreadable
from kingslayer.history.op import Op

_EMPTY: Final = "empty dequeue"


def _step(state: State, op: ModelOp) -> State | None:
    assert isinstance(state, tuple)
    if op.f == "enqueue":
        items = list(state)
        insort(items, op.value)
        return tuple(items)
    if op.f == _EMPTY:
        return None if state else state
    if op.value is UNSET:  # a dequeue of unknown outcome
        return state[1:]
    return state[1:] if state and op.value == state[0] else None


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation. A dequeue of unknown outcome takes the least value, or nothing from an empty queue.

    Raises:
        HistoryError: a value is neither a number nor a list of numbers.
    """
    if failed(completion):
        return None
    if invocation.f == "enqueue":
        return ModelOp("enqueue", priority(invocation))
    answered = answer(completion)
    if answered is None:
        return ModelOp("dequeue", UNSET)
    return ModelOp(_EMPTY, None) if answered.value is None else ModelOp("dequeue", priority(answered))


def priority(op: Op) -> tuple[Any, ...]:
    """Return a value as a tuple of numbers: it is its own priority, and lists compare number by number."""
    parts = op.value if isinstance(op.value, list | tuple) else [op.value]
    if not parts or any(type(part) not in (int, float) for part in parts):
        raise unreadable(op, "a number or a list of numbers")
    return tuple(parts)


PRIORITY_QUEUE: Final = Model(
    "priority-queue", (), _step, _interpret, fs=("enqueue", "dequeue"), pure=frozenset({_EMPTY})
)
