"""Adds to the anomalies of a stored verdict what its release left to the history."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from kingslayer.history.history import History
from kingslayer.history.op import LOG
from kingslayer.history.verdict import Anomaly

Describe = Callable[[Anomaly], Anomaly]
"""Adds its circumstances to an anomaly."""


def upgraded_anomalies(
    anomalies: Sequence[Anomaly], history: History, make_describe: Callable[[], Describe]
) -> Sequence[Anomaly]:
    """Return the anomalies of a run. Before 0.6.0 they had no circumstances, which then come from the history."""
    if all(anomaly.circumstances for anomaly in anomalies):
        return anomalies
    describe = make_describe()
    return [_with_logged_line(describe(anomaly), history) for anomaly in anomalies]


def _with_logged_line(anomaly: Anomaly, history: History) -> Anomaly:
    """Return an alarm with its line of the log. Before 0.3.0, only its witness had that."""
    events = (history.events[index] for index in anomaly.witness if 0 <= index < len(history.events))
    line = next((str(op.value.get("line", "")) for op in events if op.f == LOG and isinstance(op.value, dict)), "")
    return replace(anomaly, logged=line) if line and not anomaly.logged else anomaly
