"""Adds to the anomalies of a stored verdict what its release left to the history."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.checkers.circumstances import CircumstanceReader
from kingslayer.harness.subjects.criteria import criteria_of
from kingslayer.history.history import History
from kingslayer.history.op import LOG
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.config import RunRecord


def upgraded_anomalies(summary: Summary, record: RunRecord | None, history: History) -> Sequence[Anomaly]:
    """Return the anomalies of a run. Before 0.6.0 they had no circumstances, which then come from the history."""
    if all(anomaly.circumstances for anomaly in summary.anomalies):
        return summary.anomalies
    reader = CircumstanceReader(history, ())
    if record:
        with suppress(HarnessError):  # the workload may be a user's class that is not here
            reader = CircumstanceReader(history, criteria_of(record).checkers())
    return [_with_logged_line(reader.described(anomaly), history) for anomaly in summary.anomalies]


def _with_logged_line(anomaly: Anomaly, history: History) -> Anomaly:
    """Return an alarm with its line of the log. Before 0.3.0, only its witness had that."""
    events = (history.events[index] for index in anomaly.witness if 0 <= index < len(history.events))
    line = next((str(op.value.get("line", "")) for op in events if op.f == LOG and isinstance(op.value, dict)), "")
    return replace(anomaly, logged=line) if line and not anomaly.logged else anomaly
