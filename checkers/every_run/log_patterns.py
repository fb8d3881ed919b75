"""The checker of the nodes' logs: no panic, no fatal error, no alarm of corruption."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from kingslayer.checkers.every_run.server_ends import End, is_busy_port
from kingslayer.checkers.excuses import Sign, Symptom
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.symptoms import judged
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import ENDED, LOG, SEARCHED, Op
from kingslayer.history.verdict import Verdict

UNMET_MAX: Final = 20
DATA_RACE: Final = "data race"


class _Line(msgspec.Struct):
    """The value of an event `log`. Alarm in harness/subjects/cluster/judging/alarms.py describes the fields.

    `born_ns` is when the server that wrote the line was started, or earlier.

    Before 0.5.0, a line had no `is_own`. Its `unless` had just FAILS_CALLS if the pattern was the system's own.
    """

    log: str
    pattern: str
    line: str
    at: int = 0
    shortage: str = ""
    place: str = ""
    is_own: bool | None = None
    is_excused: bool = False
    is_bare: bool = False
    born_ns: int = 0
    unless: tuple[str, ...] = (Effect.FAILS_CALLS,)

    @property
    def signs(self) -> tuple[Sign, ...]:
        """The signs of this line in the table of excuses. A data race is not a panic: no fault causes one."""
        is_own = self.unless == (Effect.FAILS_CALLS,) if self.is_own is None else self.is_own
        signs = [Sign.OWN_PATTERN] if is_own else [] if self.pattern == DATA_RACE else [Sign.PANIC]
        return *signs, *[Sign.BUSY_PORT] * is_busy_port(self.shortage), *[Sign.DECLARED_LINE] * self.is_excused


class Searched(msgspec.Struct, omit_defaults=True):
    """The value of an event `searched`.

    Attributes:
        size: the size of the log, in bytes.
        unreadable, cut_off: how many lines of assertions are malformed, and how many were not written to their end.
    """

    size: int
    unreadable: int = 0
    cut_off: int = 0


class LogPatterns:
    """No node logs a line that its system never writes while it is healthy, whatever the faults.

    Detects: panics, failed assertions, the reports of sanitizers and race detectors, and the lines that the system's
    log_patterns match. The anomaly's kind is the pattern's name. Assertions of Antithesis' SDK that never held are
    listed in a remark.

    Cannot detect: what the server does not log; a true bug that shows only where a line is excused.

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
        """Report the first line of each node, pattern and place.

        Raises:
            HistoryError: an event is not a line of a log.
        """
        events = [op for op in history.non_client_events if op.f == LOG]
        unmet = [message for op in events if op.type == "info" for message in history.value(op, list[str])]
        ends = [
            (op.node, history.value(op, End)) for op in history.non_client_events if (op.f, op.type) == (ENDED, "ok")
        ]
        last_words = {
            (node, line) for node, end in ends if not (end.is_excused or end.is_from_outside) for line in end.log
        }
        lines = ((op, history.value(op, _Line)) for op in events if op.type != "info")
        symptoms = (_symptom(op, line, has_ended=(op.node, line.line) in last_words) for op, line in lines)
        return judged(self.name, history, symptoms, others=self._searched(history), reasons=_never_held(unmet))

    def _searched(self, history: History) -> list[checks.Check]:
        if self._logs is None:
            return [checks.gap(self.name, "before 0.4.0, a run searched only the last 8 MiB of each log")]
        events = {(op.node or "", str(op.key)): op for op in history.non_client_events if op.f == SEARCHED}
        results = []
        sizes = []
        for node, log in dict.fromkeys([*self._logs, *events]):
            if (op := events.get((node, log))) is None or op.type != "ok":
                why = f"{log} of {node} was not searched to its end" + (f": {op.error}" if op else "")
                results.append(checks.not_checked(self.name, why, Cause.ENVIRONMENT_FAILED if op else Cause.UNDECIDED))
                continue
            sizes.append((searched := history.value(op, Searched)).size)
            if searched.unreadable:
                why = f"{searched.unreadable} of the lines in {log} of {node} cannot be read"
                results.append(checks.not_checked(self.name, why))
            if searched.cut_off:
                results.append(checks.gap(self.name, f"{searched.cut_off} of the lines in {log} of {node} are cut off"))
        if sizes:
            results.append(checks.passed(self.name, logs=len(sizes), bytes=sum(sizes)))
        return results or [checks.not_applicable(self.name, "the system has no logs")]


def _symptom(op: Op, line: _Line, *, has_ended: bool) -> Symptom:
    seen = f"{line.log} of {op.node} says: {line.line}" + (f" (in {line.place})" if line.place else "")
    doubt = ""
    cause = Cause.UNDECIDED
    if line.shortage:
        doubt = f"the machine failed the server ({line.shortage})"
        cause = Cause.ENVIRONMENT_FAILED
    elif line.is_bare and not has_ended:
        doubt = "no stack trace follows, and the server went on. Add such lines to `log_excuses` or `log_patterns`"
    finding = Finding(line.pattern, seen, (op,), logged=line.line, place=line.place)
    where = (f"{op.node}/{line.log}", line.at)
    bug = (op.node, line.pattern, line.place, str(op.key))
    return Symptom(seen, finding, doubt, cause, line.signs, (op.node or "",), born_ns=line.born_ns, line=where, bug=bug)


def _never_held(messages: list[str]) -> list[str]:
    listed = ", ".join(f'"{message}"' for message in messages[:UNMET_MAX])
    more = f", and {len(messages) - UNMET_MAX} more in the history" if messages[UNMET_MAX:] else ""
    return [f"these assertions of the servers never held, or were never reached: {listed}{more}"] if messages else []
