"""A plugin that prints the files whose tests took the most CPU time, with that of their child processes."""

import os
from collections import Counter

import pytest

SPENT = Counter()
_last_s = 0.0


def _lap_s():
    global _last_s
    before_s, _last_s = _last_s, sum(os.times()[:4])
    return _last_s - before_s


def pytest_collection_finish():
    """Charge no test for the collection."""
    _lap_s()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Attach the time to the report, which xdist sends to the controller."""
    report = yield
    report.cpu_s = _lap_s()
    return report


def pytest_runtest_logreport(report):
    """Add the time to that of the file."""
    SPENT[report.fspath] += getattr(report, "cpu_s", 0.0)


def pytest_terminal_summary(terminalreporter, config):
    """Print as many files as --costs asks for."""
    if count := config.getoption("costs"):
        terminalreporter.section(f"{SPENT.total():.0f} CPU seconds in tests; the most expensive files")
        for name, seconds in SPENT.most_common(count):
            terminalreporter.line(f"{seconds:6.1f}  {name}")
