"""Spends the rest of a session's budget on further runs.

A *further* run repeats a test of the suite with a higher seed: the session's seed plus an offset.
"""

from __future__ import annotations

import itertools
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from typing import Final

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.harness.batch.least_evidence import FurtherRun, LeastEvidence
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.plugin.collection import shares_cluster
from kingslayer.harness.plugin.pacing import Pacing
from kingslayer.harness.plugin.regressions import CaseTest
from kingslayer.harness.plugin.selection import IS_EXTRA, is_case, priority
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import AlreadyValid, RunShipped
from kingslayer.harness.plugin.suite_journal import BATCH, key_of
from kingslayer.harness.plugin.tally import add_without_files, stored_outcome
from kingslayer.harness.plugin.text import RunProperties, runs_of
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import scenarios
from kingslayer.options.config import RunConfig

DRAWN: Final = tuple(name for name in scenarios.FILES if scenarios.shipped(name).facts.conditions)
"""The scenarios whose further runs go on to pairs of conditions that have not met."""


def _summaries(properties: Iterable[tuple[str, object]]) -> list[Summary]:
    """Return the summaries of the stored runs in a test's properties."""
    return [outcome.summary for outcome in map(stored_outcome, runs_of(properties)) if outcome]


def _turn(item: pytest.Item) -> tuple[bool, bool, int]:
    """Return a sort key: the user's own tests, the short suite, the regression cases, and the rest of the suite."""
    return item.stash.get(IS_EXTRA, False), isinstance(item, CaseTest), priority(item)


class FurtherSeeds:
    """The pytest plugin that adds `test_further_seeds` to a session with a budget."""

    def __init__(self, cluster: ClusterSession, pacing: Pacing) -> None:
        self._cluster = cluster
        self._pacing = pacing
        self._failed_seeds: dict[str, int] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """With `--cluster-budget`, sort the tests by priority, and append a test that tries extra seeds."""
        cases = [*filter(is_case, session.items)]
        if self._pacing.has_budget and cases:
            session.items.sort(key=_turn)
            if batch := session.config.stash.get(BATCH, None):
                batch.reserve_for_cases(sum(isinstance(item, CaseTest) for item in session.items))

            def test_further_seeds(request: pytest.FixtureRequest, run_workload: RunShipped) -> None:
                self._try_further_seeds(request, sorted(cases, key=priority))

            name = test_further_seeds.__name__
            parent = cases[0].parent
            session.items.append(pytest.Function.from_parent(parent, name=name, callobj=test_further_seeds))
            if session.config.pluginmanager.has_plugin("timeout"):  # the budget limits this test
                session.items[-1].add_marker(pytest.mark.timeout(0))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add to the report which suite tests failed when repeated with more seeds, so that `--lf` can rerun them."""
        report = yield
        if self._failed_seeds:
            vars(report)["failed_seeds"] = self._failed_seeds
            self._failed_seeds = {}
        return report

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
            self._pacing.stop_background(request.session)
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
        cases_by_id = {case.nodeid: case for case in cases}
        resumed_runs = [run for run in self._pacing.journal.earlier if run.seed_offset and run.test in cases_by_id]
        drawn_tests = [case.nodeid for case in cases if self._pacing.arguments(case, 0).nemesis in DRAWN]

        # The chooser starts with the evidence of each case's first run, which has the seed offset 0.
        chooser = LeastEvidence([*cases_by_id], drawn_tests, resumed_runs)
        for case in cases:
            chooser.add(FurtherRun(case.nodeid, 0), _summaries(case.user_properties))
        tests_without_error = set(cases_by_id)

        def chosen() -> Iterator[FurtherRun]:
            while tests_without_error and not (self._pacing.is_late() or request.session.shouldstop):
                yield chooser.choose()

        ready_runs = self._when_ready(request, cases_by_id, resumed_runs, chosen()) if cases else ()
        for run in ready_runs:
            properties_before = len(item.user_properties)
            valid_summaries = []
            try:
                valid_summaries = [self._repeat(item, cases_by_id[run.test], run.seed_offset)]
            except (pytest.skip.Exception, pytest.xfail.Exception):
                pass
            except (AnomalyFound, Inconclusive, HarnessError, pytest.fail.Exception) as failure:
                self._note_for_last_failed(run)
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
        cases: Mapping[str, pytest.Item],
        resumed_runs: Sequence[FurtherRun],
        new_runs: Iterator[FurtherRun],
    ) -> Iterator[FurtherRun]:
        """Yield the further runs as they end in the background. If they cannot start ahead, yield them unstarted."""
        first_case = next(iter(cases.values()))
        must_run_one_by_one = not self._pacing.can_start_ahead(first_case) or (
            len(cases) == 1 and shares_cluster(first_case)
        )
        if must_run_one_by_one:
            self._pacing.start_shared_cluster(request, first_case)
            yield from resumed_runs
            yield from new_runs
            return

        runs_by_key: dict[bytes, FurtherRun] = {}

        def plan(run: FurtherRun) -> RunConfig:
            config = self._pacing.planned(cases[run.test], run.seed_offset)
            runs_by_key[key_of(config)] = run
            return config

        # Skip runs that are done already. Two offsets can give the same seed, which has only six digits.
        new_configs = itertools.filterfalse(self._pacing.journal.finished, map(plan, new_runs))
        background = self._pacing.run_side_by_side(first_case, [*map(plan, resumed_runs)], new_configs)
        for outcome in background.as_completed():
            if run := runs_by_key.pop(key_of(outcome.config), None):  # a second attempt is reported with the first
                yield run

    def _repeat(self, item: pytest.Item, case: pytest.Item, seed_offset: int) -> Summary:
        """Report a further run under `item`. Raise as its case would, unless it is valid.

        The files of a valid run are deleted, so that a long session does not fill the disk.
        """
        __tracebackhide__ = True
        workload, nemesis = self._pacing.arguments(case, seed_offset)
        try:
            result = self._pacing.runner_of(item, case, seed_offset)(workload, nemesis=nemesis)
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

    def _note_for_last_failed(self, run: FurtherRun) -> None:
        """Keep the seed and the script length of a test's first failed further run."""
        if run.test in self._failed_seeds:
            return
        seed = self._cluster.seed_of(run.test) + run.seed_offset
        self._failed_seeds[run.test] = seed
        self._pacing.script_lengths.remember(run, seed)
