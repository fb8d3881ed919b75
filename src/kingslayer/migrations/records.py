"""Brings run.json into today's form, and adds to a history what only the run's other files tell."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from kingslayer.history.op import END, Op

if TYPE_CHECKING:
    from kingslayer.options.config import RunConfig, RunRecord


def upgraded_backend(name: str) -> str:
    """Return today's name of a backend. Up to 0.10.0, the simulated one was also stored as "memory"."""
    return "simulated" if name == "memory" else name


def upgraded_config(config: RunConfig) -> RunConfig:
    """Return the stored settings of a run with today's name of its backend."""
    return replace(config, backend=upgraded_backend(config.backend))


def upgraded_record(record: RunRecord) -> RunRecord:
    """Return a record whose configuration names its subject. Before 0.3.0 it did not, and in 0.1.0 nothing did."""
    config = upgraded_config(record.config)
    subject = record.subject or ("maelstrom" if config.replay else "cluster")
    if subject != config.subject:
        config = replace(config, subject=subject, subject_options=record.settings)
    return replace(record, config=config)


def with_workloads_beside(record: RunRecord) -> RunRecord:
    """Return a record whose configuration names the other workloads of its cluster. In 0.8.0, only the record did."""
    return replace(record, config=replace(record.config, beside=record.shared_with))


def missing_end(history: bytes, record: dict[str, Any], *, has_verdict: bool) -> bytes:
    """Return the line of an event `end` for a finished run of an early build of 0.1.0, which recorded none.

    Args:
        record: run.json as plain JSON.
    """
    # Every build that records an end also writes `format` or the option `replay` into run.json.
    config = record.get("config")
    is_early_build = "format" not in record and isinstance(config, dict) and "replay" not in config
    has_finished = has_verdict and history.endswith(b"}\n")
    if not (is_early_build and has_finished):
        return b""

    last_line = history[history.rfind(b"\n", 0, -1) + 1 :]
    try:
        last = msgspec.json.decode(last_line, type=Op)
    except (ValueError, RecursionError):
        return b""  # History.decode names the line
    # A run that has done its final reads has completed (ok). Any other was stopped early (info).
    has_final_reads = b'"process":"run","type":"ok","f":"final"' in history
    end = Op(last.index + 1, last.time, "run", "ok" if has_final_reads else "info", END)
    return b"" if last.f == END else msgspec.json.encode(end) + b"\n"
