"""Tells the recorder how each test has ended. With pytest-xdist, the controller has the whole record."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer.harness.plugin import handed_in, options
from kingslayer.harness.plugin.collection import needs_cluster, uses_fixture
from kingslayer.harness.plugin.items import IS_EXTRA, WHY
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.session.record import DESELECTED, UNREACHED
from kingslayer.harness.session.views import github
from kingslayer.workloads import suite

_UNRUN: Final = "kingslayer_unrun"
"""The key under which a worker of pytest-xdist tells its controller why tests may not have run."""


class Tally:
    """The pytest plugin that records each cluster test, and any other test that fails.

    Attributes:
        places: the file and line of each user-written test that failed.
    """

    def __init__(self, cluster: ClusterSession, config: pytest.Config) -> None:
        self.places: dict[str, tuple[Path, int]] = {}
        self._cluster = cluster
        self._config = config
        self._unrun: dict[str, str] = getattr(config, "workeroutput", {}).setdefault(_UNRUN, {})
        self._was_up = False

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self) -> None:
        """Write the first page. If `--cluster` comes from the ini file, that waits for the first cluster test."""
        if options.is_typed(self._config) and options.reports_results(self._config):
            self._cluster.recorder.begin()

    def pytest_deselected(self, items: Sequence[pytest.Item]) -> None:
        """Record deselected cluster tests, so that the results list them as not run."""
        for item in filter(needs_cluster, items):
            # kingslayer notes under WHY why it leaves a test out. An empty reason marks a mere placeholder.
            if why := item.stash.get(WHY, DESELECTED):
                self._expect([item.nodeid], why)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Record the selected cluster tests as not run, until each one reports its outcome."""
        self._expect((item.nodeid for item in session.items if needs_cluster(item)), UNREACHED)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        """Register the suite's tests when an xdist worker collects them, in case the worker dies before reporting."""
        self._expect((test for test in ids if test.startswith(f"{suite.__name__}::")), UNREACHED)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Add the tests that an xdist worker has deselected or not reached."""
        for test, why in getattr(node, "workeroutput", {}).get(_UNRUN, {}).items():
            self._expect([test], why)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Note a file that could not be collected."""
        if report.failed:
            why = f"the tests could not be collected\n{report.longreprtext}"
            self._cluster.recorder.set_state(report.nodeid, "failed", why)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        """Note whether the cluster is up, to detect a test that starts it through `getfixturevalue`."""
        self._was_up = self._cluster.is_up

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add to a report what only the item knows, and escape GitHub's commands in the reason for a skip."""
        report = yield
        has_started_cluster = self._cluster.is_up and not self._was_up and not needs_cluster(item)
        vars(report)["has_used_cluster"] = has_started_cluster or uses_fixture(item, "cluster")
        vars(report)["needs_cluster"] = needs_cluster(item)
        vars(report)["is_extra"] = item.stash.get(IS_EXTRA, False)
        if needs_cluster(item) and isinstance(report.longrepr, tuple):  # a skip: (file, line, reason)
            report.longrepr = (*report.longrepr[:2], github.inert(report.longrepr[2]))
        return report

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Record a test's runs and its ending. An anomaly stays a failure even if a rerun plugin retries the test."""
        recorder = self._cluster.recorder
        test = report.nodeid
        so_far = handed_in.of_report(report)
        if so_far.runs or so_far.replayed:
            recorder.hand_in(test, so_far)
        if getattr(report, "is_extra", False):
            recorder.extra_tests.add(test)
        if getattr(report, "has_used_cluster", False) and report.when == "call":
            recorder.tests[test] = replace(recorder.expect(test), is_idle=False)

        is_cluster_test = getattr(report, "needs_cluster", False) or bool(so_far.runs)
        is_rerun = not (report.passed or report.skipped or report.failed)
        if report.failed or (is_rerun and any(run.verdict == "invalid" for run in so_far.runs)):
            self._record_failure(report)
        elif is_cluster_test or test in recorder.tests:
            self._record_pass_or_skip(report)

        if is_cluster_test and options.reports_results(self._config):
            recorder.begin()
            if report.when == "teardown":
                recorder.end_test(test)
            recorder.save(is_urgent=report.failed)
            recorder.show_bugs(run.outcome for run in so_far.runs if report.failed)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Add the runs of a test that was interrupted before its report."""
        for item in session.items:
            if handed_in.of_item(item).runs:
                self._cluster.recorder.hand_in(item.nodeid, handed_in.of_item(item))

    def _record_failure(self, report: pytest.TestReport) -> None:
        """Record a test's failure. For a user's test, also keep the line at which GitHub shows the annotation."""
        crash = getattr(report.longrepr, "reprcrash", None)
        self._cluster.recorder.set_state(report.nodeid, "failed", crash.message if crash else report.longreprtext)

        file, line_index, _ = report.location
        if line_index is not None and not report.nodeid.startswith(f"{suite.__name__}::"):
            self.places[report.nodeid] = (self._config.rootpath / file).resolve(), line_index + 1

    def _record_pass_or_skip(self, report: pytest.TestReport) -> None:
        # pytest reports an xfail as skipped, too. Only a real skip has the tuple (file, line, reason).
        if report.skipped and isinstance(report.longrepr, tuple):
            self._cluster.recorder.set_state(report.nodeid, "skipped", report.longrepr[2])
        elif report.skipped:
            self._cluster.recorder.set_state(report.nodeid, "xfailed", getattr(report, "wasxfail", ""))
        elif report.when == "call":
            self._cluster.recorder.set_state(report.nodeid, "passed")

    def _expect(self, tests: Iterable[str], why: str) -> None:
        """List these tests as not run for this reason, until a report says otherwise."""
        for test in tests:
            self._unrun[test] = why
            self._cluster.recorder.expect(test, why)
