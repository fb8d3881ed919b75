"""Several registers that one operation reads or writes together. The state is the frozenset of (name, value)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed, unreadable
from kingslayer.checkers.transactions.records import READ, contradicts_its_call
from kingslayer.history.op import Op, freeze

_FS: Final = {f"{mark}{f}": name for name in ("read", "write") for f in (name, name[0]) for mark in ("", ":")}
"""What the parts of a transaction may be called."""


def _step(state: State, op: ModelOp) -> State | None:
    """Apply a read or a write. A register that was never written holds null, and is left out of the state."""
    assert isinstance(state, frozenset)
    held: dict[Any, Any] = dict(state)
    if op.f == "txn":
        for f, name, value in op.value:
            if f == "read" and held.get(name) != value:
                return None
            held[name] = value
        return frozenset((name, value) for name, value in held.items() if value is not None)
    if op.f == "read":
        return state if all(held.get(name) == value for name, value in op.value) else None
    held.update(op.value)
    return frozenset((name, value) for name, value in held.items() if value is not None)


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation.

    Raises:
        HistoryError: a value is not an object of registers and their values, or a list of reads and writes.
    """
    answered = answer(completion)
    if invocation.f == "txn" or isinstance(invocation.value, list):
        if failed(completion):
            return None
        parts = _transaction(answered or invocation, answered is None)
        if answered and _contradicts(invocation.value, answered.value):
            raise unreadable(answered, f"the reads and writes of its invocation, event {invocation.index}")
        return ModelOp("txn", parts)
    if invocation.f == "write":
        return None if failed(completion) else ModelOp("write", _registers(invocation))
    return None if answered is None else ModelOp("read", _registers(answered))


def _contradicts(asked: Any, done: Sequence[Any]) -> bool:
    """Return whether a transaction did something else than it asked for. An import leaves out the reads of nil."""
    if isinstance(asked, list | tuple) and len(done) < len(asked):
        return contradicts_its_call(_without_reads(asked), _without_reads(done))
    return contradicts_its_call(asked, done)


def _without_reads(parts: Sequence[Any]) -> list[Any]:
    return [part for part in parts if isinstance(part, list | tuple) and part and part[0] not in READ]


def _registers(op: Op) -> frozenset[tuple[str, Any]]:
    """Return the pairs (register, value) that an event writes or has read."""
    if not isinstance(op.value, dict):
        raise unreadable(op, "an object that maps registers to values")
    return frozenset((name, freeze(value)) for name, value in op.value.items())


def _transaction(op: Op, unknown: bool) -> tuple[tuple[str, Any, Any], ...]:
    """Return the reads and writes of a transaction as Knossos writes them: [["write", "x", 1], ["read", "y", 2]].

    A transaction of unknown outcome has null in place of what it read, which tells nothing.
    """
    parts: Any = op.value if isinstance(op.value, list | tuple) else [None]  # fails the test below
    if not all(isinstance(part, list | tuple) and len(part) == 3 and freeze(part[0]) in _FS for part in parts):
        raise unreadable(op, "a list of [read, register, value] and [write, register, value]")
    steps = [(_FS[f], freeze(name), freeze(value)) for f, name, value in parts]
    return tuple(step for step in steps if step[0] == "write" or not (unknown and step[2] is None))


MULTI_REGISTER: Final = Model(
    "multi-register", frozenset(), _step, _interpret, fs=("read", "write", "txn"), pure=frozenset({"read"})
)
