"""Schedules the built-in suite: runs tests in parallel, and spends any remaining time budget on extra seeds."""

from __future__ import annotations

import itertools
import math
import statistics
import time
from collections.abc import Generator, Iterator, Sequence
from typing import Final, TypeVar

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.harness.batch.hunt.headroom import can_look
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.collection import is_overridden, shares_cluster, start_cluster
from kingslayer.harness.plugin.selection import is_case, priority
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import OVER_BUDGET, RunShipped, facets_to_try
from kingslayer.harness.plugin.side_by_side import SideBySide
from kingslayer.harness.plugin.text import runs_of
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.options.config import RunConfig
from kingslayer.options.option import duration_s

T = TypeVar("T")

RUN_S: Final = 20.0
"""The typical duration of a run on real servers. No run starts with less than this left of `--cluster-budget`."""
WALK: Final = "quorum-walk"
WALKS_PER_OTHER: Final = 2
"""Two thirds of the further runs are quorum walks, if the system has any. Each seed gives a walk new faults."""


def further_rounds(cases: Sequence[T], walks: Sequence[T]) -> Iterator[list[tuple[T, int]]]:
    """Yield the further runs in rounds, as (test, increase of its seed). A round has each test, and each walk often.

    The walks are spread over the round, because the budget may end at any point.
    """
    others = [case for case in cases if case not in walks]
    next_walks = ((walk, further) for further in itertools.count(1) for walk in walks)
    for further in itertools.count(1):
        runs = [] if others else [(walk, further) for walk in walks]
        for other in others:
            runs += itertools.islice(next_walks, WALKS_PER_OTHER if walks else 0)
            runs.append((other, further))
        yield runs


def long_runs_early(configs: Sequence[RunConfig]) -> list[RunConfig]:
    """Move the runs that are more than twice as long as usual to the front, so that none ends the session alone.

    The first run keeps its place, because it checks the description for all others.
    """
    first, *others = configs
    usual_s = statistics.median(config.time_limit_s for config in configs)
    return [first, *sorted(others, key=lambda config: config.time_limit_s <= 2 * usual_s)]


class Pacing:
    """The pytest plugin that schedules the built-in suite according to `--cluster-jobs` and `--cluster-budget`.

    Raises:
        pytest.UsageError: the budget or the number of jobs is wrong.
    """

    def __init__(self, cluster: ClusterSession, config: pytest.Config) -> None:
        self._cluster = cluster
        self._store = options.store(config)
        budget = options.value(config, "--cluster-budget")
        jobs = options.value(config, "--cluster-jobs")
        try:
            budget_s = math.inf if budget is None else duration_s(budget)
        except ValueError as error:
            raise pytest.UsageError(f"--cluster-budget: {error}") from None
        if jobs is not None and not (jobs.isdecimal() and int(jobs)):
            raise pytest.UsageError(f"--cluster-jobs={jobs} is not valid: give a whole number of 1 or more")
        self._jobs = int(jobs) if jobs else 1 if cluster.is_class or not can_look() else 0
        if hasattr(config, "workerinput") or not cluster.can_run_side_by_side:
            self._jobs = 1
        self._until_s = time.monotonic() + budget_s - (0 if is_virtual(cluster.config) else RUN_S)
        if budget is not None:
            cluster.live.until_s = time.monotonic() + budget_s
        self._has_begun = False
        self._tried: set[str] = set()
        self._trial_facets: dict[tuple[str, int], tuple[str, ...]] = {}
        self._ahead: SideBySide | None = None
        self._awaiting: list[pytest.Item] = []
        self._failed_seeds: dict[str, int] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """With `--cluster-budget`, sort the tests by priority, and append a test that tries extra seeds."""
        if self._until_s < math.inf and (cases := [*filter(is_case, session.items)]):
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
        if item not in self._awaiting:
            if self._has_begun and self._is_late():
                pytest.skip(OVER_BUDGET)
            self._begin(request, [(case, 0) for case in itertools.takewhile(is_case, items[items.index(item) :])])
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
                self._end(item.session)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Remove the clusters of a session that has ended early."""
        self._end(session)

    def _is_late(self) -> bool:
        return time.monotonic() >= self._until_s

    def _begin(self, request: pytest.FixtureRequest, runs: Sequence[tuple[pytest.Item, int]]) -> None:
        """Start the runs of these suite tests in parallel in the background, before pytest reaches the tests.

        Each comes with the increase of its seed. If the runs must execute one at a time, each test starts its own.
        """
        self._end(request.session)
        runs = [(case, further) for case, further in runs if not case.get_closest_marker("skip")]
        cases = [case for case, _ in runs]
        if cases and not self._has_begun:
            names = {self._arguments(case, 0)[0] for case in cases}
            self._trial_facets[cases[0].nodeid, 0] = facets_to_try(self._cluster.system, self._cluster.config, names)
        self._has_begun = True
        # A project's wrapper of `run_workload` may change the arguments, so those runs cannot start ahead.
        if self._jobs != 1 and len(cases) > 1 and not is_overridden(cases[0], "run_workload"):
            configs = [
                self._runner(case, case, further).planned(*self._arguments(case, further)) for case, further in runs
            ]
            may_end_early = self._until_s < math.inf or request.config.option.maxfail
            if not may_end_early:
                configs = long_runs_early(configs)
            again = self._runner(cases[0], cases[0], 0).second_attempt
            until_s = max(self._until_s, time.monotonic() + 1)
            self._ahead = SideBySide(
                configs, self._store, self._cluster.parts, self._jobs, until_s, again, self._cluster.live.watch
            )
            self._awaiting = cases
        elif cases and self._cluster.has_machines and not self._runs_in_child(cases[0]):
            start_cluster(request)

    def _runs_in_child(self, case: pytest.Item) -> bool:
        """Return whether a test whose run has not started ahead gets a child process for it."""
        return self._ahead is None and self._cluster.can_run_in_child and not shares_cluster(case)

    def _end(self, session: pytest.Session) -> None:
        ahead = self._ahead
        self._ahead = None
        self._awaiting = []
        if ahead:
            ahead.close()
            if ahead.executor.has_signal:
                session.shouldstop = "stopped by a signal"

    def _runner(self, item: pytest.Item, case: pytest.Item, further: int) -> RunShipped:
        runner = self._cluster.suite_runner(item, case.nodeid, further, in_child=self._runs_in_child(case))
        runner.ahead = self._ahead
        runner.tried = self._tried
        runner.trial_facets = self._trial_facets.get((case.nodeid, further), ())
        return runner

    def _arguments(self, case: pytest.Item, further: int) -> tuple[str, str]:
        """Return (workload, faults) for a parametrized suite test whose seed is increased by `further`."""
        assert isinstance(case, pytest.Function)
        params = case.callspec.params
        if "each_scenario" in params:
            return str(params["each_workload"]), str(params["each_scenario"])
        own = str(params["each_workload"]), str(params["each_nemesis"])
        return self._cluster.cases(case.nodeid.partition("[")[0], further).get(case.callspec.id, own)

    def _try_further_seeds(self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item]) -> None:
        """Repeat the cases with successive seeds until the time budget is used up, then raise the worst failure."""
        __tracebackhide__ = True
        cases = [case for case in cases if not case.get_closest_marker("skip")]
        failures: list[BaseException] = []
        try:
            for failure in itertools.islice(self._rounds(request, cases), request.config.option.maxfail or None):
                failures.append(failure)  # one by one, so that Ctrl-C loses none
        except KeyboardInterrupt:
            request.session.shouldstop = "stopped by a signal"
        finally:
            self._end(request.session)
        if failures:
            raise max(failures, key=lambda failure: isinstance(failure, AnomalyFound | pytest.fail.Exception))
        if not any(run.verdict == "valid" for run in runs_of(request.node.user_properties)):
            pytest.skip("no further seed gave a valid run")

    def _rounds(self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item]) -> Iterator[BaseException]:
        """Run the cases with further seeds, and yield the failures. Stop if each run of a round ends in an error."""
        session = request.session
        item = request.node
        rounds = further_rounds(cases, [case for case in cases if self._arguments(case, 0)[1] == WALK])
        while not (self._is_late() or session.shouldstop):
            reported = len(item.user_properties)
            runs = next(rounds)
            self._begin(request, runs)
            for case, further in runs:
                if self._ahead or not (self._is_late() or session.shouldstop):
                    yield from self._repeat(item, case, further)
            self._end(session)
            if all(run.verdict == "error" for run in runs_of(item.user_properties[reported:])):
                return

    def _repeat(self, item: pytest.Item, case: pytest.Item, further: int) -> list[BaseException]:
        """Run one case with its seed increased by `further`, and return a list with its failure, if any.

        The files of a valid run are deleted, so that a long session does not fill the disk.
        """
        __tracebackhide__ = True
        workload, nemesis = self._arguments(case, further)
        try:
            result = self._runner(item, case, further)(workload, nemesis=nemesis)
        except (pytest.skip.Exception, pytest.xfail.Exception):
            return []
        except (AnomalyFound, Inconclusive, HarnessError, pytest.fail.Exception) as failure:
            self._failed_seeds.setdefault(case.nodeid, self._cluster.seed_of(case.nodeid) + further)
            return [failure.with_traceback(None)]
        Outcome(result.record.config, result.summary).without_files()
        deleted = str(result.folder.path)
        item.user_properties[:] = [(name, "" if value == deleted else value) for name, value in item.user_properties]
        return []
