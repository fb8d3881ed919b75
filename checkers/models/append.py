"""A list to which elements are appended, and which is read as a whole. The state is the tuple of its elements."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed
from kingslayer.history.op import Op, freeze


def _step(state: State, op: ModelOp) -> State | None:
    assert isinstance(state, tuple)
    if op.f == "append":
        return (*state, op.value)
    # `freeze` puts a tag before the elements of a list.
    return state if state == op.value[1:] else None


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    if invocation.f == "append":
        return None if failed(completion) else ModelOp("append", freeze(invocation.value))
    answered = answer(completion)
    return None if answered is None else ModelOp("read", freeze(answered.value or []))


def _alike(kinds: Sequence[ModelOp]) -> Callable[[State], State]:
    """Map all lists that are not a prefix of any read to one state: no read returns them or their extensions."""
    longest: list[tuple[Any, ...]] = []  # the reads that are not a prefix of another read
    for read in sorted((op.value[1:] for op in kinds if op.f == "read"), key=len, reverse=True):
        longest += [] if _begins(read, longest) else [read]
    unreadable_state = (None,) * (1 + max(map(len, longest), default=0))  # too long to be a prefix of any read
    return lambda state: state if not state or _begins(state, longest) else unreadable_state


def _begins(state: Any, lists: Sequence[tuple[Any, ...]]) -> bool:
    """Return whether a state is a prefix of one of the lists."""
    return any(elements[: len(state)] == state for elements in lists)


def _useful_until(kinds: Sequence[ModelOp], last_returns: Sequence[int], has_unknown: Sequence[bool]) -> list[int]:
    """Return for each append the row of the last read that shows its element; -1 if there is none, and for reads.

    Every later read would show the element, so an append of unknown outcome explains nothing after that row.
    """
    last_shown_row: dict[Any, int] = {}
    for op, row in zip(kinds, last_returns, strict=True):
        if op.f == "read":
            last_shown_row.update((element, max(row, last_shown_row.get(element, -1))) for element in op.value[1:])
    return [-1 if op.f == "read" else last_shown_row.get(op.value, -1) for op in kinds]


APPEND: Final = Model(
    name="append",
    initial=(),
    step=_step,
    interpret=_interpret,
    fs=("append", "read"),
    pure=frozenset({"read"}),
    useful_until=_useful_until,
    alike=_alike,
)
