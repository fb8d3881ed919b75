"""A task that workers claim under a lease. The state is (status, worker, epoch)."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET

from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed, unreadable
from kingslayer.history.op import Op

_SUBMITTED: Final = ("submitted", None, 0)


def _step(state: State, op: ModelOp) -> State | None:
    """Apply an operation. A claim at a greater epoch takes the task from a worker whose lease has expired."""
    assert isinstance(state, tuple)
    status, worker, epoch = state
    if op.f == "status":
        return state if op.value == status else None
    if op.f == "submit":
        return _SUBMITTED if status is None else None

    # In the remaining operations, `op.value` is the worker, and `op.result` is the epoch.
    if op.f == "claim":
        if status not in ("submitted", "claimed"):
            return None
        if op.result is UNSET:  # assume the least possible epoch: any later claim can follow it
            return ("claimed", op.value, epoch + 1)
        return ("claimed", op.value, op.result) if op.result > epoch else None
    done = "completed" if op.f == "complete" else "failed"
    return (done, worker, epoch) if status == "claimed" and (worker, epoch) == (op.value, op.result) else None


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation. The worker is the process.

    Raises:
        HistoryError: an epoch is not a positive integer, or a status is neither text nor null.
    """
    answered = answer(completion)
    if invocation.f == "status":
        return None if answered is None else ModelOp("status", _status(answered))
    if failed(completion):
        return None
    if invocation.f == "submit":
        return ModelOp("submit", None)
    if invocation.f == "claim":
        return ModelOp("claim", invocation.process, UNSET if answered is None else _epoch(answered))
    return ModelOp(invocation.f, invocation.process, _epoch(invocation))


def _status(op: Op) -> str | None:
    if op.value is not None and not isinstance(op.value, str):
        raise unreadable(op, "a status (a string or null)")
    return op.value


def _epoch(op: Op) -> int:
    if type(op.value) is not int or op.value < 1:
        raise unreadable(op, "an epoch (an integer of at least 1)")
    return op.value


TASK: Final = Model(
    name="task",
    initial=(None, None, 0),
    step=_step,
    interpret=_interpret,
    fs=("submit", "claim", "complete", "fail", "status"),
    pure=frozenset({"status"}),
)
