"""Schedules the built-in suite: runs tests in parallel, and spends any remaining time budget on extra seeds.

A *further* run repeats a case with a higher seed: the session's seed plus an offset.
"""

from __future__ import annotations

import itertools
import math
import statistics
import time
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.harness.batch.batch import Batch
from kingslayer.harness.batch.hunt.headroom import can_look
from kingslayer.harness.batch.least_evidence import FurtherRun, LeastEvidence
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.plugin import options, scheduler
from kingslayer.harness.plugin.collection import is_overridden, reports_results, shares_cluster, start_cluster
from kingslayer.harness.plugin.nightly import Nightly
from kingslayer.harness.plugin.selection import is_case, priority
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import OVER_BUDGET, AlreadyValid, RunShipped, facets_to_try
from kingslayer.harness.plugin.side_by_side import ADAPTIVE_JOBS, SideBySide
from kingslayer.harness.plugin.suite_journal import BATCH, SuiteJournal, key_of
from kingslayer.harness.plugin.tally import add_without_files, stored_outcome
from kingslayer.harness.plugin.text import RunProperties, runs_of
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.options.option import duration_s
from kingslayer.workloads.scripts.options import SCRIPT_LENGTH

RUN_S: Final = 20.0
"""The typical duration of a run on real servers. No run starts with less than this left of `--cluster-budget`."""
FIRST_START_S: Final = 1.0
"""The time that background runs get to start even if the budget is spent, so that a tiny budget tests something."""
WALK: Final = "quorum-walk"
SCRIPT_LENGTHS: Final = (2, 4, 8)
"""The further runs of a test take these factors on the length of drawn scripts in turn."""
_LENGTHS: Final = "kingslayer/script-lengths"
"""The key in pytest's cache that has the script length of each failed further run, by its seed and its test."""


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


def _summaries(properties: Iterable[tuple[str, object]]) -> list[Summary]:
    """Return the summaries of the stored runs in a test's properties."""
    return [outcome.summary for outcome in map(stored_outcome, runs_of(properties)) if outcome]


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
        self._last_run_s = 0 if is_virtual(cluster.config) else RUN_S
        self._until_s = time.monotonic() + budget_s - self._last_run_s
        if budget is not None:
            cluster.live.until_s = time.monotonic() + budget_s
            if reports_results(config) and not getattr(config.option, "tx", None):
                config.pluginmanager.register(Nightly(cluster, config, budget_s))

        self._address = scheduler.address_of(config)
        self._batch: Batch | None = None
        self._journal = SuiteJournal()
        self._failed_lengths: dict[str, int] = {}
        self._has_begun = False
        self._tried_workloads: set[str] = set()
        self._trial_facets: dict[tuple[str, int], tuple[str, ...]] = {}
        self._background: SideBySide | None = None
        self._awaiting: list[pytest.Item] = []
        self._failed_seeds: dict[str, int] = {}

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """Take over the runs and the used time of an interrupted session, and the script lengths for `--lf`."""
        if cache := getattr(session.config, "cache", None):
            self._failed_lengths = cache.get(_LENGTHS, {})
        self._batch = session.config.stash.get(BATCH, None)
        if self._batch:
            self._journal = SuiteJournal(self._batch)
            self._cluster.live.until_s = time.monotonic() + self._batch.left_s()
            self._until_s = self._cluster.live.until_s - self._last_run_s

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
            if self._has_begun and self._is_late() and not self._has_earlier_run(item):
                pytest.skip(OVER_BUDGET)
            upcoming = itertools.takewhile(is_case, items[items.index(item) :])
            self._start_runs(request, [*upcoming])
        if item.nodeid not in self._cluster.rerun_seeds and SCRIPT_LENGTH not in self._cluster.config.options:
            self._forget_length(item)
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
        if self._batch:
            return self._batch.is_search_over(self._last_run_s)
        return time.monotonic() >= self._until_s

    def _has_earlier_run(self, item: pytest.Item) -> bool:
        """Return whether a test must report a run from before the session resumed."""
        if is_case(item):
            return FurtherRun(item.nodeid, 0) in self._journal.earlier
        return any(run.seed_offset for run in self._journal.earlier)

    def _start_runs(self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item]) -> None:
        """Start the runs of these suite tests in parallel in the background, before pytest reaches the tests.

        If the runs must execute one at a time, each test starts its own.
        """
        self._stop_background(request.session)
        cases = [case for case in cases if not case.get_closest_marker("skip")]
        if cases and not self._has_begun:
            # The first run also tries the other workloads' operations, so that a wrong description shows at once.
            names = {self._arguments(case, 0).workload for case in cases}
            self._trial_facets[cases[0].nodeid, 0] = facets_to_try(self._cluster.system, self._cluster.config, names)
        self._has_begun = True
        if not cases:
            return

        if len(cases) > 1 and self._can_start_ahead(cases[0]):
            self._background = self._run_side_by_side(cases[0], self._first_runs(request.config, cases))
            self._awaiting = cases
        else:
            self._start_shared_cluster(request, cases[0])

    def _can_start_ahead(self, case: pytest.Item) -> bool:
        """Return whether runs go to the background. A project's wrapper of `run_workload` may change the arguments."""
        return self._jobs != 1 and not is_overridden(case, "run_workload")

    def _start_shared_cluster(self, request: pytest.FixtureRequest, case: pytest.Item) -> None:
        """Start the shared cluster, if the run of this test needs it."""
        if self._cluster.has_machines and not self._runs_in_child(case):
            start_cluster(request)

    def _planned(self, case: pytest.Item, seed_offset: int) -> RunConfig:
        """Plan a run just as its test will."""
        return self._runner(case, case, seed_offset).planned(*self._arguments(case, seed_offset))

    def _first_runs(self, config: pytest.Config, cases: Sequence[pytest.Item]) -> list[RunConfig]:
        """Return the runs of these tests, in the order in which they start."""
        planned = [self._planned(case, 0) for case in cases]

        # A session that may end early keeps its order, in which the best tests come first.
        may_end_early = self._until_s < math.inf or config.option.maxfail
        # So does one with `--timeout`, because a test's wait behind a long run would count against it.
        has_timeout = options.has_flag(config.invocation_params.args, "--timeout")
        return planned if may_end_early or has_timeout else long_runs_early(planned)

    def _run_side_by_side(
        self, case: pytest.Item, planned: Sequence[RunConfig], further: Iterable[RunConfig] = ()
    ) -> SideBySide:
        """Start runs in the background. `case` is any of their tests, which have one rule for second attempts."""
        grace_s = 0.0 if self._journal.earlier else FIRST_START_S
        grace_end_s = time.monotonic() + grace_s
        return SideBySide(
            planned,
            self._store,
            self._cluster.parts,
            self._jobs,
            max(self._until_s, grace_end_s),
            self._runner(case, case, 0).second_attempt,
            self._cluster.live.watch,
            address=self._address,
            journal=self._journal,
            further=further,
            is_late=lambda: time.monotonic() >= grace_end_s and self._is_late(),
        )

    def _runs_in_child(self, case: pytest.Item) -> bool:
        """Return whether a test whose run has not started ahead gets a child process for it."""
        # A test whose fixtures use the shared cluster must run on that cluster, in pytest's process.
        can_run_elsewhere = bool(self._address) or self._cluster.can_run_in_child
        return self._background is None and can_run_elsewhere and not shares_cluster(case)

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
        runner.journal = self._journal
        runner.seed_offset = seed_offset
        runner.script_length = self._script_length(case.nodeid, seed_offset)
        runner.tried = self._tried_workloads
        runner.trial_facets = self._trial_facets.get((case.nodeid, seed_offset), ())
        return runner

    def _script_length(self, test: str, seed_offset: int) -> int:
        """Return the factor on the length of a run's drawn scripts. `--lf` repeats that of a failed further run."""
        if seed_offset:
            return SCRIPT_LENGTHS[(seed_offset - 1) % len(SCRIPT_LENGTHS)]
        return self._failed_lengths.get(f"{self._cluster.rerun_seeds.get(test)} {test}", 1)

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
        """Do further runs, and yield the failures. Begin no more once the latest run of each case is an error."""
        item = request.node
        by_id = {case.nodeid: case for case in cases}
        earlier = [run for run in self._journal.earlier if run.seed_offset and run.test in by_id]
        walks = [case.nodeid for case in cases if self._arguments(case, 0).nemesis == WALK]
        chooser = LeastEvidence([*by_id], walks, earlier)
        for case in cases:
            chooser.add(FurtherRun(case.nodeid, 0), _summaries(case.user_properties))
        working = set(by_id)

        def chosen() -> Iterator[FurtherRun]:
            while working and not (self._is_late() or request.session.shouldstop):
                yield chooser.choose()

        for run in self._when_ready(request, by_id, earlier, chosen()) if cases else ():
            reported = len(item.user_properties)
            valid = []
            try:
                valid = [self._repeat(item, by_id[run.test], run.seed_offset)]
            except (pytest.skip.Exception, pytest.xfail.Exception):
                pass
            except (AnomalyFound, Inconclusive, HarnessError, pytest.fail.Exception) as failure:
                self._note_for_last_failed(request.config, run)
                yield failure.with_traceback(None)

            attempts = item.user_properties[reported:]
            chooser.add(run, valid + _summaries(attempts))
            if all(attempt.verdict == "error" for attempt in runs_of(attempts)):
                working.discard(run.test)
            else:
                working.add(run.test)

    def _when_ready(
        self,
        request: pytest.FixtureRequest,
        cases: Mapping[str, pytest.Item],
        earlier: Sequence[FurtherRun],
        chosen: Iterator[FurtherRun],
    ) -> Iterator[FurtherRun]:
        """Yield each further run when it has ended in the background, or else when it is its turn to execute."""
        first = next(iter(cases.values()))
        if not self._can_start_ahead(first) or (len(cases) == 1 and shares_cluster(first)):
            self._start_shared_cluster(request, first)
            yield from earlier
            yield from chosen
            return

        awaited: dict[bytes, FurtherRun] = {}

        def plan(run: FurtherRun) -> RunConfig:
            config = self._planned(cases[run.test], run.seed_offset)
            awaited[key_of(config)] = run
            return config

        # Two offsets can give the same seed, which has only six digits.
        new = itertools.filterfalse(self._journal.finished, map(plan, chosen))
        self._background = self._run_side_by_side(first, [*map(plan, earlier)], new)
        for outcome in self._background.as_completed():
            if run := awaited.pop(key_of(outcome.config), None):  # a second attempt is reported with the first
                yield run

    def _repeat(self, item: pytest.Item, case: pytest.Item, seed_offset: int) -> Summary:
        """Report a further run under `item`. Raise as its case would, unless it is valid.

        The files of a valid run are deleted, so that a long session does not fill the disk.
        """
        __tracebackhide__ = True
        workload, nemesis = self._arguments(case, seed_offset)
        try:
            result = self._runner(item, case, seed_offset)(workload, nemesis=nemesis)
        except AlreadyValid as valid:
            outcome: Outcome = valid.args[0]
        else:
            last_run = slice(-len(RunProperties._fields), None)
            (with_folder,) = runs_of(item.user_properties[last_run])
            del item.user_properties[last_run]
            outcome = Outcome(result.record.config, result.summary, float(with_folder.seconds))
        add_without_files(item, case.nodeid, outcome)
        return outcome.summary

    def _note_for_last_failed(self, config: pytest.Config, run: FurtherRun) -> None:
        """Keep the seed and the script length of a test's first failed further run."""
        if run.test in self._failed_seeds:
            return
        seed = self._cluster.seed_of(run.test) + run.seed_offset
        self._failed_seeds[run.test] = seed
        self._failed_lengths[f"{seed} {run.test}"] = self._script_length(*run)
        if cache := getattr(config, "cache", None):
            cache.set(_LENGTHS, self._failed_lengths)

    def _forget_length(self, item: pytest.Item) -> None:
        """Drop the script length of an older further run, if a test now has the same seed with the usual scripts."""
        if self._failed_lengths.pop(f"{self._cluster.seed_of(item.nodeid)} {item.nodeid}", None):
            item.config.cache.set(_LENGTHS, self._failed_lengths)
