"""The name of an anomaly is that of the one fault that an object had."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kingslayer.checkers import checker_for
from tests.checkers import faulty_objects as objects
from tests.checkers.faulty_objects import FAIL, Fault, Kind, Moment, faulty_history

_READS = ("read", "get")
_PUTS = ("write", "add", "append", "enqueue", "push", "put")
_TAKES = ("dequeue", "pop")


def _stale(now: Moment) -> tuple[Any, Any] | None:
    """Answer a read from the state before the last change."""
    older = [state for state in now.past if state != now.past[-1]]
    if now.f not in _READS or not older:
        return None
    return now.after, list(older[-1]) if isinstance(older[-1], tuple) else older[-1]


def lose_write(now: Moment) -> tuple[Any, Any] | None:
    """Acknowledge a write that does not take effect."""
    return (now.past[-1], now.answer) if now.f in _PUTS else None


def _set_old(now: Moment) -> tuple[Any, Any] | None:
    """Let a cas succeed although its old value is no longer there."""
    if now.f != "cas" or now.answer is not FAIL:
        return None
    return now.value[1], now.value


def invent_value(now: Moment) -> tuple[Any, Any] | None:
    """Answer with a value that nobody wrote."""
    if now.f in _TAKES:
        return now.past[-1], 999
    if now.f == "get":
        return now.after, f"{now.answer}?"
    return (now.after, [*now.answer, 999] if isinstance(now.answer, list) else 999) if now.f == "read" else None


def _fail_falsely(now: Moment) -> tuple[Any, Any] | None:
    """Let a write take effect, and report a failure."""
    return (now.after, FAIL) if now.f in _PUTS else None


def _swap(now: Moment) -> tuple[Any, Any] | None:
    """Show two elements of a list in the wrong order."""
    if now.f != "read" or len(now.answer) < 2:
        return None
    first, second, *others = now.answer
    return now.after, [second, first, *others]


def _double(now: Moment) -> tuple[Any, Any] | None:
    """Show an element twice."""
    return (now.after, [*now.answer, now.answer[0]]) if now.f == "read" and now.answer else None


def _keep(now: Moment) -> tuple[Any, Any] | None:
    """Give out a value that stays inside."""
    return (now.past[-1], now.answer) if now.f in _TAKES and now.answer is not None else None


def _overtake(now: Moment) -> tuple[Any, Any] | None:
    """Give out the value that should come last."""
    inside = now.past[-1]
    if now.f not in _TAKES or len(inside) < 2:
        return None
    at = len(inside) - 1 if now.f == "dequeue" else 0
    return inside[:at] + inside[at + 1 :], inside[at]


def _miss(now: Moment) -> tuple[Any, Any] | None:
    """Say that there is nothing inside."""
    return (now.past[-1], None) if now.f in _TAKES and now.past[-1] else None


CASES: list[tuple[Kind, Fault, str, bool]] = [
    (objects.REGISTER, _stale, "stale read", False),
    (objects.REGISTER, lose_write, "lost update", True),
    (objects.REGISTER, _set_old, "lost update", True),
    (objects.REGISTER, invent_value, "value never written", False),
    (objects.REGISTER, _fail_falsely, "value never written", False),
    (objects.SET, _stale, "stale read", False),
    (objects.SET, lose_write, "lost element", False),
    (objects.SET, invent_value, "element never added", False),
    (objects.SET, _fail_falsely, "element never added", False),
    (objects.APPEND, _stale, "stale read", False),
    (objects.APPEND, lose_write, "lost append", False),
    (objects.APPEND, invent_value, "element never appended", False),
    (objects.APPEND, _fail_falsely, "element never appended", False),
    (objects.APPEND, _swap, "inconsistent order", False),
    (objects.APPEND, _double, "duplicate element", False),
    (objects.FIFO_QUEUE, lose_write, "lost element", False),
    (objects.FIFO_QUEUE, invent_value, "never enqueued", False),
    (objects.FIFO_QUEUE, _keep, "dequeued twice", False),
    (objects.FIFO_QUEUE, _overtake, "dequeued out of order", False),
    (objects.FIFO_QUEUE, _miss, "element missed", False),
    (objects.STACK, invent_value, "never pushed", False),
    (objects.STACK, _keep, "popped twice", False),
    (objects.STACK, _overtake, "popped out of order", False),
    (objects.STACK, _miss, "element missed", False),
    (objects.STRINGS, _stale, "stale read", False),
    (objects.STRINGS, lose_write, "lost update", True),
    (objects.STRINGS, invent_value, "value never written", False),
]


@pytest.mark.parametrize(("kind", "fault", "name", "at_end"), CASES, ids=lambda part: getattr(part, "__name__", None))
def test_one_fault_gets_its_own_name(kind: Kind, fault: Callable[..., Any], name: str, at_end: bool) -> None:
    """Of 40 histories, each one in which the fault shows has an anomaly of its kind, and no other one."""
    verdicts = [checker_for(kind.model).check(faulty_history(kind, fault, seed, at_end=at_end)) for seed in range(40)]
    found = [anomaly.kind for verdict in verdicts for anomaly in verdict.anomalies]
    assert found == [name] * len(found)
    assert len(found) > 10, "the fault mostly shows"


@pytest.mark.parametrize("kind", [each for each in vars(objects).values() if isinstance(each, Kind)])
def test_without_a_fault_there_is_no_anomaly(kind: Kind) -> None:
    """The same objects without a fault are correct."""
    for seed in range(20):
        assert checker_for(kind.model).check(faulty_history(kind, lambda _: None, seed)).status == "valid"
