"""The checker of the nodes' logs: no panic, no fatal error, no alarm of corruption."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import msgspec

from kingslayer.checkers.every_run.server_ends import STOPPING
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import HEAL, INJECT, LOG, Op
from kingslayer.history.verdict import Verdict

UNMET_MAX: Final = 20
_CAUSES: Final = {
    Effect.FAILS_CALLS: "I/O error",
    Effect.FAILS_DISK: "failed disk",
    Effect.LIMITS_MEMORY: "memory limit",
    Effect.SIGNALS: "signal",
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

    Cannot detect: what the server does not log; lines more than a few megabytes before the end of a log; a true bug
    that shows only where a line is excused, as below.

    Cost: one pass over the events that are not clients', and one for each matching line and fault that may excuse it.

    Why it is sound: the checker only repeats what the server wrote. A killed server writes nothing about it. Nodes
    whose files a fault damaged are left out, because a server is right to refuse damaged files. A server is also right
    to stop, even by a panic, when its disk or its memory fails, or when it gets a signal. Each line names the effects
    that explain it. Between the start of a fault with such an effect on its node and the restart of the server, the
    line is only a remark. So is a line that blames the machine, as "address already in use" does.
    """

    name = "log patterns"

    def check(self, history: History) -> Verdict:
        """Report the first line of each node, pattern and place.

        Raises:
            HistoryError: an event is not a line of a log.
        """
        lines: dict[tuple[str, str, str, str], list[Op]] = defaultdict(list)
        damages = [fault for fault in history.faults if fault.has(Effect.DAMAGES_DATA)]
        remarks: dict[tuple[str, str], str] = {}
        unmet: list[str] = []
        for op in (op for op in history.non_client_events if op.f == LOG):
            node = op.node or ""
            if op.type == "info":
                unmet += history.value(op, list[str])
            elif not any(damage.may_hit(node) for damage in damages):
                line = history.value(op, _Line)
                if excuse := _excuse(history, node, line):
                    remarks.setdefault((node, excuse), f"{excuse}, a server may stop; {node} logged: {line.line}")
                else:
                    lines[node, line.pattern, line.place, str(op.key)].append(op)
        findings = [_found(node, pattern, place, found) for (node, pattern, place, _), found in lines.items()]
        return verdict_of(self.name, findings, reasons=[*remarks.values(), *_never_held(unmet)])


def _excuse(history: History, node: str, line: _Line) -> str:
    """Return what explains a line, as the beginning of a sentence; empty if nothing does."""
    log = f"{node}/{line.log}"
    for fault in history.faults:
        effect = next((each for each in STOPPING if each in line.unless and fault.has(each)), None)
        if effect is not None and fault.may_hit(node):
            ends = {op.f: op for op in history.non_client_events if (op.key, op.type) == (fault.fault, "ok")}
            before = history.value(ends[INJECT], _Sizes).logs if INJECT in ends else {}
            after = history.value(ends[HEAL], _Heal).evidence.logs if HEAL in ends else {}
            if before.get(log, 0) <= line.at < after.get(log, line.at + 1):
                return f"after the {_CAUSES[effect]} of fault {fault.fault}"
    return "after an error of its machine" if line.shortage else ""


def _never_held(messages: list[str]) -> list[str]:
    listed = ", ".join(f'"{message}"' for message in messages[:UNMET_MAX])
    more = f", and {len(messages) - UNMET_MAX} more in the history" if messages[UNMET_MAX:] else ""
    return [f"these assertions of the servers never held, or were never reached: {listed}{more}"] if messages else []


def _found(node: str, pattern: str, place: str, found: list[Op]) -> Finding:
    first = found[0].value
    often = f" ({len(found)} such lines)" if len(found) > 1 else ""
    summary = f"{first['log']} of {node} says{often}: {first['line']}" + (f" (in {place})" if place else "")
    return Finding(pattern, summary, found[:1], logged=first["line"], place=place)
