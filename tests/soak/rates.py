"""The plugin of `pytest --soak`: bad luck counts in a rate, and every other failure fails the session."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.chance import PROPERTY

NOTE = "note"
"""The property of a test that is printed below the rates. Output would be lost in pytest's other processes."""
ROUND = re.compile(r"\[round\d+\]$|-round\d+(?=\]$)")


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test once in each round. Every round counts, whatever the others showed."""
    test = metafunc.definition  # a test of this folder gets its mark only later
    is_soak = test.get_closest_marker("soak") or test.path.is_relative_to(Path(__file__).parent)
    if (rounds := metafunc.config.getoption("rounds")) > 1 and is_soak:
        metafunc.fixturenames.append("soak_round")
        metafunc.parametrize("soak_round", [f"round{number + 1}" for number in range(rounds)])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Report bad luck as an expected failure."""
    report = yield
    why = dict(report.user_properties).get(PROPERTY)
    if why and report.failed and report.when != "teardown" and item.get_closest_marker("soak"):
        report.outcome, report.wasxfail = "skipped", why
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how often each test passed, and why it did not."""
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for outcome in ("passed", "xfailed", "failed", "error"):
        for report in terminalreporter.stats.get(outcome, ()):
            if "soak" in getattr(report, "keywords", ()):
                outcomes[ROUND.sub("", report.nodeid)][getattr(report, "wasxfail", outcome)] += 1
    if outcomes:
        terminalreporter.section("rates")
        for test, counts in [*sorted(outcomes.items()), ("all", sum(outcomes.values(), Counter()))]:
            terminalreporter.line(rate(test, counts))
    for outcome in ("passed", "failed", "skipped"):
        for report in terminalreporter.stats.get(outcome, ()):
            if note := dict(getattr(report, "user_properties", ())).get(NOTE):
                terminalreporter.line(f"{report.nodeid}: {outcome} {note}")


def rate(test: str, counts: Counter[str]) -> str:
    """Return a line such as "  3 of 5    60 %  test_it  (2 race-missed)"."""
    others = ", ".join(f"{count} {outcome}" for outcome, count in counts.most_common() if outcome != "passed")
    line = f"{counts['passed']:3} of {counts.total():<3} {100 * counts['passed'] // counts.total():3} %  {test}"
    return f"{line}  ({others})" if others else line
