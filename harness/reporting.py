"""Writes the HTML report into the folder of a run."""

from __future__ import annotations

from pathlib import Path

from kingslayer.harness.run.store import REPORT, RunFolder
from kingslayer.history.history import History
from kingslayer.history.verdict import Summary


def write_report(folder: RunFolder, history: History, summary: Summary) -> Path:
    """Write the HTML report of a run, and return its path."""
    from kingslayer.reports.html import render  # jinja2 is heavy

    return folder.write(REPORT, render(folder.record(), history, summary, folder.logs(), tickets=folder.tickets()))
