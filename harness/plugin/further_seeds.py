"""Adds the two tests that spend the rest of a session's budget: `test_swarm_runs` and `test_further_seeds`.

A third of the time after the short suite goes to swarm runs. They come first, because the rest of the suite may fill a
short night.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Generator, Sequence
from typing import Final

import pytest

from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.plugin import handed_in, scheduler
from kingslayer.harness.plugin.collection import selects_tests, shares_cluster
from kingslayer.harness.plugin.items import IS_EXTRA, PLANNED, entry_of, is_case
from kingslayer.harness.plugin.raising import raise_unless_passed
from kingslayer.harness.plugin.regressions import CaseTest
from kingslayer.harness.plugin.suite_tests import RUN_S, SuiteTests, SuiteWorkload
from kingslayer.harness.session.conclusions import Conclusion, Meaning
from kingslayer.harness.session.sources.further import FurtherRuns, Repeating, SwarmRuns
from kingslayer.harness.session.suite import swarm
from kingslayer.harness.session.suite.entry import SuiteTest
from kingslayer.harness.session.suite.plan import swarm_tests
from kingslayer.harness.session.suite.selection import priority

SWARM_SHARE: Final = 1 / 3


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
    """The pytest plugin."""

    def __init__(self, suite: SuiteTests) -> None:
        self._suite = suite
        self._cluster = suite.cluster
        self._failed_draws: dict[str, list[int]] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """With `--cluster-budget`, sort the tests by priority, and add the two."""
        budget = self._cluster.session.budget
        items = [item for item in session.items if is_case(item) and not item.get_closest_marker("skip")]
        if not (budget.is_limited and items):
            return
        session.items.sort(key=_turn)
        if self._cluster.can_resume:
            budget.reserve_for_cases(sum(isinstance(item, CaseTest) for item in session.items))

        tests = [*map(entry_of, sorted(items, key=_priority))]
        others = [test for test in tests if test.scenario not in swarm.SCENARIOS]
        swarms = [test for test in tests if test not in others]
        if swarms and not selects_tests(session.config):
            swarms = swarm_tests(self._cluster.under_test.plan)

        def test_swarm_runs(request: pytest.FixtureRequest, run_workload: object) -> None:
            self._repeat(request, items, SwarmRuns, swarms, self._end_of_swarm_runs(swarms))

        def test_further_seeds(request: pytest.FixtureRequest, run_workload: object) -> None:
            self._repeat(request, items, FurtherRuns if others else SwarmRuns, others or swarms, lambda: False)

        if swarms and others:
            short_count = sum(_turn(item)[:2] == (False, False) for item in session.items)
            session.items.insert(short_count, _as_item(test_swarm_runs, items[0]))
        session.items.append(_as_item(test_further_seeds, items[0]))

    def _end_of_swarm_runs(self, swarms: Sequence[SuiteTest]) -> Callable[[], bool]:
        """Return a function that says whether the swarm runs have had their share of the time that is left now."""
        session = self._cluster.session
        ids = {test.id for test in swarms}
        has_gone_on = any(line.seed_offset and line.test not in ids for line in session.journal.lines)
        left_s = session.budget.search_left_s()
        # On average, half of the last run lies beyond the time at which no further one begins.
        overrun_s = 0.0 if is_virtual(self._cluster.under_test.config) else min(RUN_S, SWARM_SHARE * left_s) / 2
        return lambda: has_gone_on or session.budget.search_left_s() <= (1 - SWARM_SHARE) * left_s + overrun_s

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add to the report which suite tests failed when repeated with more seeds, so that `--lf` can rerun them."""
        report = yield
        if self._failed_draws:
            vars(report)["failed_draws"] = self._failed_draws
            self._failed_draws = {}
        return report

    def _repeat(
        self,
        request: pytest.FixtureRequest,
        items: Sequence[pytest.Item],
        kind: type[Repeating],
        tests: Sequence[SuiteTest],
        is_over: Callable[[], bool],
    ) -> None:
        """Repeat tests until their time is over, and then raise the worst failure. `items` show which pool suits."""
        __tracebackhide__ = True
        item = request.node
        suite = self._suite
        session = self._cluster.session
        plan = self._cluster.under_test.plan
        source = kind(plan, tests, session.journal, lambda: is_over() or suite.is_late())

        is_side_by_side = suite.can_start_ahead(items[0]) and not (len(tests) == 1 and shares_cluster(items[0]))
        if not (is_side_by_side or session.is_late(source)):
            suite.start_shared_cluster(request, items[0])
        ahead = suite.open(source, items[0], SuiteWorkload(suite, item), is_side_by_side=is_side_by_side)

        failures: list[Conclusion] = []
        try:
            with scheduler.exit_if_lost(scheduler.address_of(item.config)):
                for attempts in itertools.chain(map(session.attempts_at, source.resumed), ahead):
                    conclusion = suite.hand_in(item, attempts, is_stopped=ahead.pool.is_stopped).conclusion
                    if conclusion.stop:
                        request.session.shouldstop = conclusion.stop
                    if conclusion.is_failure:
                        failures.append(conclusion)
                        run = attempts.request
                        self._failed_draws.setdefault(run.test, [*plan.options.draw_of(run.test, run.seed_offset)])
                    if len(failures) >= (item.config.option.maxfail or math.inf):
                        break
                suite.require_workers(ahead)
        except KeyboardInterrupt:
            request.session.shouldstop = "stopped by a signal"
        finally:
            suite.close()

        if failures:  # an anomaly says more than a run that could not be judged
            raise_unless_passed(max(failures, key=lambda failure: failure.meaning is Meaning.ANOMALY), lambda why: None)
        if not any(run.verdict == "valid" for run in handed_in.of_item(item).runs):
            pytest.skip("no further seed gave a valid run")
