"""Tells the status line which tests there are, and when each begins and ends."""

from __future__ import annotations

import pytest

from kingslayer.harness.plugin import handed_in
from kingslayer.harness.plugin.items import entry_of, is_case, is_shipped
from kingslayer.harness.session.suite.takeovers import planned_lengths_s
from kingslayer.harness.session.suite.under_test import UnderTest
from kingslayer.harness.session.views.status import StatusLine
from kingslayer.workloads import suite


class LiveProgress:
    """The pytest plugin."""

    def __init__(self, status: StatusLine, under_test: UnderTest) -> None:
        self.status = status
        self._under_test = under_test

    @pytest.hookimpl(trylast=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Note the tests that have runs."""
        for item in session.items:
            has_fixture = not {"run_workload", "experiment"}.isdisjoint(getattr(item, "fixturenames", ()))
            if (is_shipped(item) or has_fixture) and not item.get_closest_marker("skip"):
                self.status.unfinished_tests.add(item.nodeid)
        if tests := [entry_of(item) for item in session.items if is_case(item)]:
            self.status.lengths_s = planned_lengths_s(self._under_test.plan, tests)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        """Note the tests of the suite. The controller of pytest-xdist collects none itself."""
        self.status.unfinished_tests.update(test for test in ids if test.startswith(suite.__name__))

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logstart(self, nodeid: str) -> None:
        """Note that a test runs."""
        self.status.begin_test(nodeid)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Make room for pytest's own output, and tell what the test's runs have found."""
        self.status.erase()
        # Only the controller of pytest-xdist gets reports with `node`. It waits for no run that would show its status.
        if report.when == "setup" and hasattr(report, "node"):
            self.status.show()
        if report.when == "teardown":
            self.status.end_test(report.nodeid, handed_in.of_report(report).runs)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self) -> None:
        """Remove the status line."""
        self.status.erase()
