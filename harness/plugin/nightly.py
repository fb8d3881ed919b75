"""Lets a session with `--cluster-budget` resume after an interruption, and shrink its new bugs."""

from __future__ import annotations

import shutil
from collections.abc import Generator

import pytest

from kingslayer.api.errors import HarnessError
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.harness.plugin import handed_in, scheduler
from kingslayer.harness.plugin.collection import needs_cluster
from kingslayer.harness.plugin.items import is_shipped
from kingslayer.harness.plugin.regressions import CaseTest
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.session.own_failures import OwnFailures
from kingslayer.harness.session.pool.headroom import cpus
from kingslayer.harness.session.record import RECORD
from kingslayer.text.printable import visible


class Nightly:
    """The pytest plugin for a session whose journal can resume."""

    def __init__(self, cluster: ClusterSession, config: pytest.Config) -> None:
        self._cluster = cluster
        self._config = config
        self._is_interrupted = False
        self._failures: OwnFailures | None = None

    def pytest_sessionstart(self) -> None:
        """Read the failures from before the interruption."""
        try:
            self._failures = OwnFailures(self._cluster.session)
        except HarnessError as error:
            raise pytest.UsageError(str(error)) from None

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Keep the user's own tests failed when the session resumes."""
        report = yield
        is_users_test = needs_cluster(item) and not (is_shipped(item) or isinstance(item, CaseTest))
        if not (is_users_test and self._failures) or report.when == "setup":
            return report

        # The key has the file's hash, so an edited test does not inherit an earlier failure.
        key = f"{item.nodeid} {sha256(item.path)} {report.when}"
        runs = handed_in.of_item(item).runs
        if report.failed:
            self._failures.add(key, visible(report.longreprtext), runs if report.when == "call" else ())
        elif message := self._failures.earlier(key):
            report.outcome = "failed"
            report.longrepr = f"This test failed before the session was interrupted.\n{message}"
            vars(report).pop("wasxfail", None)
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, object, object]:
        """Shrink the new bugs after the last test, unless the session ends early."""
        result = yield
        jobs = scheduler.jobs_of(self._config) or min(cpus(), scheduler.JOBS_MAX)
        try:
            if session.testsfailed and not self._cluster.session.shrink(scheduler.executor_of(self._config, jobs)):
                raise session.Interrupted("stopped by a signal")
        except HarnessError as error:  # the failures stand
            self._cluster.status.print_line(f"the bugs were not shrunk: {error.message}")
        return result

    def pytest_keyboard_interrupt(self) -> None:
        """Leave the journal open, so that the same command resumes the session.

        `--stepwise` also interrupts pytest, but must run its failed test again, so its journal is closed.
        """
        self._is_interrupted = not getattr(self._config.option, "stepwise", False)

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        """Give the cases their final rates. Leave the journal open if pytest could not run the tests.

        Their earlier failures would otherwise stay unreported.
        """
        if bugs := self._cluster.session.bugs:
            bugs.write_cases()
        if exitstatus in (pytest.ExitCode.INTERNAL_ERROR, pytest.ExitCode.USAGE_ERROR):
            self._is_interrupted = True

    def pytest_unconfigure(self) -> None:
        """Close the journal after the results are written, unless the session can resume. Delete an unused journal."""
        if self._failures is None:
            return
        journal = self._cluster.session.journal
        has_used_cluster = journal.elapsed_s or (journal.folder / RECORD).exists()
        if not (has_used_cluster and self._is_interrupted):
            journal.finish()  # its lock is still held, so no other session resumes this one in between
        if not has_used_cluster:
            shutil.rmtree(journal.folder, ignore_errors=True)
