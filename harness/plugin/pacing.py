"""Starts the runs of the built-in suite: side by side, and within the time budget."""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import pytest
from msgspec.structs import replace

from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.plugin import options, scheduler
from kingslayer.harness.plugin.collection import is_overridden, reports_results, shares_cluster, start_cluster
from kingslayer.harness.plugin.items import IS_EXTRA, PLANNED_LENGTHS_S, entry_of, is_case
from kingslayer.harness.plugin.nightly import Nightly
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import OVER_BUDGET, RunShipped
from kingslayer.harness.plugin.side_by_side import ADAPTIVE_JOBS, SideBySide
from kingslayer.harness.plugin.suite_journal import BATCH, LISTENER, SuiteJournal
from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.pool.headroom import can_look
from kingslayer.harness.session.sources.least_evidence import FurtherRun
from kingslayer.harness.session.suite.plan import long_runs_early
from kingslayer.harness.session.suite.planned_run import PlannedRun
from kingslayer.options.option import duration_s

RUN_S: Final = 20.0
"""The typical duration of a run on real servers. No run starts with less than this left of `--cluster-budget`."""
FIRST_START_S: Final = 1.0
"""The time that background runs get to start even if the budget is spent, so that a tiny budget tests something."""


def _budget_s(option: str | None) -> float:
    """Parse `--cluster-budget`. Without the option, the budget is infinite."""
    try:
        return math.inf if option is None else duration_s(option)
    except ValueError as error:
        raise pytest.UsageError(f"--cluster-budget: {error}") from None


def _job_count(cluster: ClusterSession, config: pytest.Config) -> int:
    """Return how many clusters run side by side, or ADAPTIVE_JOBS."""
    jobs = options.value(config, "--cluster-jobs")
    if jobs is not None and not (jobs.isdecimal() and int(jobs)):
        raise pytest.UsageError(f"--cluster-jobs={jobs} is not valid: give a whole number of 1 or more")

    if scheduler.address_of(config):
        return ADAPTIVE_JOBS
    # A worker of pytest-xdist does not know which tests it will get, so it cannot start their runs ahead.
    if options.is_xdist_worker(config) or not cluster.can_run_side_by_side:
        return 1
    if jobs:
        return int(jobs)
    # A user's class may depend on pytest's process. And to adapt, we must be able to measure the machine's load.
    if cluster.is_class or not can_look():
        return 1
    return ADAPTIVE_JOBS


def _has_time_limit(case: pytest.Item) -> bool:
    """Return whether pytest-timeout may end a test of the suite. The mark `timeout(0)` exempts it."""
    mark = case.get_closest_marker("timeout")
    return case.config.pluginmanager.has_plugin("timeout") and (mark is None or mark.args != (0,))


def _is_of_short_suite(item: pytest.Item) -> bool:
    return is_case(item) and not item.stash.get(IS_EXTRA, False)


class Pacing:
    """The pytest plugin that schedules the built-in suite according to `--cluster-jobs` and `--cluster-budget`.

    Raises:
        pytest.UsageError: the budget or the number of jobs is wrong.
    """

    def __init__(self, cluster: ClusterSession, config: pytest.Config) -> None:
        self._cluster = cluster
        self._store = options.store(config)
        budget = options.value(config, "--cluster-budget")
        budget_s = _budget_s(budget)
        self.has_budget = budget_s < math.inf
        self._jobs = _job_count(cluster, config)

        # Keep time for the last run to end. Nothing is kept in virtual time, where RUN_S says nothing about a run.
        self._last_run_s = 0 if is_virtual(cluster.config) else RUN_S
        self._until_s = time.monotonic() + budget_s - self._last_run_s
        if budget is not None:
            cluster.live.until_s = time.monotonic() + budget_s
            if reports_results(config) and not getattr(config.option, "tx", None):  # pytest-xdist sets `tx`
                config.pluginmanager.register(Nightly(cluster, config, budget_s))

        self._address = scheduler.address_of(config)
        self._batch: Batch | None = None
        self.journal = SuiteJournal()
        self._has_begun = False
        self._is_in_short_suite = False
        self.tried: set[str] = set()
        self._planned: dict[pytest.Item, PlannedRun] = {}
        self._cases: dict[str, pytest.Item] = {}
        self._background: SideBySide | None = None
        self._tests_started_ahead: list[pytest.Item] = []

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """Take over the runs and the used time of an interrupted session."""
        self._batch = session.config.stash.get(BATCH, None)
        self.journal = SuiteJournal(self._batch, session.config.stash.get(LISTENER, None))
        if self._batch:
            self._cluster.live.until_s = time.monotonic() + self._batch.left_s()
            self._until_s = self._cluster.live.until_s - self._last_run_s

    def runner(self, request: pytest.FixtureRequest) -> RunWorkload:
        """Return the `run_workload` function for a suite test, or skip the test if the time budget is used up.

        The first test is never skipped.
        """
        item = request.node
        items = request.session.items
        # Unless this test's run has started ahead, start it together with those of the cases that directly follow.
        if item not in self._tests_started_ahead:
            self._is_in_short_suite = _is_of_short_suite(item)
            if self._has_begun and self.is_late() and not self._has_earlier_run(item):
                pytest.skip(OVER_BUDGET)
            upcoming = itertools.takewhile(
                lambda other: is_case(other) and _is_of_short_suite(other) == self._is_in_short_suite,
                items[items.index(item) :],
            )
            self._start_runs(request, [*upcoming])
        if not is_case(item):  # `test_further_seeds` asks for the fixture, so that it counts as a test of the cluster
            return self._cluster.runner(item)
        return self.runner_of(item, item, self._run_of(item))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> None:
        """Remove the background clusters once the last test that uses them has finished."""
        if item in self._tests_started_ahead:
            self._tests_started_ahead.remove(item)
            if not self._tests_started_ahead:
                self.stop_background(item.session)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Remove the clusters of a session that has ended early."""
        self.stop_background(session)

    def is_late(self) -> bool:
        """Return whether too little of the budget is left to start a run."""
        if self._batch:
            return self._batch.is_search_over(self._last_run_s, may_use_reserve=self._is_in_short_suite)
        return time.monotonic() >= self._until_s

    def search_left_s(self) -> float:
        """Return how much of the budget is left for runs."""
        return self._batch.search_left_s() if self._batch else self._until_s + self._last_run_s - time.monotonic()

    def _has_earlier_run(self, item: pytest.Item) -> bool:
        """Return whether a test must report a run from before the session resumed."""
        if is_case(item):
            return FurtherRun(entry_of(item).id, seed_offset=0) in self.journal.earlier
        # The other tests of the suite report the further runs.
        return any(run.seed_offset for run in self.journal.earlier)

    def _start_runs(self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item]) -> None:
        """Start the runs of these suite tests in parallel in the background, before pytest reaches the tests.

        If the runs must execute one at a time, each test starts its own.
        """
        self.stop_background(request.session)
        cases = [case for case in cases if not case.get_closest_marker("skip")]
        if cases and not self._has_begun:
            self._planned[cases[0]] = self._cluster.plan.as_first(self._run_of(cases[0]), [*map(entry_of, cases)])
        self._has_begun = True
        if not cases:
            return

        if len(cases) > 1 and self.can_start_ahead(cases[0]):
            self.run_side_by_side(request.config, self._first_runs(request.config, cases))
            self._tests_started_ahead = cases
        else:
            self.start_shared_cluster(request, cases[0])

    def can_start_ahead(self, case: pytest.Item) -> bool:
        """Return whether runs can start in the background, before their tests.

        They cannot if the project wraps `run_workload`, because the wrapper may change their arguments.
        """
        return self._jobs != 1 and not is_overridden(case, "run_workload")

    def start_shared_cluster(self, request: pytest.FixtureRequest, case: pytest.Item) -> None:
        """Start the shared cluster, if the run of this test needs it."""
        if self._cluster.has_machines and not self._runs_in_child(case):
            start_cluster(request)

    def _run_of(self, case: pytest.Item) -> PlannedRun:
        if case not in self._planned:
            self._planned[case] = self._cluster.plan.run_of(entry_of(case))
        return self._planned[case]

    def _first_runs(self, config: pytest.Config, cases: Sequence[pytest.Item]) -> list[PlannedRun]:
        """Return the runs of these tests, in the order in which they start."""
        planned = [*map(self._run_of, cases)]

        # A session that may end early keeps its order, in which the best tests come first.
        may_end_early = self.has_budget or config.option.maxfail
        # So does one with `--timeout`, because a test's wait behind a long run would count against it.
        has_timeout = options.has_flag(config.invocation_params.args, "--timeout")
        # A timeout must end only its own test's run, and a dask worker takes single runs.
        if self._address or any(map(_has_time_limit, cases)):
            planned = [replace(run, group="") for run in planned]
        if may_end_early or has_timeout:
            return planned
        return long_runs_early(planned, config.stash.get(PLANNED_LENGTHS_S, {}))

    def run_side_by_side(
        self, config: pytest.Config, planned: Sequence[PlannedRun], further: Iterable[PlannedRun] = ()
    ) -> SideBySide:
        """Start runs in the background."""
        # A fresh session may start runs for a moment even if its budget is spent, so that it tests something.
        grace_s = 0.0 if self.journal.earlier else FIRST_START_S
        grace_end_s = time.monotonic() + grace_s
        until_s = max(self._until_s, grace_end_s)
        self._background = SideBySide(
            planned,
            self._store,
            self._cluster.catalog.parts,
            self._jobs,
            until_s,
            self._cluster.live.watch,
            fleet=scheduler.fleet_of(config),
            journal=self.journal,
            further=further,
            is_late=lambda: time.monotonic() >= grace_end_s and self.is_late(),
        )
        return self._background

    def _runs_in_child(self, case: pytest.Item) -> bool:
        """Return whether a test whose run has not started ahead gets a child process for it."""
        # A test whose fixtures use the shared cluster must run on that cluster, in pytest's process.
        can_run_elsewhere = bool(self._address) or self._cluster.can_run_in_child
        return self._background is None and can_run_elsewhere and not shares_cluster(case)

    def stop_background(self, session: pytest.Session) -> None:
        """End the background runs. Their pool catches signals, so tell pytest if one came."""
        background = self._background
        self._background = None
        self._tests_started_ahead = []
        if background:
            background.close()
            if background.executor.has_signal:
                session.shouldstop = "stopped by a signal"

    def runner_of(self, item: pytest.Item, case: pytest.Item, run: PlannedRun) -> RunShipped:
        """Return the `run_workload` function for a run of `case`. It is reported under the test `item`."""
        self._cases[run.test.id] = case
        return self._cluster.suite_runner(item, run, self)

    @property
    def is_stopped(self) -> bool:
        """Whether runs have started ahead of their tests, and were stopped."""
        return self._background is not None and self._background.executor.is_stopped

    @contextmanager
    def executing(self, run: PlannedRun, item: pytest.Item) -> Iterator[SideBySide | None]:
        """Give the batch that executes a run; None if pytest's own process must do that."""
        if not self._runs_in_child(self._cases[run.test.id]):
            yield self._background
            return

        self._background = SideBySide(
            [replace(run, may_miss=False)],  # a second attempt comes here again, and gets a child of its own
            self._store,
            self._cluster.catalog.parts,
            jobs=1,
            until_s=math.inf,
            watch=self._cluster.live.watch,
            fleet=scheduler.fleet_of(item.config),
            journal=self.journal,
        )
        try:
            yield self._background
        finally:
            self.stop_background(item.session)
