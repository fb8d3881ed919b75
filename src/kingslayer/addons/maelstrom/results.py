"""What scripts that were written for Maelstrom look for: results.edn, store/WORKLOAD/latest, and the last line."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final

from kingslayer.checkers.every_run.stats import op_table
from kingslayer.formats import edn_writer
from kingslayer.formats.edn_atoms import Keyword
from kingslayer.harness.run.observer import Result
from kingslayer.history.traffic import Statistics
from kingslayer.history.verdict import OpCounts, Summary
from kingslayer.platforms.files import point_link

RESULTS: Final = "results.edn"
_VALID: Final = {"valid": True, "invalid": False}
_LAST_LINES: Final = {
    "valid": "Everything looks good! ヽ(\u2018ー`)\u30ce",
    "invalid": "Analysis invalid! (ﾉಥ益ಥ\uff09ﾉ ┻━┻",
}


def last_line(summary: Summary) -> str:
    """Return the line with which Maelstrom ends a test that has this verdict."""
    return _LAST_LINES.get(summary.verdict, "Errors occurred during analysis, but no anomalies found. ಠ~ಠ")


def store_results(result: Result, figures: Statistics, store: Path) -> None:
    """Write results.edn into the folder of a run, and let store/WORKLOAD/latest link to that folder.

    Raises:
        ClusterError, OSError: the store cannot be written.
    """
    fields = _members(result, figures)
    lines = (f"{edn_writer.write(Keyword(name))} {edn_writer.write(_keyed(value))}" for name, value in fields.items())
    result.folder.write(RESULTS, "{" + ",\n ".join(lines) + "}\n")

    (workload_folder := store / result.record.config.workload).mkdir(exist_ok=True)
    target = Path(os.path.relpath(result.folder.path, workload_folder))
    point_link(workload_folder / "latest", target, spare=workload_folder / f".latest-{target.name}")


def _members(result: Result, figures: Statistics) -> dict[str, Any]:
    """Return the fields of results.edn that Maelstrom documents. As in Maelstrom, the verdict comes last."""
    summary = result.summary
    valid = _VALID.get(summary.verdict, Keyword("unknown"))
    workload: dict[str, Any] = {
        "valid?": valid,
        "anomaly-types": sorted({anomaly.kind for anomaly in summary.anomalies}),
    }
    if stable := figures.stable_latencies_ms:
        workload["stable-latencies"] = {0.5: stable.median, 0.95: stable.p95, 0.99: stable.p99, 1: stable.max}
    return {
        "stats": _counts(summary.ops) | {"by-f": {f: _counts(row) for f, row in op_table(result.history).items()}},
        "availability": {"ok-fraction": figures.ok_fraction},
        "net": {
            "all": {"msg-count": figures.messages, "msgs-per-op": figures.msgs_per_op},
            "clients": {"msg-count": figures.messages - figures.server_messages},
            "servers": {"msg-count": figures.server_messages, "msgs-per-op": figures.server_msgs_per_op},
        },
        "workload": workload,
        "valid?": valid,
    }


def _counts(ops: OpCounts) -> dict[str, Any]:
    return {"count": ops.invoke, "ok-count": ops.ok, "fail-count": ops.fail, "info-count": ops.info}


def _keyed(value: Any) -> Any:
    """Return a value whose maps have keywords in place of strings as keys."""
    if not isinstance(value, dict):
        return value
    return {Keyword(name) if isinstance(name, str) else name: _keyed(item) for name, item in value.items()}
