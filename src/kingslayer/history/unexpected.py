"""Unexpected exceptions in the code of a system or of its clients, as the history keeps them."""

from __future__ import annotations

import builtins
import re
from collections.abc import Callable

import msgspec

from kingslayer.history.history import History
from kingslayer.history.op import END, EXCEPTION, MISTAKE, RUN


class Raised(msgspec.Struct, frozen=True):
    """The first exception of its kind.

    Attributes:
        during: the operation or the method that raised it, such as "write" or "status".
        node: the node that was asked.
        error: the exception in one line, with its place in the user's code.
        traceback: from the first line of the user's code on.
    """

    during: str
    node: str
    error: str
    traceback: str


class _Value(msgspec.Struct):
    during: str
    traceback: str


def exceptions(history: History) -> tuple[Raised, ...]:
    """Return the first unexpected exception of each kind, in the order in which they came.

    Raises:
        HistoryError: an event is malformed.
    """
    raised = []
    for op in history.non_client_events:
        if op.f == op.process == EXCEPTION:
            value = history.value(op, _Value)
            raised.append(Raised(value.during, op.node or "", op.error or "", value.traceback))
    return tuple(raised)


def mistakes(history: History) -> Callable[[str], bool]:
    """Return a function that says whether the `error` of an event is a mistake in the user's code."""
    events = history.non_client_events
    records_mistakes = any((op.process, op.f) == (RUN, END) and op.value is not None for op in events)
    if records_mistakes:
        return {op.error for op in events if op.f == op.process == MISTAKE}.__contains__
    return names_a_mistake


def names_a_mistake(text: str) -> bool:
    """Return whether an error text names a programming error. That must do if a history lists no mistakes."""
    match = re.match(r"(?:\S+ raised )?(\w+)(?::| at |$)", text)
    error_class = getattr(builtins, match[1], None) if match else None
    return (
        isinstance(error_class, type)
        and issubclass(error_class, BaseException)
        and not issubclass(error_class, OSError | EOFError)
    )


__all__ = ["Raised", "exceptions", "mistakes"]
