"""The checker of the nodes' logs: no panic, no fatal error, no alarm of corruption."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import msgspec

from kingslayer.checkers.every_run.server_ends import STOPPING, of_shortage
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import HEAL, INJECT, LOG, SEARCHED, Op
from kingslayer.history.verdict import Verdict

UNMET_MAX: Final = 20
_CAUSES: Final = {
    Effect.FAILS_CALLS: "I/O error",
    Effect.FAILS_DISK: "failed disk",
    Effect.LIMITS_MEMORY: "memory limit",
    Effect.SIGNALS: "signal",
    Effect.LOSES_SERVICE: "lost service",
    Effect.DAMAGES_DATA: "damaged files",
}


class _Line(msgspec.Struct):
    """The value of an event `log`. Alarm in harness/subjects/cluster/alarms.py describes the fields."""

    log: str
    pattern: str
    line: str
    at: int = 0
    unless: tuple[str, ...] = (Effect.FAILS_CALLS,)
    shortage: str = ""
    place: str = ""


class Searched(msgspec.Struct, omit_defaults=True):
    """The value of an event `searched`.

    Attributes:
        size: the size of the log, in bytes.
        unreadable, cut_off: how many lines of assertions are malformed, and how many were not written to their end.
    """

    size: int
    unreadable: int = 0
    cut_off: int = 0


class _Sizes(msgspec.Struct):
    """The sizes of logs when a fault began or was healed, by "node/log"."""

    logs: dict[str, int] = {}


class _Heal(msgspec.Struct):
    """The value of an event `heal`."""

    evidence: _Sizes = msgspec.field(default_factory=_Sizes)


class LogPatterns:
    """No node logs a line that its system never writes while it is healthy, whatever the faults.

    Detects: panics, failed assertions, the reports of sanitizers and race detectors, and the lines that the system's
    log_patterns match. The anomaly's kind is the pattern's name. Assertions of Antithesis' SDK that never held are
    listed in a remark.

    Cannot detect: what the server does not log; a true bug that shows only where a line is excused, as below.

    Cost: one pass over the events that are not clients', and one for each matching line and fault that may excuse it.

    Why it is sound: the checker only repeats what the server wrote. A killed server writes nothing about it. A server
    is right to stop, even by a panic, when its files are damaged, its disk or its memory fails, or it gets a signal.
    Each line names the effects that explain it. Between the start of a fault with such an effect on its node and the
    restart of the server, the line is excused. A line that blames the machine leaves the verdict unknown, and so does a
    log that could not be searched.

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
        lines: dict[tuple[str, str, str, str], list[Op]] = defaultdict(list)
        excuses: dict[tuple[object, ...], checks.Check] = {}
        unmet: list[str] = []
        for op in (op for op in history.non_client_events if op.f == LOG):
            node = op.node or ""
            if op.type == "info":
                unmet += history.value(op, list[str])
            elif excuse := self._excuse(history, node, line := history.value(op, _Line)):
                excuses.setdefault((node, excuse.faults, excuse.required), excuse)
            else:
                lines[node, line.pattern, line.place, str(op.key)].append(op)
        findings = [_found(node, pattern, place, found) for (node, pattern, place, _), found in lines.items()]
        reasons = [*(excuse.why for excuse in excuses.values() if not excuse.is_missing), *_never_held(unmet)]
        return verdict_of(self.name, findings, reasons=reasons, checks=[*self._searched(history), *excuses.values()])

    def _searched(self, history: History) -> list[checks.Check]:
        if self._logs is None:
            return [checks.gap(self.name, "before 0.4.0, a run searched only the last 8 MiB of each log")]
        events = {(op.node or "", str(op.key)): op for op in history.non_client_events if op.f == SEARCHED}
        results, sizes = [], []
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

    def _excuse(self, history: History, node: str, line: _Line) -> checks.Check | None:
        """Return the check for a line that is not an anomaly; None if nothing explains the line."""
        log, logged = f"{node}/{line.log}", f"{node} logged: {line.line}"
        effects = [*(effect for effect in STOPPING if effect in line.unless), Effect.DAMAGES_DATA]
        for fault in history.faults:
            effect = next(filter(fault.has, effects), None)
            if effect is not None and fault.may_hit(node):
                ends = {op.f: op for op in history.non_client_events if (op.key, op.type) == (fault.fault, "ok")}
                before = history.value(ends[INJECT], _Sizes).logs if INJECT in ends else {}
                after = history.value(ends[HEAL], _Heal).evidence.logs if HEAL in ends else {}
                if before.get(log, 0) <= line.at < after.get(log, line.at + 1):
                    why = f"after the {_CAUSES[effect]} of fault {fault.fault}, a server may stop; {logged}"
                    return checks.excused(self.name, why, [fault.fault])
        why = f"after an error of its machine, a server may stop; {logged}"
        return of_shortage(self.name, line.shortage, why) if line.shortage else None


def _never_held(messages: list[str]) -> list[str]:
    listed = ", ".join(f'"{message}"' for message in messages[:UNMET_MAX])
    more = f", and {len(messages) - UNMET_MAX} more in the history" if messages[UNMET_MAX:] else ""
    return [f"these assertions of the servers never held, or were never reached: {listed}{more}"] if messages else []


def _found(node: str, pattern: str, place: str, found: list[Op]) -> Finding:
    first = found[0].value
    often = f" ({len(found)} such lines)" if len(found) > 1 else ""
    summary = f"{first['log']} of {node} says{often}: {first['line']}" + (f" (in {place})" if place else "")
    return Finding(pattern, summary, found[:1], logged=first["line"], place=place)
