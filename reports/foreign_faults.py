"""The faults in a history that another tool recorded, as far as the names of its actions tell them.

Jepsen's nemesis records each action twice, when it begins and when it has ended: `start-partition`, `start-partition`,
and later `stop-partition`, `stop-partition`. Whether the faults took effect is not known.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final, NamedTuple

from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import FOREIGN_NEMESIS, Op
from kingslayer.reports import words

_ENDED_BY: Final = {
    "start": ("stop", "recover"),
    "isolate": ("recover", "heal", "stop"),
    "partition": ("heal", "stop"),
    "pause": ("resume", "start"),
    "kill": ("start", "restart"),
    "crash": ("start", "restart"),
    "bump": ("reset",),
    "strobe": ("reset",),
}
"""The first words of actions that begin a fault, each with the first words of those that end it."""


class _Action(NamedTuple):
    f: str
    value: Any
    begin_ns: int
    end_ns: int


def faults_of(history: History) -> tuple[FaultWindow, ...]:
    """Return the faults of a run, or those that the nemesis of another tool recorded."""
    return history.faults or _of_other_tools(history)


def _of_other_tools(history: History) -> tuple[FaultWindow, ...]:
    """Return the faults of another tool's nemesis. An action ends the matching open faults, or may begin a fault."""
    faults: list[FaultWindow] = []
    for action in _actions(op for op in history.non_client_events if op.process == FOREIGN_NEMESIS):
        ended = [number for number, fault in enumerate(faults) if fault.end_ns is None and _ends(action.f, fault.kind)]
        for number in ended:
            faults[number] = replace(faults[number], heal_ns=action.begin_ns, end_ns=action.end_ns)
        if not ended and _first_word(action.f) in _ENDED_BY:
            note = words.cut(_plain(action.value), 60)
            params = {"note": note} if note else {}
            faults.append(FaultWindow(len(faults), action.f, params, action.begin_ns, action.end_ns))
    return tuple(faults)


def _actions(events: Iterator[Op]) -> Iterator[_Action]:
    """Yield an action for each pair of adjacent events with the same name. An unpaired event takes no time."""
    begun: Op | None = None
    for op in events:
        if begun is not None and begun.f == op.f:
            yield _Action(op.f, op.value, begun.time, op.time)
            begun = None
        else:
            if begun is not None:
                yield _Action(begun.f, begun.value, begun.time, begun.time)
            begun = op
    if begun is not None:
        yield _Action(begun.f, begun.value, begun.time, begun.time)


def _ends(action: str, fault: str) -> bool:
    """Say whether an action ends a fault: `stop-partition` ends `start-partition`, and so does `stop`."""
    action_suffix = action.partition("-")[2]
    fault_suffix = fault.partition("-")[2]
    names_other_fault = action_suffix and fault_suffix and action_suffix != fault_suffix
    return _first_word(action) in _ENDED_BY[_first_word(fault)] and not names_other_fault


def _plain(value: Any) -> str:
    """Return the value of an action without the marks of EDN: `isolated, n1: n2 n3`."""
    if isinstance(value, dict):
        return ", ".join(f"{_plain(name)}: {_plain(item)}" for name, item in value.items())
    if isinstance(value, list):
        return (" " if all(isinstance(item, str | int) for item in value) else ", ").join(map(_plain, value))
    return "" if value in (None, "nil") else str(value).removeprefix(":")


def _first_word(f: str) -> str:
    return f.partition("-")[0]
