"""A semaphore. The state is the number of permits that are held."""

from __future__ import annotations

from kingslayer.api.errors import UsageError
from kingslayer.checkers.models.model import Model, ModelOp, State, failed, unreadable
from kingslayer.history.op import Op


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation. Its value is a number of permits, and null is 1.

    Raises:
        HistoryError: the value is something else.
    """
    if failed(completion):
        return None
    permits = 1 if invocation.value is None else invocation.value
    if type(permits) is not int or permits < 1:
        raise unreadable(invocation, "a number of permits (an integer of at least 1)")
    return ModelOp(invocation.f, permits)


def semaphore(permits: int) -> Model:
    """Return the model of a semaphore with this number of permits.

    Raises:
        UsageError: the number is less than 1.
    """
    if permits < 1:
        raise UsageError(
            f"a semaphore of {permits} permits cannot be acquired", "give it at least 1 permit, as in semaphore:3"
        )

    def step(state: State, op: ModelOp) -> State | None:
        assert isinstance(state, int)
        held: int = state + (op.value if op.f == "acquire" else -op.value)
        return held if 0 <= held <= permits else None

    return Model(f"semaphore:{permits}", 0, step, _interpret, fs=("acquire", "release"))
