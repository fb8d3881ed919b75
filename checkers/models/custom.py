"""Models that users write: a name, an initial state and a step function."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec import UNSET

from kingslayer.api.errors import ContractError
from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed, with_choices
from kingslayer.history.op import Op, freeze, thaw

ModelStep = Callable[[Any, ModelOp], State | None]
Steps = Callable[[Any, ModelOp], Iterable[State]]

_HASHABLE: Final = "use tuples in place of lists, and frozensets in place of sets and dicts"


def model(
    name: str, initial: State, step: ModelStep, *, unknown: Any = None, pure: frozenset[str] = frozenset()
) -> Model:
    """Return a model from plain Python.

    Args:
        name: the model's name, for messages.
        initial: the first state: any hashable value but None.
        step: returns the state after an operation, or None if the operation is impossible in that state. The operation
            has `f`, `value` (the argument) and `result` (the answer). Both are JSON values as they were recorded, with
            tuples in place of lists.
        unknown: `result` of an operation of unknown outcome.
        pure: the names of the operations that never change the state, such as "read". Witnesses get shorter by it.

    The model raises ContractError if `step` returns (allowed, state), as Porcupine's models do; only whether the
    operation is allowed, as True or False; or a state that is not hashable.

    Raises:
        ContractError: the initial state is None, or not hashable.
    """
    _require_valid_initial(name, initial)
    states_look_flagged = _is_flagged(initial)

    def checked_step(state: State, op: ModelOp) -> State | None:
        thawed = _thawed(op, unknown)
        after = step(state, thawed)
        if not _is_hashable(after):
            reason = (
                f"the step function of the model {name} returned {after!r} for {op.f}, but a state must be hashable"
            )
            raise ContractError(reason, _HASHABLE)
        # A bool is a real state only if the initial state is one, or if it may come from the operation's argument.
        is_flag = type(after) is bool and type(initial) is not bool and not isinstance(thawed.value, bool | tuple)
        if is_flag or (not states_look_flagged and _is_flagged(after)):
            reason = (
                f"the step function of the model {name} returned {after!r} for {op.f}, "
                "but must return a state or None, not a success flag"
            )
            raise ContractError(reason, "return the new state if the operation is possible, and None if it is not")
        return after

    return Model(name, initial, checked_step, _interpret, fs=(), pure=pure)


def nondeterministic(
    name: str, initial: State, steps: Steps, *, unknown: Any = None, pure: frozenset[str] = frozenset()
) -> Model:
    """Return a model in which an operation may lead to several states, such as a queue without an order.

    Args:
        name, initial, unknown, pure: as of `model`.
        steps: returns all states that may follow an operation, in a list or any other iterable. If it is empty, the
            operation is impossible in that state.
    """

    _require_valid_initial(name, initial)

    def checked_steps(state: State, op: ModelOp) -> Iterable[State]:
        returned = steps(state, _thawed(op, unknown))
        after = list(returned) if isinstance(returned, Iterable) else None
        if after is None or not all(map(_is_hashable, after)):
            reason = (
                f"the steps function of the model {name} returned {returned!r} for {op.f}, "
                "which is not a list of hashable states"
            )
            raise ContractError(reason, f"return [] if the operation is impossible; {_HASHABLE}")
        return after

    return with_choices(name, initial, checked_steps, _interpret, fs=(), pure=pure)


def _require_valid_initial(name: str, initial: Any) -> None:
    """Raise ContractError if the initial state is None, or is not hashable."""
    if initial is None:
        reason = (
            f"the initial state of the model {name} is None, "
            "but None is reserved to mean that an operation is impossible"
        )
        raise ContractError(
            reason, 'use another value for an empty state, such as () or "", both initially and in later states'
        )
    if not _is_hashable(initial):
        raise ContractError(f"the initial state of the model {name} is {initial!r}, which is not hashable", _HASHABLE)


def _is_hashable(state: Any) -> bool:
    """Return whether a state is hashable, including everything inside a tuple."""
    try:
        hash(state)
    except TypeError:
        return False
    return True


def _thawed(op: ModelOp, unknown: Any) -> ModelOp:
    """Return an operation with JSON values, as a user's model gets it."""
    return ModelOp(op.f, thaw(op.value), unknown if op.result is UNSET else thaw(op.result))


def _is_flagged(state: Any) -> bool:
    """Return whether a state looks like Porcupine's (allowed, state)."""
    return isinstance(state, tuple) and len(state) == 2 and type(state[0]) is bool


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read an operation as its argument and its answer. A failed operation gives no evidence."""
    if failed(completion):
        return None
    answered = answer(completion)
    return ModelOp(invocation.f, freeze(invocation.value), UNSET if answered is None else freeze(answered.value))
