"""Makes a session with `--cluster-budget` a batch: it resumes after an interruption, and shrinks its new bugs."""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Generator
from contextlib import ExitStack, suppress
from copy import deepcopy
from pathlib import Path
from typing import Final

import msgspec
import pytest
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.harness.plugin import options, scheduler
from kingslayer.harness.plugin.collection import needs_cluster
from kingslayer.harness.plugin.items import is_shipped
from kingslayer.harness.plugin.regressions import CaseTest
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.side_by_side import JOBS_MAX
from kingslayer.harness.plugin.suite_journal import BATCH, key_of
from kingslayer.harness.plugin.tally import stored_outcome
from kingslayer.harness.plugin.text import runs_of
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.builds.fingerprints import of_kingslayer
from kingslayer.harness.session.builds.identity import fingerprint
from kingslayer.harness.session.journal import open_journal
from kingslayer.harness.session.pool.headroom import cpus
from kingslayer.harness.session.record import PREFIX, RECORD
from kingslayer.options.settings_files import read_json
from kingslayer.text.printable import visible

_FAILED: Final = "failed.json"
_OF_THE_PLACE: Final = (f"{scheduler.FLAG}=", "--cluster-jobs=")
"""These options change no run, so a session resumes with other values."""


class _Identity(msgspec.Struct):
    """A hash of all that chooses a session's runs. The command line itself may hold a project's secrets."""

    session: str


class _OwnFailures(msgspec.Struct):
    """The failures of the user's own tests. These tests run again on resuming, and may then pass by luck.

    Attributes:
        by_test: the message of each failed test.
        cut_short: the same for tests whose run was stopped with an anomaly. Such a test may have expected it.
    """

    by_test: dict[str, str] = {}
    cut_short: dict[str, str] = {}


class Nightly:
    """The pytest plugin that opens the batch of a session, and ends it."""

    def __init__(self, cluster: ClusterSession, config: pytest.Config, budget_s: float) -> None:
        self._cluster = cluster
        self._config = config
        self._budget_s = budget_s
        self._cleanup = ExitStack()
        config.add_cleanup(self._cleanup.close)
        self._is_interrupted = False
        self._failures = _OwnFailures()
        self._earlier = _OwnFailures()

    def pytest_sessionstart(self) -> None:
        """Open the journal of the same interrupted session and take its seed, or begin a new journal."""
        config = self._config
        run = self._cluster.config
        jobs = int(options.value(config, "--cluster-jobs") or min(cpus(), JOBS_MAX))
        executor = scheduler.executor_of(config, jobs)
        try:
            build = f"{fingerprint([run])} {of_kingslayer()}"
            journal = self._cleanup.enter_context(
                open_journal(options.store(config), self._identity(), run.seed, build, PREFIX)
            )
            config.stash[BATCH] = Batch(
                journal,
                self._budget_s,
                options.known(config),
                executor,
                self._cluster.live.print_line,
                knows_published=True,
                owes_case=True,
            )
            if (journal.folder / _FAILED).exists():
                self._failures = read_json(journal.folder / _FAILED, _OwnFailures)
                self._earlier = deepcopy(self._failures)
        except HarnessError as error:
            raise pytest.UsageError(str(error)) from None

        self._cluster.use_seed(journal.seed)
        if journal.elapsed_s:
            self._cluster.live.print_line(journal.greeting())

    def _identity(self) -> _Identity:
        """Return a hash of the arguments, settings and conftest files, by which a session finds its journal."""
        config = self._config
        words = [word for word in map(str, config.invocation_params.args) if not word.startswith(_OF_THE_PLACE)]
        modules = {str(getattr(plugin, "__file__", "")) for plugin in config.pluginmanager.get_plugins()}
        files = [config.inipath, *(Path(name) for name in sorted(modules) if name.endswith("conftest.py"))]
        settings = (
            words,
            config.args,
            os.environ.get("PYTEST_ADDOPTS"),
            [file.read_bytes() for file in files if file and file.is_file()],
            key_of(replace(self._cluster.config, seed=0)),
            self._cluster.last_failed.reruns,
        )
        return _Identity(hashlib.sha256(ascii(settings).encode()).hexdigest())

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add the bugs that the user's own tests find to the batch, and keep these tests failed when it resumes."""
        report = yield
        is_users_test = needs_cluster(item) and not (is_shipped(item) or isinstance(item, CaseTest))
        if not is_users_test or report.when == "setup":
            return report

        # The key has the file's hash, so an edited test does not inherit an earlier failure.
        test_key = f"{item.nodeid} {sha256(item.path)} {report.when}"
        if report.failed:
            self._keep_failure(test_key, report)
        elif message := self._earlier_failure(test_key, report):
            report.outcome = "failed"
            report.longrepr = f"This test failed before the session was interrupted.\n{message}"
            vars(report).pop("wasxfail", None)
        return report

    def _keep_failure(self, test: str, report: pytest.TestReport) -> None:
        """Store a test's failure for a resumed session, unless its interrupted runs showed only known bugs."""
        batch = self._config.stash[BATCH]
        runs = runs_of(report.user_properties) if report.when == "call" else ()
        outcomes = [*filter(None, map(stored_outcome, runs))]
        for outcome in outcomes:
            batch.notice(outcome)

        interrupted_sightings = [
            sighting for run in outcomes if run.summary.interrupted for sighting in run.sightings(batch.known)
        ]
        if not interrupted_sightings:
            self._failures.by_test[test] = visible(report.longreprtext)
        elif not all(sighting.known for sighting in interrupted_sightings):
            self._failures.cut_short[test] = visible(report.longreprtext)
        with suppress(HarnessError):  # a full disk must not hide pytest's own report
            RunFolder(batch.journal.folder).write_json(_FAILED, self._failures)

    def _earlier_failure(self, test: str, report: pytest.TestReport) -> str:
        """Return the message of an earlier failure that still counts; an empty string if there is none."""
        if test in self._earlier.by_test:
            return self._earlier.by_test[test]
        # A test that passes despite an invalid run expects the anomaly, so its interrupted attempt does not count.
        expects_anomaly = any(run.verdict == "invalid" for run in runs_of(report.user_properties))
        return "" if expects_anomaly else self._earlier.cut_short.get(test, "")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, object, object]:
        """Shrink the new bugs after the last test, unless the session ends early."""
        result = yield
        try:
            is_stopped = session.testsfailed and not self._config.stash[BATCH].shrink()
            if is_stopped:
                raise session.Interrupted("stopped by a signal")
        except HarnessError as error:  # the failures stand
            self._cluster.live.print_line(f"the bugs were not shrunk: {error.message}")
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
        if batch := self._config.stash.get(BATCH, None):
            batch.write_cases()
        if exitstatus in (pytest.ExitCode.INTERNAL_ERROR, pytest.ExitCode.USAGE_ERROR):
            self._is_interrupted = True

    def pytest_unconfigure(self) -> None:
        """Close the journal after the results are written, unless the session can resume. Delete an unused journal."""
        batch = self._config.stash.get(BATCH, None)
        if batch is None:
            return

        journal = batch.journal
        has_used_cluster = journal.elapsed_s or (journal.folder / RECORD).exists()
        with self._cleanup:  # it holds the lock, without which another session could resume this one
            if not (has_used_cluster and self._is_interrupted):
                journal.finish()
        if not has_used_cluster:
            shutil.rmtree(journal.folder, ignore_errors=True)
