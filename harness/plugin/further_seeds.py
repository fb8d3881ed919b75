"""Spends the rest of a session's budget on further runs.

A *further* run repeats a test of the suite with a higher seed: the session's seed plus an offset. A third of the time
after the short suite goes to swarm runs. They come first, because the rest of the suite may fill a short night.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Final

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.plugin.collection import shares_cluster
from kingslayer.harness.plugin.items import IS_EXTRA, PLANNED, entry_of, is_case
from kingslayer.harness.plugin.pacing import Pacing
from kingslayer.harness.plugin.regressions import CaseTest
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import AlreadyValid
from kingslayer.harness.plugin.suite_journal import BATCH
from kingslayer.harness.plugin.tally import add_without_files, stored_outcome
from kingslayer.harness.plugin.text import RunProperties, runs_of
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.sources.least_evidence import FurtherRun, LeastEvidence
from kingslayer.harness.session.suite.entry import SWARM
from kingslayer.harness.session.suite.planned_run import PlannedRun
from kingslayer.harness.session.suite.selection import priority
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import scenarios

DRAWN: Final = tuple(name for name in scenarios.FILES if scenarios.shipped(name).facts.conditions)
"""The scenarios whose further runs go on to pairs of conditions that have not met."""
SWARM_SHARE: Final = 1 / 3


def _summaries(properties: Iterable[tuple[str, object]]) -> list[Summary]:
    """Return the summaries of the stored runs in a test's properties."""
    return [outcome.summary for outcome in map(stored_outcome, runs_of(properties)) if outcome]


def _priority(item: pytest.Item) -> float:
    return priority(item.stash[PLANNED]) if is_case(item) else -math.inf


def _turn(item: pytest.Item) -> tuple[bool, bool, float]:
    """Return a sort key: the user's own tests, the short suite, the regression cases, and the rest of the suite."""
    return item.stash.get(IS_EXTRA, False), isinstance(item, CaseTest), _priority(item)


def _as_item(test: Callable[..., None], sibling: pytest.Item) -> pytest.Item:
    item = pytest.Function.from_parent(sibling.parent, name=test.__name__, callobj=test)
    if sibling.config.pluginmanager.has_plugin("timeout"):  # the budget limits this test
        item.add_marker(pytest.mark.timeout(0))
    return item


class FurtherSeeds:
    """The pytest plugin that adds `test_swarm_runs` and `test_further_seeds` to a session with a budget."""

    def __init__(self, cluster: ClusterSession, pacing: Pacing) -> None:
        self._cluster = cluster
        self._pacing = pacing
        self._failed_draws: dict[str, list[int]] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """With `--cluster-budget`, sort the tests by priority, and append a test that tries extra seeds."""
        cases = [*filter(is_case, session.items)]
        if self._pacing.has_budget and cases:
            session.items.sort(key=_turn)
            if batch := session.config.stash.get(BATCH, None):
                batch.reserve_for_cases(sum(isinstance(item, CaseTest) for item in session.items))

            swarms = [case for case in cases if entry_of(case).scenario == SWARM]
            others = sorted((case for case in cases if case not in swarms), key=_priority)

            def test_swarm_runs(request: pytest.FixtureRequest, run_workload: object) -> None:
                self._try_further_seeds(request, swarms, self._end_of_swarm_runs(swarms))

            def test_further_seeds(request: pytest.FixtureRequest, run_workload: object) -> None:
                self._try_further_seeds(request, others or swarms, lambda: False)

            if swarms and others:
                short_count = sum(_turn(item)[:2] == (False, False) for item in session.items)
                session.items.insert(short_count, _as_item(test_swarm_runs, cases[0]))
            session.items.append(_as_item(test_further_seeds, cases[0]))

    def _end_of_swarm_runs(self, swarms: Sequence[pytest.Item]) -> Callable[[], bool]:
        """Return a function that says whether the swarm runs have had their share of the time that is left now."""
        ids = {entry_of(case).id for case in swarms}
        has_gone_on = any(run.seed_offset and run.test not in ids for run in self._pacing.journal.earlier)
        left_s = self._pacing.search_left_s()
        # On average, half of the last run lies beyond the time at which no further one begins.
        last_run_s = self._cluster.plan.run_of(entry_of(swarms[0]), seed_offset=1).config.time_limit_s
        overrun_s = 0.0 if is_virtual(self._cluster.config) else min(last_run_s / 2, SWARM_SHARE * left_s / 2)
        return lambda: has_gone_on or self._pacing.search_left_s() <= (1 - SWARM_SHARE) * left_s + overrun_s

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add to the report which suite tests failed when repeated with more seeds, so that `--lf` can rerun them."""
        report = yield
        if self._failed_draws:
            vars(report)["failed_draws"] = self._failed_draws
            self._failed_draws = {}
        return report

    def _try_further_seeds(
        self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item], is_over: Callable[[], bool]
    ) -> None:
        """Repeat the cases with successive seeds until the time budget is used up, then raise the worst failure."""
        __tracebackhide__ = True
        cases = [case for case in cases if not case.get_closest_marker("skip")]
        failures: list[BaseException] = []
        try:
            failures_max = request.config.option.maxfail or None
            for failure in itertools.islice(self._failures_of_further_seeds(request, cases, is_over), failures_max):
                failures.append(failure)  # one by one, so that Ctrl-C loses none
        except KeyboardInterrupt:
            request.session.shouldstop = "stopped by a signal"
        finally:
            self._pacing.stop_background(request.session)
        if failures:
            # An anomaly or a test's own failure says more than a run that could not be judged.
            raise max(failures, key=lambda failure: isinstance(failure, AnomalyFound | pytest.fail.Exception))
        if not any(run.verdict == "valid" for run in runs_of(request.node.user_properties)):
            pytest.skip("no further seed gave a valid run")

    def _failures_of_further_seeds(
        self, request: pytest.FixtureRequest, cases: Sequence[pytest.Item], is_over: Callable[[], bool]
    ) -> Iterator[BaseException]:
        """Do further runs, and yield the failures. Begin no more once the latest run of each case is an error."""
        item = request.node
        cases_by_id = {entry_of(case).id: case for case in cases}
        resumed_runs = [run for run in self._pacing.journal.earlier if run.seed_offset and run.test in cases_by_id]
        drawn_tests = [test.id for test in map(entry_of, cases) if test.scenario in DRAWN]

        # The chooser starts with the evidence of each case's first run, which has the seed offset 0.
        chooser = LeastEvidence([*cases_by_id], drawn_tests, resumed_runs)
        for case in cases:
            chooser.add(FurtherRun(entry_of(case).id, 0), _summaries(case.user_properties))
        tests_without_error = set(cases_by_id)

        def chosen() -> Iterator[FurtherRun]:
            while tests_without_error and not (is_over() or self._pacing.is_late() or request.session.shouldstop):
                yield chooser.choose()

        def plan(run: FurtherRun) -> PlannedRun:
            return self._cluster.plan.run_of(entry_of(cases_by_id[run.test]), run.seed_offset)

        ready_runs = self._when_ready(request, cases, [*map(plan, resumed_runs)], map(plan, chosen())) if cases else ()
        for planned in ready_runs:
            run = planned.id
            properties_before = len(item.user_properties)
            valid_summaries = []
            try:
                valid_summaries = [self._repeat(item, cases_by_id[run.test], planned)]
            except (pytest.skip.Exception, pytest.xfail.Exception):
                pass
            except (AnomalyFound, Inconclusive, HarnessError, pytest.fail.Exception) as failure:
                self._failed_draws.setdefault(run.test, [*self._cluster.plan.options.draw_of(*run)])
                yield failure.with_traceback(None)

            # The folder of a valid run is deleted by now, so `_summaries` finds only the other attempts.
            new_properties = item.user_properties[properties_before:]
            chooser.add(run, valid_summaries + _summaries(new_properties))
            if all(attempt.verdict == "error" for attempt in runs_of(new_properties)):
                tests_without_error.discard(run.test)
            else:
                tests_without_error.add(run.test)

    def _when_ready(
        self,
        request: pytest.FixtureRequest,
        cases: Sequence[pytest.Item],
        resumed_runs: Sequence[PlannedRun],
        new_runs: Iterator[PlannedRun],
    ) -> Iterator[PlannedRun]:
        """Yield the further runs as they end in the background. If they cannot start ahead, yield them unstarted."""
        first_case = cases[0]
        must_run_one_by_one = not self._pacing.can_start_ahead(first_case) or (
            len(cases) == 1 and shares_cluster(first_case)
        )
        if must_run_one_by_one:
            self._pacing.start_shared_cluster(request, first_case)
            yield from resumed_runs
            yield from new_runs
            return

        # Skip runs that are done already. Two offsets can give the same seed, which has only six digits.
        unfinished = (run for run in new_runs if not self._pacing.journal.finished(run.config))
        for run in self._pacing.run_side_by_side(request.config, resumed_runs, unfinished).as_completed():
            if not run.is_retry:  # a second attempt is reported with the first
                yield run

    def _repeat(self, item: pytest.Item, case: pytest.Item, run: PlannedRun) -> Summary:
        """Report a further run under `item`. Raise as its case would, unless it is valid.

        The files of a valid run are deleted, so that a long session does not fill the disk.
        """
        __tracebackhide__ = True
        try:
            result = self._pacing.runner_of(item, case, run)(run.test.workload, nemesis=run.test.faults)
        except AlreadyValid as valid:
            outcome: Outcome = valid.args[0]
        else:
            # Remove the run's properties, which name its folder. The run is reported again below, without files.
            last_run = slice(-len(RunProperties._fields), None)
            (reported_run,) = runs_of(item.user_properties[last_run])
            del item.user_properties[last_run]
            outcome = Outcome(result.record.config, result.summary, float(reported_run.seconds))
        add_without_files(item, case.nodeid, outcome)
        return outcome.summary
