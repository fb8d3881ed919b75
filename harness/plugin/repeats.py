"""Keeps pytest from printing the suite's own code, and the proof of one bug for each test that has found it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

import pytest

from kingslayer.harness.plugin import handed_in
from kingslayer.harness.run.store import REPORT
from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.views.messages import near
from kingslayer.text.printable import one_line
from kingslayer.workloads import suite


def shorten_repeats(failures: Iterable[pytest.TestReport], bugs: Sequence[FoundBug]) -> None:
    """Cut the failure of a suite's test to one line if earlier failures have shown its bugs, else to its message.

    A message proves only one anomaly, so it also gets the names of its run's other bugs, unless they were named before.
    JUnit's file and the page are written by now, and keep the whole message.
    """
    shown: list[FoundBug] = []
    named: list[FoundBug] = []
    for report in failures:
        if not report.nodeid.startswith(f"{suite.__name__}::"):
            continue
        runs = handed_in.of_report(report).runs
        stores = {run.outcome.summary.store or "" for run in runs if run.verdict == "invalid"}
        of_run = [bug for bug in bugs if not stores.isdisjoint(bug.stores)]
        proved = [bug for bug in of_run if _is_proved_by(report, bug)]
        unnamed = [bug for bug in of_run if bug not in named]
        is_repeat = proved and not unnamed and all(bug in shown for bug in proved)
        if is_repeat:
            report.longrepr = one_line(f"the same bug as above; report: {near(Path(min(stores)) / REPORT)}")
            report.sections.clear()
        elif proved:
            _hide_code(report)
            if len(of_run) > 1:
                _name_bugs(report, unnamed)
        shown += proved
        named += of_run if proved else []


def _name_bugs(report: pytest.TestReport, bugs: Sequence[FoundBug]) -> None:
    """Add a line for each of these bugs below a failure's message."""
    add_section = getattr(report.longrepr, "addsection", None)
    if add_section and bugs:
        add_section("new in this test", "\n".join(one_line(str(found.bug)) for found in bugs))


def _hide_code(report: pytest.TestReport) -> None:
    """Remove the source and the arguments of a test from its failure. pytest begins each line of the message with E."""
    traceback = getattr(report.longrepr, "reprtraceback", None)
    for entry in traceback.reprentries if traceback else ():
        if entry.style == "long":
            entry.lines = [line for line in entry.lines if line.startswith("E ")]
            entry.reprfuncargs = None
            entry.reprfileloc = None


def _is_proved_by(report: pytest.TestReport, found: FoundBug) -> bool:
    """Return whether a failure's message is about a bug. It proves only one anomaly, which its first line names."""
    crash = getattr(report.longrepr, "reprcrash", None)
    first_line = crash.message.partition("\n")[0] if crash else ""
    return found.bug is not None and any(kind in first_line for kind in found.bug.kinds)
