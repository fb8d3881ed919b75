"""The report as one HTML file that needs no network. `kingslayer serve` shows the same file."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kingslayer.history.history import History
from kingslayer.history.tickets import Ticket
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunRecord
from kingslayer.reports import excerpt
from kingslayer.reports.anomalies import AnomalyView, groups
from kingslayer.reports.data import build
from kingslayer.reports.foreign_faults import faults_of
from kingslayer.reports.logs import Logs
from kingslayer.reports.pages import page
from kingslayer.reports.plots import band, figures
from kingslayer.reports.steps import ROWS_MAX
from kingslayer.units import SECOND_NS


def render(
    record: RunRecord | None,
    history: History,
    summary: Summary,
    logs: Logs,
    command: str = "",
    *,
    tickets: Sequence[Ticket] = (),
) -> str:
    """Return the text of the HTML file.

    Args:
        record: the record of the run; None for a history file.
        summary: the verdict.
        logs: the nodes' logs, by node and name of the log.
        command: the command that checks a history file again. The record of a run tells its own.
        tickets: the anomalies that are known bugs.

    Raises:
        HistoryError: an invocation or a completion in the history has no partner.
    """
    data = build(record, history, summary, logs, command, tickets=tickets)
    duration_s = data.series.duration_s
    tints = {fault.kind: fault.tint for fault in data.faults}
    scene = {
        "duration_s": duration_s,
        "unit": data.clock.unit,
        "of_workers": data.nouns.of_workers,
        "unit_s": data.clock.unit_ns / SECOND_NS,
        "figures": figures(data),
        "bands": [band(fault, tints[fault.kind], duration_s) for fault in faults_of(data.plotted)],
        "anomalies": [_place(anomaly, data.origin_ns) for anomaly in data.anomalies if anomaly.steps],
    }
    return page(
        "report.html",
        data=data,
        groups=groups(data.anomalies, data.nouns.of_workers),
        scene=scene,
        steps=data.steps[-ROWS_MAX:],
        operations=excerpt.of_operations(data.plotted, summary.anomalies),
        logs=excerpt.of_logs(data.logs, data.anomalies),
    )


def _place(anomaly: AnomalyView, origin_ns: int) -> dict[str, Any]:
    """Return where an anomaly is in the plots, and which operations prove it."""

    def seconds(time_ns: int) -> float:
        return max(0, time_ns - origin_ns) / SECOND_NS

    wrong = next(step for step in anomaly.steps if step.objection)
    return {
        "number": anomaly.number,
        "name": anomaly.kind if anomaly.key is None else f"{anomaly.kind} on key {anomaly.key}",
        "key": anomaly.key if all(span.key == anomaly.key for span in anomaly.spans) else "",
        "from_s": seconds(min(span.start_ns for span in anomaly.spans)),
        "to_s": seconds(anomaly.steps[-1].time_ns),
        "at_s": seconds(wrong.time_ns),
        "guilty": wrong.event,
        "steps": [(step.event, seconds(step.time_ns)) for step in anomaly.steps],
    }
