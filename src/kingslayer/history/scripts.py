"""Scripts as text: the option that gives them to a run, and the event that says how one was played."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import RUN, SCRIPT
from kingslayer.options.limits import SCRIPT_PARTS_MAX

Lines = tuple[str, ...]
"""A script as text, with one step in each line."""

ANY_FAULT: Final = "fault"
FAULT_BEGINS: Final = "wait until the fault begins"
"""In a workload's own scripts, these lines stand for whichever fault the run has next."""
FAULT_ENDS: Final = "wait until the fault ends"

_OF_CLIENTS: Final = re.compile(r"wait\b|[^ ]* ?:")


class ScriptMistake(UsageError):
    """A mistake in a script. `position` counts its steps from 0."""

    position = 0

    @classmethod
    def at(cls, lines: Sequence[str], position: int, error: UsageError) -> ScriptMistake:
        """Return an error that also quotes its step."""
        mistake = cls(f"`{lines[position]}`: {error.message}", error.hint)
        mistake.position = position
        return mistake


class Played(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of an event `script`, whose key is the script's key or task.

    Attributes:
        bounds: the index of the next event when each line began, and when the last of those ended.
        gap: why it was not played to its end as it is written; empty if it was.
    """

    lines: Lines
    bounds: tuple[int, ...]
    gap: str = ""

    def events_of(self, position: int) -> range:
        """Return the indexes of the events during a line; none if the script did not get there."""
        return range(*self.bounds[position : position + 2]) if position + 1 < len(self.bounds) else range(0)

    def faults_at(self, position: int, history: History) -> list[FaultWindow]:
        """Return the faults that were active during a line."""
        events = self.events_of(position)
        if not events or events.stop > len(history.events):
            return []
        begin_ns = history.events[events[0]].time
        end_ns = history.events[events[-1]].time
        return [fault for fault in history.faults if fault.inject_ns <= end_ns and (fault.end_ns or end_ns) >= begin_ns]


def played_scripts(history: History) -> dict[str, Played]:
    """Return the script that was played on each key or task."""
    events = (op for op in history.non_client_events if (op.process, op.f) == (RUN, SCRIPT))
    return {str(op.key): history.value(op, Played) for op in events}


def is_fault(line: str) -> bool:
    """Return whether a line names a fault, as opposed to requests and waits."""
    return not _OF_CLIENTS.match(line)


def faults_in(lines: Lines) -> Lines:
    """Return the lines that name a fault."""
    return tuple(filter(is_fault, lines))


def lines_of(text: str) -> Lines:
    """Return the steps in a text, without comments and extra spaces. A newline or a semicolon ends a step.

    Raises:
        UsageError: the script is too long.
    """
    steps = [step for step in re.split("[;\n]", re.sub("#.*", "", text)) if step.strip()]
    parts = sum(step.count("|") + 1 for step in steps)
    if parts > SCRIPT_PARTS_MAX:
        message = f"the script has {parts:,} requests, waits and faults, but the limit is {SCRIPT_PARTS_MAX:,}"
        raise UsageError(message, "split it into several cases")
    return tuple(" ".join(step.split()) for step in steps)


def given_in(options: Mapping[str, Any]) -> list[Lines]:
    """Return the scripts in the option `script`, which a run plays in place of its workload's own."""
    return [lines_of(text) for text in str(options[SCRIPT]).split(";;")] if SCRIPT in options else []


def as_option(scripts: Iterable[Lines]) -> dict[str, str]:
    """Return the option that gives these scripts to a run."""
    return {SCRIPT: " ;; ".join("; ".join(lines) for lines in scripts)}
