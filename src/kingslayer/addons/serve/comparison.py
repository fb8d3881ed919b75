"""The facts of two runs, side by side."""

from __future__ import annotations

from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunRecord
from kingslayer.reports import text
from kingslayer.reports.data import settings

Run = tuple[RunRecord | None, Summary | None]


def compare(one: Run, other: Run) -> list[tuple[str, str, str]]:
    """Return the name of each fact with its value in both runs. A dash stands for a fact that a run lacks."""
    left = _facts(*one)
    right = _facts(*other)
    return [(name, left.get(name, "—"), right.get(name, "—")) for name in left | right]


def _facts(record: RunRecord | None, summary: Summary | None) -> dict[str, str]:
    facts = {}
    if summary:
        facts["verdict"] = f"{summary.verdict.upper()}: {text.headline(summary)}"
        facts["first anomaly or error"] = summary.anomalies[0].summary if summary.anomalies else summary.error or "—"
        facts |= {f"{name} operations": f"{getattr(summary.ops, name):,}" for name in ("ok", "fail", "info")}
        facts["faults verified"] = f"{sum(fault.verified for fault in summary.faults)} of {len(summary.faults)}"
    if record:
        facts |= {**dict(settings(record.config)), "nodes": str(record.config.nodes)}
        facts["planned faults"] = ", ".join(f"{step.kind} at {step.start_s:.1f} s" for step in record.schedule.steps)
        facts |= {f"version of {name}": version for name, version in record.versions.items()}
    return facts
