"""Schedules the built-in suite: runs tests in parallel, and spends any remaining time budget on extra seeds.

A *further* run repeats a case with a higher seed: the session's seed plus an offset.
"""

from __future__ import annotations

import itertools
import math
import statistics
import time
from collections.abc import Generator, Iterator, Sequence
from typing import Final, NamedTuple, TypeVar

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.harness.batch.hunt.headroom import can_look
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.collection import is_overridden, shares_cluster, start_cluster
from kingslayer.harness.plugin.selection import is_case, priority
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import OVER_BUDGET, RunShipped, facets_to_try
from kingslayer.harness.plugin.side_by_side import ADAPTIVE_JOBS, SideBySide
from kingslayer.harness.plugin.text import runs_of
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.options.config import RunConfig
from kingslayer.options.option import duration_s

T = TypeVar("T")

RUN_S: Final = 20.0
"""The typical duration of a run on real servers. No run starts with less than this left of `--cluster-budget`."""
FIRST_START_S: Final = 1.0
"""The time that background runs get to start even if the budget is spent, so that a tiny budget tests something."""
WALK: Final = "quorum-walk"
WALKS_PER_OTHER: Final = 2
"""Two thirds of the further runs are quorum walks, if the system has any. Each seed gives a walk new faults."""


class _Arguments(NamedTuple):
    """What a case passes to `run_workload`."""

    workload: str
    nemesis: str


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

    # A worker of pytest-xdist does not know which tests it will get, so it cannot start their runs ahead.
    if options.is_xdist_worker(config) or not cluster.can_run_side_by_side:
        return 1
    if jobs:
        return int(jobs)
    # A user's class may depend on pytest's process. And to adapt, we must be able to measure the machine's load.
    if cluster.is_class or not can_look():
        return 1
    return ADAPTIVE_JOBS


def further_rounds(cases: Sequence[T], walks: Sequence[T]) -> Iterator[list[tuple[T, int]]]:
    """Yield the further runs in rounds, as (test, increase of its seed). A round has each test, and each walk often.

    The walks are spread over the round, because the budget may end at any point.
    """
    others = [case for case in cases if case not in walks]
    next_walks = ((walk, seed_offset) for seed_offset in itertools.count(1) for walk in walks)
    for seed_offset in itertools.count(1):
        runs = [] if others else [(walk, seed_offset) for walk in walks]
        for other in others:
            runs += itertools.islice(next_walks, WALKS_PER_OTHER if walks else 0)
            runs.append((other, seed_offset))
        yield runs


def long_runs_early(configs: Sequence[RunConfig]) -> list[RunConfig]:
    """Move the runs that are more than twice as long as usual to the front, so that none ends the session alone.

    The first run keeps its place, because it checks the description for all others.
    """
    first, *others = configs
    median_s = statistics.median(config.time_limit_s for config in configs)
    return [first, *sorted(others, key=lambda config: config.time_limit_s <= 2 * median_s)]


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
        self._jobs = _job_count(cluster, config)

        # Keep time for the last run to end. Nothing is kept in virtual time, where RUN_S says nothing about a run.
        last_run_s = 0 if is_virtual(cluster.config) else RUN_S
        self._until_s = time.monotonic() + budget_s - last_run_s
        if budget is not None:
            cluster.live.until_s = time.monotonic() + budget_s

        self._has_begun = False
        self._tried_workloads: set[str] = set()
        self._trial_facets: dict[tuple[str, int], tuple[str, ...]] = {}
        self._background: SideBySide | None = None
        self._awaiting: list[pytest.Item] = []
        self._failed_seeds: dict[str, int] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """With `--cluster-budget`, sort the tests by priority, and append a test that tries extra seeds."""
        cases = [*filter(is_case, session.items)]
        if self._until_s < math.inf and cases:
            session.items.sort(key=priority)

            def test_further_seeds(request: pytest.FixtureRequest, run_workload: RunShipped) -> None:
                self._try_further_seeds(request, sorted(cases, key=priority))

            name = test_further_seeds.__name__
            parent = cases[0].parent
            session.items.append(pytest.Function.from_parent(parent, name=name, callobj=test_further_seeds))
            if session.config.pluginmanager.has_plugin("timeout"):  # the budget limits this test
                session.items[-1].add_marker(pytest.mark.timeout(0))

    def runner(self, request: pytest.FixtureRequest) -> RunShipped:
        """Return the `run_workload` function for a suite test, or skip the test if the time budget is used up.

        The first test is never skipped.
        """
        item = request.node
        items = request.session.items
        # Unless this test's run has started ahead, start it together with those of the cases that directly follow.
        if item not in self._awaiting:
            if self._has_begun and self._is_late():
                pytest.skip(OVER_BUDGET)
            upcoming = itertools.takewhile(is_case, items[items.index(item) :])
            self._start_runs(request, [(case, 0) for case in upcoming])
        return self._runner(item, item, 0)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add to the report which suite tests failed when repeated with more seeds, so that `--lf` can rerun them."""
        report = yield
        if self._failed_seeds:
            vars(report)["failed_seeds"] = self._failed_seeds
            self._failed_seeds = {}
        return report

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> None:
        """Remove the background clusters once the last test that uses them has finished."""
        if item in self._awaiting:
            self._awaiting.remove(item)
            if not self._awaiting:
                self._stop_background(item.session)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Remove the clusters of a session that has ended early."""
        self._stop_background(session)

    def _is_late(self) -> bool:
        """Return whether too little of the budget is left to start a run."""
        return time.monotonic() >= self._until_s

    def _start_runs(self, request: pytest.FixtureRequest, runs: Sequence[tuple[pytest.Item, int]]) -> None:
        """Start the runs of these suite tests in parallel in the background, before pytest reaches the tests.

        Each comes with the increase of its seed. If the runs must execute one at a time, each test starts its own.
        """
        self._stop_background(request.session)
        runs = [(case, seed_offset) for case, seed_offset in runs if not case.get_closest_marker("skip")]
        cases = [case for case, _ in runs]
        if cases and not self._has_begun:
            # The first run also tries the other workloads' operations, so that a wrong description shows at once.
            names = {self._arguments(case, 0).workload for case in cases}
            self._trial_facets[cases[0].nodeid, 0] = facets_to_try(self._cluster.system, self._cluster.config, names)
        self._has_begun = True
        if not cases:
            return

        is_parallel = self._jobs != 1 and len(cases) > 1
        # A project's wrapper of `run_workload` may change the arguments, so those runs cannot start ahead.
        if is_parallel and not is_overridden(cases[0], "run_workload"):
            self._background = self._run_side_by_side(request.config, runs)
            self._awaiting = cases
        elif self._cluster.has_machines and not self._runs_in_child(cases[0]):
            start_cluster(request)

    def _run_side_by_side(self, config: pytest.Config, runs: Sequence[tuple[pytest.Item, int]]) -> SideBySide:
        """Plan each run just as its test will, and start them in the background."""
        planned = []
        for case, seed_offset in runs:
            runner = self._runner(case, case, seed_offset)
            planned.append(runner.planned(*self._arguments(case, seed_offset)))

        # A session that may end early keeps its order, in which the best tests come first.
        may_end_early = self._until_s < math.inf or config.option.maxfail
        # So does one with `--timeout`, because a test's wait behind a long run would count against it.
        has_timeout = options.has_flag(config.invocation_params.args, "--timeout")
        if not (may_end_early or has_timeout):
            planned = long_runs_early(planned)

        first_case, _ = runs[0]
        second_attempt = self._runner(first_case, first_case, 0).second_attempt  # the same rule for all cases
        until_s = max(self._until_s, time.monotonic() + FIRST_START_S)
        return SideBySide(
            planned, self._store, self._cluster.parts, self._jobs, until_s, second_attempt, self._cluster.live.watch
        )

    def _runs_in_child(self, case: pytest.Item) -> bool:
        """Return whether a test whose run has not started ahead gets a child process for it."""
        # A test whose fixtures use the shared cluster must run on that cluster, in pytest's process.
        return self._background is None and self._cluster.can_run_in_child and not shares_cluster(case)

    def _stop_background(self, session: pytest.Session) -> None:
        """End the background runs. Their pool catches signals, so tell pytest if one came."""
        background = self._background
        self._background = None
        self._awaiting = []
        if background:
            background.close()
            if background.executor.has_signal:
                session.shouldstop = "stopped by a signal"

    def _runner(self, item: pytest.Item, case: pytest.Item, seed_offset: int) -> RunShipped:
        """Return the `run_workload` function of `case`. Its runs are reported under the test `item`."""
        runner = self._cluster.suite_runner(item, case.nodeid, seed_offset, in_child=self._runs_in_child(case))
        runner.ahead = self._background
        runner.tried = self._tried_workloads
        runner.trial_facets = self._trial_facets.get((case.nodeid, seed_offset), ())
        return runner

    def _arguments(self, case: pytest.Item, seed_offset: int) -> _Arguments:
        """Return (workload, faults) for a parametrized suite test whose seed is increased by `seed_offset`."""
        assert isinstance(case, pytest.Function)
        params = case.callspec.params
        workload = str(params["each_workload"])
        if "each_scenario" in params:
            return _Arguments(workload, str(params["each_scenario"]))

        # The mix of faults depends on the seed, so it is drawn again.
        redrawn = self._cluster.cases(case.nodeid.partition("[")[0], seed_offset)
        if case.callspec.id in redrawn:
            return _Arguments(*redrawn[case.callspec.id])
        # A case that the new draw lacks keeps the faults with which it was collected.
        return _Arguments(workload, str(params["each_nemesis"]))

    def _try_further_seeds(self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item]) -> None:
        """Repeat the cases with successive seeds until the time budget is used up, then raise the worst failure."""
        __tracebackhide__ = True
        cases = [case for case in cases if not case.get_closest_marker("skip")]
        failures: list[BaseException] = []
        try:
            failures_max = request.config.option.maxfail or None
            for failure in itertools.islice(self._failures_of_further_seeds(request, cases), failures_max):
                failures.append(failure)  # one by one, so that Ctrl-C loses none
        except KeyboardInterrupt:
            request.session.shouldstop = "stopped by a signal"
        finally:
            self._stop_background(request.session)
        if failures:
            # An anomaly or a test's own failure says more than a run that could not be judged.
            raise max(failures, key=lambda failure: isinstance(failure, AnomalyFound | pytest.fail.Exception))
        if not any(run.verdict == "valid" for run in runs_of(request.node.user_properties)):
            pytest.skip("no further seed gave a valid run")

    def _failures_of_further_seeds(
        self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item]
    ) -> Iterator[BaseException]:
        """Run the cases with further seeds, and yield the failures. Stop if each run of a round ends in an error."""
        session = request.session
        item = request.node
        rounds = further_rounds(cases, [case for case in cases if self._arguments(case, 0).nemesis == WALK])
        while not (self._is_late() or session.shouldstop):
            reported = len(item.user_properties)
            runs = next(rounds)
            self._start_runs(request, runs)
            for case, seed_offset in runs:
                # A background run may have ended in time, so its outcome is fetched even after the budget.
                if self._background or not (self._is_late() or session.shouldstop):
                    yield from self._repeat(item, case, seed_offset)
            self._stop_background(session)
            if all(run.verdict == "error" for run in runs_of(item.user_properties[reported:])):
                return

    def _repeat(self, item: pytest.Item, case: pytest.Item, seed_offset: int) -> list[BaseException]:
        """Run one case with its seed increased by `seed_offset`, and return a list with its failure, if any.

        The files of a valid run are deleted, so that a long session does not fill the disk.
        """
        __tracebackhide__ = True
        workload, nemesis = self._arguments(case, seed_offset)
        try:
            result = self._runner(item, case, seed_offset)(workload, nemesis=nemesis)
        except (pytest.skip.Exception, pytest.xfail.Exception):
            return []
        except (AnomalyFound, Inconclusive, HarnessError, pytest.fail.Exception) as failure:
            self._failed_seeds.setdefault(case.nodeid, self._cluster.seed_of(case.nodeid) + seed_offset)
            return [failure.with_traceback(None)]
        # Delete the folder, and blank its path in the properties so that the results do not link to it.
        Outcome(result.record.config, result.summary).without_files()
        deleted = str(result.folder.path)
        item.user_properties[:] = [(name, "" if value == deleted else value) for name, value in item.user_properties]
        return []
