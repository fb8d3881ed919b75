"""The story of a lock, an election or a task: its earlier holders, their late calls, and log lines that name it.

A proof shows only the holds that contradict each other. The cause is often what a former holder did before.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from kingslayer.history.history import History, Operation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Anomaly
from kingslayer.reports import words
from kingslayer.reports.logs import Line
from kingslayer.reports.witness import Events, Span
from kingslayer.units import SECOND_NS

GRANTS: Final = ("acquire", "try_acquire", "campaign", "claim")
_OF_HOLDERS: Final = ("extend", "release", "renew", "resign", "complete", "fail", "heartbeat", "offer", "steal")
_CALLS_MAX: Final = 6
_LINES_MAX: Final = 5


def earlier_calls(anomaly: Anomaly, spans: Sequence[Span], history: History, events: Events) -> list[str]:
    """Return a title and the last calls of the key's other holders, up to the end of the proof. Empty if none."""
    if not (_is_about_a_hold(anomaly, history) and history.clock.unit):
        return []
    end_ns = max(span.end_ns or span.start_ns for span in spans)
    proved = set(anomaly.witness)
    calls = [op for op in history.operations((*GRANTS, *_OF_HOLDERS)) if _is_on(op, anomaly, end_ns)]
    grants = {call.who: call for call in calls if call.invocation.f in GRANTS and call.invocation.index in proved}
    others = [
        call.invocation.index
        for call in calls
        if call.invocation.index not in proved
        and (call.who not in grants or call.row < grants[call.who].row or _is_about_former(call))
    ]
    told = [
        f"- {words.moment(span.start_ns, history.clock)}: {span.did}" for span in events.spans(others[-_CALLS_MAX:])
    ]
    return ["Other holders of this key, until then:", *told] if told else []


def naming_lines(anomaly: Anomaly, spans: Sequence[Span], history: History, lines: Sequence[Line]) -> list[str]:
    """Return a title and the servers' last log lines that name the key, also in hex, up to the end of the proof."""
    if not (_is_about_a_hold(anomaly, history) and isinstance(anomaly.key, str)):
        return []
    names = "|".join(map(re.escape, (anomaly.key, anomaly.key.encode(errors="replace").hex())))
    name = re.compile(rf"(?<![^\W_])({names})(?![^\W_])")
    end_s = max(span.end_ns or 0 for span in spans) / SECOND_NS + 1
    found = [line for line in lines if line.time_s <= end_s and name.search(f"{line.text} {line.fields}")]
    told = [f"- {line.node}: {words.cut(f'{line.text} {line.fields}'.strip(), 300)}" for line in found[-_LINES_MAX:]]
    return ["The servers' logs name this key:", *told] if told else []


def _is_about_a_hold(anomaly: Anomaly, history: History) -> bool:
    events = (history.events[index] for index in anomaly.witness if 0 <= index < len(history.events))
    return anomaly.key is not None and any(op.f in GRANTS and op.type == "ok" for op in events)


def _is_on(call: Operation, anomaly: Anomaly, end_ns: int) -> bool:
    """Return whether a call is a grant of the anomaly's key, or a holder's call on it, that began in time."""
    key = call.invocation.key
    answer = call.answer
    if call.begin_ns > end_ns or (call.invocation.f in GRANTS and not answer):
        return False
    if answer and key is None and isinstance(answer.value, dict):
        key = answer.value.get("task")
    return bool(freeze(key) == freeze(anomaly.key))


def _is_about_former(call: Operation) -> bool:
    return isinstance(call.invocation.value, dict) and bool(call.invocation.value.get("former"))
