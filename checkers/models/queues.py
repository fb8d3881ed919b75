"""Queues, and a stack. The state is the tuple of the values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import UNSET

from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed, with_choices
from kingslayer.history.op import Op, freeze

_EMPTY: Final = "empty dequeue"


def _step(state: State, op: ModelOp) -> State | None:
    assert isinstance(state, tuple)
    if op.f == "enqueue":
        return (*state, op.value)
    if op.f == _EMPTY:
        return None if state else state
    if op.value is UNSET:  # a removal of unknown outcome
        return state[1:]
    return state[1:] if state and op.value == state[0] else None


def _step_stack(state: State, op: ModelOp) -> State | None:
    assert isinstance(state, tuple)
    if op.f == "enqueue":
        return (*state, op.value)
    if op.f == _EMPTY:
        return None if state else state
    if op.value is UNSET:  # a removal of unknown outcome
        return state[:-1]
    return state[:-1] if state and op.value == state[-1] else None


def _steps_unordered(state: State, op: ModelOp) -> Iterator[State]:
    """Yield the states after an operation. The values are in no order, so the state has them sorted."""
    assert isinstance(state, tuple)
    if op.f == "enqueue":
        yield tuple(sorted((*state, op.value), key=repr))
    elif op.f == _EMPTY:
        yield from [] if state else [state]
    elif op.value is UNSET:  # a removal of unknown outcome
        yield from {state[:at] + state[at + 1 :] for at in range(len(state))} or {state}
    elif op.value in state:
        at = state.index(op.value)
        yield state[:at] + state[at + 1 :]


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation. A removal of unknown outcome takes a value as any other, or nothing from an empty queue."""
    if failed(completion):
        return None
    if invocation.f in ("enqueue", "push"):
        return ModelOp("enqueue", freeze(invocation.value))
    answered = answer(completion)
    if answered is None:
        return ModelOp("dequeue", UNSET)
    return ModelOp(_EMPTY, None) if answered.value is None else ModelOp("dequeue", freeze(answered.value))


_PURE: Final = frozenset({_EMPTY})
_FS: Final = ("enqueue", "dequeue")

FIFO_QUEUE: Final = Model("fifo-queue", (), _step, _interpret, _FS, _PURE)
STACK: Final = Model("stack", (), _step_stack, _interpret, ("push", "pop"), _PURE)
UNORDERED_QUEUE: Final = with_choices("unordered-queue", (), _steps_unordered, _interpret, _FS, _PURE)
