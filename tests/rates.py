"""The plugin of `pytest --soak`: bad luck counts in a rate, and every other failure fails the session.

Each test has a lowest rate: RATE, or that of its mark `soak(rate=0.4)`. The session fails if a test passed so rarely
that luck does not explain it. One miss decides nothing, so a test that misses gets more runs, and all of them count.
A false accusation or an error of the harness is never bad luck. A run that misses a planted race or a fault's moment
is, and so is one with too few operations.

One round can take several hours on two cores. More processes than cores make the tests miss their races.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Generator

import pytest
from _pytest.runner import runtestprotocol

from tests.chance import PROPERTY

NOTE = "note"
"""The property of a test that is printed below the rates. Output would be lost in pytest's other processes."""
RATE = 0.8
LUCK = 0.001
"""A result that is less likely than this is not bad luck. At the usual RATE, 0 of 5 is such a result."""
LOWEST = "lowest rate"
ROUND = re.compile(r"\[round\d+\]$|-round\d+(?=\]$)")


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test once in each round. Every round counts, whatever the others showed."""
    is_soak = metafunc.definition.get_closest_marker("soak")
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


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Run a test until it has had no bad luck, or has had too much of it."""
    if not (marks := list(item.iter_markers("soak"))):
        return None
    lowest = next((mark.kwargs["rate"] for mark in marks if "rate" in mark.kwargs), RATE)
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    rounds = item.config.getoption("rounds") if ROUND.search(item.nodeid) else 1  # further seeds have no rounds
    for _ in range(math.ceil(math.log(LUCK, 1 - lowest) / rounds)):
        item.user_properties = [(LOWEST, lowest)]
        runtestprotocol(item, nextitem=nextitem)
        if PROPERTY not in dict(item.user_properties):
            break
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def chance(passes: int, runs: int, lowest: float) -> float:
    """Return the probability that a test with the rate `lowest` passes at most this often."""
    return sum(math.comb(runs, k) * lowest**k * (1 - lowest) ** (runs - k) for k in range(passes + 1))


def tally(terminal: pytest.TerminalReporter) -> tuple[dict[str, Counter[str]], dict[str, float]]:
    """Return how the runs of each test ended, and the lowest rate of each test that has clearly missed it."""
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    lowest, misses = {}, Counter()
    for outcome in ("passed", "xfailed", "failed", "error"):
        for report in terminal.stats.get(outcome, ()):
            if LOWEST in (properties := dict(getattr(report, "user_properties", ()))):
                test = ROUND.sub("", report.nodeid)
                outcomes[test][getattr(report, "wasxfail", outcome)] += 1
                lowest[test] = properties[LOWEST]
                misses[test] += PROPERTY in properties
    runs = {test: counts.total() for test, counts in outcomes.items()}
    too_rare = [test for test in runs if chance(runs[test] - misses[test], runs[test], lowest[test]) <= LUCK]
    return outcomes, {test: lowest[test] for test in too_rare}


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Fail the session if a test passed too rarely."""
    terminal = session.config.pluginmanager.get_plugin("terminalreporter")
    if terminal and not hasattr(session.config, "workerinput") and tally(terminal)[1]:
        session.exitstatus = session.exitstatus or pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how often each test passed, and why it did not."""
    outcomes, too_rare = tally(terminalreporter)
    if outcomes:
        terminalreporter.section("rates")
        for test, counts in [*sorted(outcomes.items()), ("all", sum(outcomes.values(), Counter()))]:
            terminalreporter.line(rate(test, counts))
    for test, lowest in too_rare.items():
        terminalreporter.line(f"FAILED {test}: luck does not explain a rate this far below {lowest:.0%}", red=True)
    for outcome in ("passed", "failed", "skipped"):
        for report in terminalreporter.stats.get(outcome, ()):
            if note := dict(getattr(report, "user_properties", ())).get(NOTE):
                terminalreporter.line(f"{report.nodeid}: {outcome} {note}")


def rate(test: str, counts: Counter[str]) -> str:
    """Return a line such as "  3 of 5    60 %  test_it  (2 race-missed)"."""
    others = ", ".join(f"{count} {outcome}" for outcome, count in counts.most_common() if outcome != "passed")
    line = f"{counts['passed']:3} of {counts.total():<3} {100 * counts['passed'] // counts.total():3} %  {test}"
    return f"{line}  ({others})" if others else line
