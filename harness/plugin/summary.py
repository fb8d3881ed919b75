"""What a session says at its end."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import pytest

from kingslayer.harness.plugin.text import RunProperties, runs_of
from kingslayer.reports.words import amount
from kingslayer.text.printable import visible
from kingslayer.workloads import suite

_COLOURS: Final = {"valid": "green", "invalid": "red"}


class SessionSummary:
    """The plugin that reports the runs of a session."""

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Show one line for each run, and one for each reason for which scenarios were skipped."""
        runs, unplayed = list(_runs(terminalreporter)), _unplayed(terminalreporter)
        if not runs and any(report.when == "collect" for report in terminalreporter.stats.get("error", ())):
            hint = f"to run only kingslayer's suite, without the tests of this folder, add --pyargs {suite.__name__}"
            terminalreporter.write_line(f"hint: {hint}", yellow=True)
        if not (runs or unplayed):
            return
        terminalreporter.section("consistency")
        for run in runs:
            terminalreporter.write_line(run.line(), **{_COLOURS.get(run.verdict, "yellow"): True})
        for doubt, count in Counter(run.doubt for run in runs if run.doubt).items():
            terminalreporter.write_line(visible(f"NOTE     in {amount(count, 'run')}, {doubt}"), yellow=True)
        for why, names in unplayed.items():
            terminalreporter.write_line(visible(f"SKIPPED  {', '.join(names)}: {why}"), yellow=True)


def _unplayed(reporter: pytest.TerminalReporter) -> dict[str, list[str]]:
    """Return the scenarios that the suite has skipped, by reason."""
    found: dict[str, list[str]] = {}
    for report in reporter.stats.get("skipped", ()):
        case = report.nodeid.partition(f"::{suite.test_scenario.__name__}[")[2].partition("]")[0]
        if case and isinstance(report.longrepr, tuple):
            found.setdefault(report.longrepr[2].removeprefix("Skipped: "), []).append(case)
    return found


def _runs(reporter: pytest.TerminalReporter) -> Iterator[RunProperties]:
    """Yield each run of the session once. A test has up to three reports, and later ones repeat the runs."""
    latest: dict[str, Sequence[tuple[str, object]]] = {}
    for reports in reporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                known = latest.get(report.nodeid, ())
                latest[report.nodeid] = max(known, report.user_properties, key=len)
    for properties in latest.values():
        yield from runs_of(properties)
