"""Registers with read, write and cas. The state is (value,), because None is a value."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec import UNSET

from kingslayer.checkers.models.model import Interpret, Model, ModelOp, State, answer, failed, unreadable
from kingslayer.history.op import Op, freeze

FAILED_CAS: Final = "failed cas"
"""`f` of the ModelOp of a failed cas. Its value is (old, observed). It changes nothing, so it is a kind of read."""

INITIAL_VALUE: Final = None
"""The value of a register that was never written."""


def step_register(state: State, op: ModelOp) -> State | None:
    """Apply a read, a write, a cas or a failed cas to a register."""
    if op.f == "write":
        return (op.value,)
    if op.f == "read":
        return state if state == (op.value,) else None
    if op.f == "cas":
        old, new = op.value
        return (new,) if state == (old,) else None

    # A cas can have failed only if the register did not hold `old`, and held what the cas observed, if it says so.
    old, observed = op.value
    if state == (old,) or (observed is not UNSET and state != (observed,)):
        return None
    return state


def interpret_register(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation.

    A failed cas that reports the value it observed is a read of that value. Any other failed cas gives no evidence:
    `fail` only means that it did not happen, and "connection refused" does not tell what the register held.

    Raises:
        HistoryError: the value of a cas is not [old, new].
    """
    if invocation.f == "read":
        answered = answer(completion)
        return None if answered is None else ModelOp("read", freeze(answered.value))
    if invocation.f == "write":
        return None if failed(completion) else ModelOp("write", freeze(invocation.value))
    old, new = _cas(invocation)
    if completion is None or completion.type != "fail":
        return ModelOp("cas", (old, new))
    if completion.observed is UNSET:
        return None
    return ModelOp(FAILED_CAS, (old, freeze(completion.observed)))


def interpret_comparing_register(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation of a history in which a cas fails only because the register did not hold `old`.

    Some tools record a failed comparison as `fail` and every other error as `info`. There, a failed cas that reports
    no value proves that the value was not `old`.

    Raises:
        HistoryError: the value of a cas is not [old, new].
    """
    if invocation.f == "cas" and completion is not None and failed(completion) and completion.observed is UNSET:
        return ModelOp(FAILED_CAS, (_cas(invocation)[0], UNSET))
    return interpret_register(invocation, completion)


def _cas(invocation: Op) -> tuple[Any, Any]:
    """Return the frozen (old, new) of a cas."""
    if not isinstance(invocation.value, list | tuple) or len(invocation.value) != 2:
        raise unreadable(invocation, "[old, new]")
    old, new = map(freeze, invocation.value)
    return old, new


def written(op: ModelOp) -> Any:
    """Return the value that an operation writes. UNSET if it writes none."""
    if op.f == "write":
        return op.value
    return op.value[1] if op.f == "cas" else UNSET


def observed(op: ModelOp) -> Any:
    """Return the value that an operation saw in the register. UNSET if it saw none."""
    if op.f == "read":
        return op.value
    if op.f == "cas":
        return op.value[0]
    return op.value[1] if op.f == FAILED_CAS else UNSET


def useful_until_register(kinds: Sequence[ModelOp], last: Sequence[int], lost: Sequence[bool]) -> list[int]:
    """Return the last row at which a write or cas of unknown outcome can still explain something.

    Such an operation matters only while something may still observe the value that it writes:

    1. a certain operation that observes the value, until it completes;
    2. a failed cas that reports no value, until it completes: any value but its `old` explains it;
    3. a cas of unknown outcome whose `old` is the value, as long as that cas matters itself. This is a least fixed
       point, so that two such cas do not justify each other.

    Args:
        kinds: the different operations on one register.
        last: for each, the row of its last certain completion; -1 if there is none.
        lost: for each, whether one of unknown outcome exists.
    """
    until: dict[Any, int] = {}
    failed_cas_row_by_old: dict[Any, int] = {}
    for op, row in zip(kinds, last, strict=True):
        value = observed(op)
        if op.f == FAILED_CAS and value is UNSET:
            failed_cas_row_by_old[op.value[0]] = row
        elif value is not UNSET:
            until[value] = max(until.get(value, -1), row)

    # Case 2. The last two are enough: at least one of their different `old` values is not `value`.
    latest = sorted(failed_cas_row_by_old.items(), key=lambda item: -item[1])[:2]
    for value in {written(op) for op in kinds} - {UNSET}:
        until[value] = max([until.get(value, -1), *(row for old, row in latest if old != value)])

    # Case 3.
    unknown_cas = [op.value for op, unknown in zip(kinds, lost, strict=True) if unknown and op.f == "cas"]
    changed = True
    while changed:
        changed = False
        for old, new in unknown_cas:
            if until[new] > until.get(old, -1):
                until[old] = until[new]
                changed = True
    return [until.get(written(op), -1) for op in kinds]


def _register(name: str, fs: tuple[str, ...], interpret: Interpret = interpret_register) -> Model:
    return Model(
        name=name,
        initial=(INITIAL_VALUE,),
        step=step_register,
        interpret=interpret,
        fs=fs,
        pure=frozenset({"read", FAILED_CAS}),
        blind=frozenset({"write"}),
        useful_until=useful_until_register,
    )


REGISTER: Final = _register("register", ("read", "write"))
CAS_REGISTER: Final = _register("cas-register", ("read", "write", "cas"))

COMPARING_CAS_REGISTER: Final = _register("cas-register", ("read", "write", "cas"), interpret_comparing_register)
"""The cas-register of a history in which a cas fails only because the register did not hold `old`."""
