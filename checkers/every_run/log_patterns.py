"""The checker of the nodes' logs: no panic, no fatal error, no alarm of corruption.

The run searches the logs, and records each matching line as an event. Each one is a symptom, which a fault may excuse;
see excuses.py.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Final

import msgspec

from kingslayer.checkers.every_run.crashes import Crash, cause_in, report_in, trace_text
from kingslayer.checkers.every_run.log_notes import LogNote
from kingslayer.checkers.every_run.mistakes import is_mistake, is_segfault
from kingslayer.checkers.every_run.server_ends import EndedEvent, ends_in, is_accused, is_busy_port, kind_of_code
from kingslayer.checkers.excuses import Symptom, SymptomKind, must_outlive
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import how_ended
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import LOG, SEARCHED, Op
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

UNMET_MAX: Final = 20
"""The most assertions that a remark lists."""
DATA_RACE: Final = "data race"
REPORT_NS: Final = 5 * SECOND_NS
"""How long a server may take from the first line about its crash to its end."""
KERNEL: Final = "kernel"
"""Stands for the name of a log where the kernel, and no log, has reported the crash of a server's child."""
_WORKER_NUMBER: Final = re.compile(r"(?<=[-_ :#/\[(])\d+\b")
"""Matches the number in "worker-3", which differs from run to run. The digits of "x264" belong to the name."""


class LoggedLine(msgspec.Struct):
    """The value of an event `log`. It is one line that matches a pattern, at the byte offset `at`.

    `born_ns` is when the server that wrote the line was started, or earlier.

    `is_own` says that the system has supplied the pattern, and `is_excused` that it declares the line harmless.
    `shortage` is an error of the machine that the line names, such as "no space left". `place` is the function that
    failed, and `trace` and `position` are as in Crash. `signal` is the fatal signal that the line reports.
    `child` is the name of the server's child process that has crashed with it.
    """

    log: str
    pattern: str
    line: str
    at: int = 0
    shortage: str = ""
    place: str = ""
    trace: tuple[str, ...] = ()
    position: str = ""
    is_own: bool = False
    is_excused: bool = False
    is_bare: bool = False
    born_ns: int = 0
    time_ns: int | None = None
    signal: int = 0
    child: str = ""

    @property
    def crash(self) -> Crash:
        """What identifies it. A fatal signal is the same crash as the end that would have followed."""
        if not self.signal:
            return Crash.of_line(self.line, self.trace, self.position)

        cause = how_ended(-self.signal)
        if self.trace:
            return Crash(cause, self.trace)
        if self.log == KERNEL:  # only the child's name varies in this line
            return Crash(cause, last_lines=(_WORKER_NUMBER.sub("#", self.line),))
        return Crash(cause, last_lines=report_in([self.line]))

    @property
    def kinds(self) -> tuple[SymptomKind, ...]:
        """What this line is in the table of excuses. A data race is not a panic: no fault causes one."""
        kinds = []
        if self.is_own:
            kinds.append(SymptomKind.OWN_PATTERN)
        elif self.signal:
            kinds.append(kind_of_code(-self.signal))
        elif is_segfault(self.line):
            kinds.append(SymptomKind.SEGFAULT)
        elif self.pattern != DATA_RACE:
            kinds.append(SymptomKind.MISTAKE if is_mistake(self.line) else SymptomKind.PANIC)
        if is_busy_port(self.shortage):
            kinds.append(SymptomKind.BUSY_PORT)
        if self.is_excused:
            kinds.append(SymptomKind.DECLARED_LINE)
        return tuple(kinds)


class Searched(msgspec.Struct, omit_defaults=True):
    """The value of an event `searched`.

    Attributes:
        size: the size of the log, in bytes.
        unreadable, cut_off: how many lines of assertions are malformed, and how many were not written to their end.
        notes: the messages that prove no bug, but are quoted.
    """

    size: int
    unreadable: int = 0
    cut_off: int = 0
    notes: tuple[LogNote, ...] = ()


def notes_in(history: History) -> list[tuple[Op, LogNote]]:
    """Return the notes of all logs, each with its event `searched`."""
    events = (op for op in history.non_client_events if (op.f, op.type) == (SEARCHED, "ok"))
    return [(op, note) for op in events for note in history.value(op, Searched).notes]


class LogPatterns:
    """No node logs a line that its system never writes while it is healthy, whatever the faults.

    Detects: panics, failed assertions, fatal signals, the reports of sanitizers and race detectors, and the lines that
    the system's log_patterns match. The anomaly's kind is the pattern's name. Assertions of Antithesis' SDK that never
    held are listed in a remark, and so are the messages of log_notes.py. "server crashed" is also a child of the server
    that died of a signal such as SIGSEGV, which the kernel reports.

    Cannot detect: what neither the server nor the kernel reports; a true bug that shows only where a line is excused.

    Cost: one pass over the events that are not clients', and one for each matching line and fault that may excuse it.

    Why it is sound: the checker only repeats what the server wrote. A killed server writes nothing about it. A built-in
    pattern that ordinary text can match needs a second sign: a source location, a stack trace, or the server's end.
    Without one the line is undecided. So is a line that blames the machine, and a log that could not be searched.

    Args:
        logs: the node and the name of each log that must have been searched. None if the run did not record that.
    """

    name = "log patterns"

    def __init__(self, logs: Sequence[tuple[str, str]] | None = None) -> None:
        self._logs = logs

    def check(self, history: History) -> Verdict:
        """Report the first line of each crash of each node.

        Raises:
            HistoryError: an event is not a line of a log.
        """
        # An event of the type "info" is no line: it lists the assertions that never held.
        lists = (op for op in history.non_client_events if (op.f, op.type) == (LOG, "info"))
        unmet = [message for op in lists for message in history.value(op, list[str])]
        remarks = [*_never_held(unmet), *_quoted(history)]
        return judged(self.name, history, self.symptoms(history), others=self._searched(history), reasons=remarks)

    def symptoms(self, history: History) -> list[Symptom]:
        """Return the lines that this checker judges, whether or not something excuses them."""
        # A line without a stack trace (`is_bare`) is a proof only if its server then ended by itself.
        ends = ends_in(history)
        own_ends = [(op.node, end) for op, end in ends if not (end.is_excused or end.is_from_outside)]
        last_words = {(node, line) for node, end in own_ends for line in end.log}

        symptoms = []
        first_of_process: dict[object, LoggedLine] = {}
        for op in (op for op in history.non_client_events if op.f == LOG and op.type != "info"):
            line = history.value(op, LoggedLine)
            if line.signal and not line.child and _has_died_of(history, op, line):
                continue

            source = (op.node, line.pattern, line.place, str(op.key))
            crash = line.crash
            if op.key is not None or _is_last_words(ends, op, line):
                # A system's own pattern may match several lines of one crash, or one that the runtime then repeats.
                first = first_of_process.setdefault((source, line.born_ns), line)
                if SymptomKind.OWN_PATTERN in (*first.kinds, *line.kinds) or op.key is not None:
                    crash = first.crash
            symptoms.append(_symptom(history, op, line, (source, crash), has_ended=(op.node, line.line) in last_words))
        return symptoms

    def _searched(self, history: History) -> list[checks.Check]:
        """Return the checks that say whether each log was searched to its end. Only then does silence mean anything."""
        if self._logs is None:
            return [checks.gap(self.name, "the run did not record whether it searched each log to its end")]
        events = {(op.node or "", str(op.key)): op for op in history.non_client_events if op.f == SEARCHED}
        reasons_unwatched = dict.fromkeys(op.error for (_, log), op in events.items() if log == KERNEL)
        results = [checks.gap(self.name, f"the servers' workers were not watched: {why}") for why in reasons_unwatched]
        sizes = []
        for node, log in dict.fromkeys([*self._logs, *events]):
            if log == KERNEL:
                continue
            op = events.get((node, log))
            if op is None or op.type != "ok":
                why = f"{log} of {node} was not searched to its end" + (f": {op.error}" if op else "")
                results.append(checks.not_checked(self.name, why, Cause.ENVIRONMENT_FAILED if op else Cause.UNDECIDED))
                continue

            searched = history.value(op, Searched)
            sizes.append(searched.size)
            # A malformed line may hide a failed assertion. A line that is cut off is to be expected after a kill.
            if searched.unreadable:
                why = f"{searched.unreadable} of the lines in {log} of {node} cannot be read"
                results.append(checks.not_checked(self.name, why))
            if searched.cut_off:
                results.append(checks.gap(self.name, f"{searched.cut_off} of the lines in {log} of {node} are cut off"))
        if sizes:
            results.append(checks.passed(self.name, logs=len(sizes), bytes=sum(sizes)))
        return results or [checks.not_applicable(self.name, "the system has no logs")]


def _is_last_words(ends: Sequence[tuple[Op, EndedEvent]], op: Op, line: LoggedLine) -> bool:
    """Return whether a line may belong to the report with which its server ended. An earlier one is a bug by itself."""
    for end_op, end in ends:
        if end_op.node != op.node:
            continue
        if line.time_ns is None:
            if end.time_ns >= line.born_ns:
                return True
        elif abs(end.time_ns - line.time_ns) <= REPORT_NS:
            return True
    return False


def _has_died_of(history: History, op: Op, line: LoggedLine) -> bool:
    """Return whether the process that logged a fatal signal has an end that is an anomaly. That end says more."""
    logged_ns = line.born_ns if line.time_ns is None else line.time_ns
    for end_op, end in ends_in(history):
        # A line may arrive after the end of its process is noticed.
        has_written = end_op.node == op.node and end.born_ns <= logged_ns <= end.time_ns + SECOND_NS
        if has_written and is_accused(history, end_op, end):
            return True
    return False


def _symptom(history: History, op: Op, line: LoggedLine, bug: tuple[object, Crash], *, has_ended: bool) -> Symptom:
    """Return a matching line as a symptom. `has_ended` says that it was among the last lines of a server that ended."""
    frames = line.trace if line.place in ("", *line.trace) else (*line.trace, line.place)
    source = f"on {op.node}," if line.log == KERNEL else f"{line.log} of {op.node} says:"
    seen = f"{source} {line.line}" + (f" (in {trace_text(frames)})" if frames else "")
    doubt = ""
    cause = Cause.UNDECIDED
    has_faulted = SymptomKind.SEGFAULT in line.kinds
    if line.shortage and not must_outlive(history, op.node, line.shortage, is_segfault=has_faulted):
        doubt = f"the machine failed the server ({line.shortage})"
        cause = Cause.ENVIRONMENT_FAILED
    elif line.is_bare and not has_ended:
        doubt = "no stack trace follows, and the server went on. Add such lines to `log_excuses` or `log_patterns`"

    summary = seen
    if line.child and line.signal:
        summary += f". If all children of that name may crash, add: children_may_crash = [{json.dumps(line.child)}]"
    finding = Finding(line.pattern, summary, (op,), logged=line.line, place=line.place)
    # Lines with the same `bug` are reported as one.
    _, crash = bug
    nodes = (op.node or "",)
    symptom = Symptom(seen, finding, doubt, cause, line.kinds, nodes, born_ns=line.born_ns, bug=bug, crash=crash)
    if line.log == KERNEL and line.time_ns is not None:
        return symptom._replace(begin_ns=line.time_ns, end_ns=line.time_ns)
    # A line has no time, so its offset places it among the faults.
    return symptom._replace(line=(f"{op.node}/{line.log}", line.at))


def _quoted(history: History) -> list[str]:
    """Return a remark for each different note. Several nodes often log the same."""
    remarks: dict[str, str] = {}
    for op, note in notes_in(history):
        remarks.setdefault(cause_in(note.line), f"{op.key} of {op.node} says: {note}")
    return [*remarks.values()]


def _never_held(messages: list[str]) -> list[str]:
    """Return a remark that lists the assertions that never held; nothing if there are none."""
    listed = ", ".join(f'"{message}"' for message in messages[:UNMET_MAX])
    more = f", and {len(messages) - UNMET_MAX} more in the history" if messages[UNMET_MAX:] else ""
    return [f"these assertions of the servers never held, or were never reached: {listed}{more}"] if messages else []
