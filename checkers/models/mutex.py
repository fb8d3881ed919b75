"""Mutexes: released by anybody, or by their owner alone; with fencing tokens; and reentrant."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET

from kingslayer.checkers.models.model import Interpret, Model, ModelOp, State, answer, failed, unreadable
from kingslayer.history.op import Op

_FS: Final = ("acquire", "release")
_ANYBODY: Final = "anybody"


def _step(state: State, op: ModelOp) -> State | None:
    """Apply an operation to (owner or None, last token or None). `op.value` is the caller, `op.result` its token."""
    assert isinstance(state, tuple)
    owner, last_token = state
    if op.f == "release":
        return (None, last_token) if owner == op.value else None
    if owner is not None:
        return None
    if op.result is UNSET:  # if a token was given, assume the least possible one: any later token can follow it
        return (op.value, None if last_token is None else last_token + 1)
    return (op.value, op.result) if last_token is None or op.result > last_token else None


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read an operation on a mutex that anybody may release."""
    return None if failed(completion) else ModelOp(invocation.f, _ANYBODY)


def _interpret_owned(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read an operation on a mutex that only its owner may release. The owner is the process that acquired it."""
    return None if failed(completion) else ModelOp(invocation.f, invocation.process)


def _interpret_fenced(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read an operation on a mutex that gives a token to each owner.

    Raises:
        HistoryError: a token is not an integer.
    """
    answered = answer(completion)
    if invocation.f == "acquire" and answered is not None:
        return ModelOp("acquire", invocation.process, token_of(answered))
    return _interpret_owned(invocation, completion)


def token_of(completion: Op) -> int:
    """Return the fencing token that an acquire gave.

    Raises:
        HistoryError: it is not an integer.
    """
    if type(completion.value) is not int:
        raise unreadable(completion, "an integer fencing token")
    return completion.value


def _step_reentrant(state: State, op: ModelOp) -> State | None:
    """Apply an operation to (owner or None, how often the owner holds it)."""
    assert isinstance(state, tuple)
    owner, times = state
    if op.f == "acquire":
        return (op.value, times + 1) if owner in (None, op.value) else None
    if owner != op.value:
        return None
    return (owner, times - 1) if times > 1 else (None, 0)


def _mutex(name: str, interpret: Interpret) -> Model:
    return Model(name, (None, None), _step, interpret, _FS)


MUTEX: Final = _mutex("mutex", _interpret)
OWNER_MUTEX: Final = _mutex("owner-mutex", _interpret_owned)
FENCED_MUTEX: Final = _mutex("fenced-mutex", _interpret_fenced)
REENTRANT_MUTEX: Final = Model("reentrant-mutex", (None, 0), _step_reentrant, _interpret_owned, _FS)
"""The owner may acquire it again, and must release it as often."""
