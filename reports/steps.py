"""What a test or a scenario did as the cluster's operator: its lasting steps, and its commands on the nodes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final, Literal

from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import STEP, TEST, Op
from kingslayer.history.roster import OPERATE
from kingslayer.reports import words

ROWS_MAX: Final = 300
"""The table has only this many of the last steps. A test may poll a command for a long time."""
_CHARS_MAX: Final = 1000


@dataclass(frozen=True, slots=True)
class StepView:
    """One step.

    Attributes:
        method: that of `run`, such as "shell" or "down".
        text: its command or its other arguments.
        end_ns: None if the history ends before the step does.
    """

    method: str
    nodes: str
    text: str
    begin_ns: int
    end_ns: int | None
    status: Literal["done", "failed", "unfinished"]
    error: str = ""

    @property
    def label(self) -> str:
        """Its method and its nodes."""
        return f"{self.method} {self.nodes}".strip()


def steps(history: History) -> tuple[StepView, ...]:
    """Return the steps in the order in which they began."""
    lasting = (_lasting(fault) for fault in history.faults if fault.kind == OPERATE)
    return tuple(sorted([*_by_hand(history), *lasting], key=lambda step: step.begin_ns))


def _by_hand(history: History) -> Iterator[StepView]:
    """Yield the steps that are no faults. One may contain others, as a restore does."""
    begun: dict[str, list[Op]] = defaultdict(list)
    for op in history.non_client_events:
        if (op.process, op.f) != (TEST, STEP):
            continue
        of_method = begun[str(op.key)]
        if op.type == "invoke":
            of_method.append(op)
        elif of_method:
            yield _step(of_method.pop(), op)
    yield from (_step(op, None) for unfinished in begun.values() for op in unfinished)


def _step(begin: Op, end: Op | None) -> StepView:
    value = begin.value if isinstance(begin.value, dict) else {}
    method = words.cut(str(begin.key))
    nodes = _nodes(value.get("nodes"))
    text = words.cut_middle(str(value.get("text", "")), _CHARS_MAX)
    if end is None:
        return StepView(method, nodes, text, begin.time, None, "unfinished")
    error = words.cut_middle(end.error or "", _CHARS_MAX)
    return StepView(method, nodes, text, begin.time, end.time, "done" if end.type == "ok" else "failed", error)


def _lasting(fault: FaultWindow) -> StepView:
    params = fault.params
    method = words.cut(str(params.get("step")))
    nodes = _nodes(params.get("nodes"))
    options = params.get("options")
    arguments = {name: params[name] for name in ("runs_on", "to") if params.get(name)}
    arguments |= options if isinstance(options, dict) else {}
    text = words.cut(", ".join(f"{name}={value}" for name, value in arguments.items()), _CHARS_MAX)

    if error := fault.error or params.get("undone"):
        reason = words.cut_middle(str(error), _CHARS_MAX)
        return StepView(method, nodes, text, fault.inject_ns, fault.end_ns, "failed", reason)
    return StepView(method, nodes, text, fault.inject_ns, fault.end_ns, "done" if fault.verified else "unfinished")


def _nodes(names: Any) -> str:
    return words.cut(" ".join(map(str, names))) if isinstance(names, list | tuple) else ""
