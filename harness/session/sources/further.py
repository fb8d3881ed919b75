"""The two sources that use up a budget. Both repeat tests of the suite with higher seeds, and never run dry."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from kingslayer.harness.request import Request
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.sources.least_evidence import LeastEvidence
from kingslayer.harness.session.suite import swarm
from kingslayer.harness.session.suite.entry import SWARM, SuiteTest
from kingslayer.harness.session.suite.plan import SuitePlan
from kingslayer.nemesis import scenarios

DRAWN: Final = tuple(name for name in scenarios.FILES if scenarios.shipped(name).facts.conditions)
"""The scenarios whose further runs go on to pairs of conditions that have not met."""


class Repeating:
    """What the two sources share. They end once the latest run of each of their tests is an error.

    Attributes:
        resumed: the requests that the journal has from before an interruption.
    """

    def __init__(
        self, plan: SuitePlan, tests: Sequence[SuiteTest], journal: RunJournal, is_late: Callable[[], bool]
    ) -> None:
        self.is_late = is_late
        self._plan = plan
        self._tests = {test.id: test for test in tests}
        self._without_error = set(self._tests)
        self._earlier = [line for line in journal.lines if line.test in self._tests]
        further = dict.fromkeys((line.test, line.seed_offset) for line in self._earlier if line.seed_offset)
        self.resumed = [self._request(*run) for run in further]

    def take(self) -> Sequence[Request]:
        """Return the next run."""
        return [self._request(*self._choose())] if self._without_error else ()

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Note whether the request's test still works."""
        if any(outcome.summary.verdict != "error" for outcome in outcomes):
            self._without_error.add(request.test)
        elif outcomes:
            self._without_error.discard(request.test)

    def _choose(self) -> tuple[str, int]:
        """Return the id of a test, and a seed offset that it has not had."""
        raise NotImplementedError

    def _request(self, test: str, seed_offset: int) -> Request:
        return self._plan.run_of(self._tests[test], seed_offset)


class FurtherRuns(Repeating):
    """Repeats the tests that can add to the least evidence. They are given with the best first."""

    def __init__(
        self, plan: SuitePlan, tests: Sequence[SuiteTest], journal: RunJournal, is_late: Callable[[], bool]
    ) -> None:
        super().__init__(plan, tests, journal, is_late)
        drawn = [test.id for test in tests if test.scenario in DRAWN]
        self._chooser = LeastEvidence([*self._tests], drawn, [(run.test, run.seed_offset) for run in self.resumed])
        for line in self._earlier:
            self._chooser.add((line.test, line.seed_offset), [line.outcome.summary])

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Count the evidence of a request."""
        super().learn(request, outcomes)
        self._chooser.add((request.test, request.seed_offset), [outcome.summary for outcome in outcomes])

    def _choose(self) -> tuple[str, int]:
        return self._chooser.choose()


class SwarmRuns(Repeating):
    """Repeats tests with a drawn size, load and settings. Scenarios and workloads take turns by their weights."""

    def __init__(
        self, plan: SuitePlan, tests: Sequence[SuiteTest], journal: RunJournal, is_late: Callable[[], bool]
    ) -> None:
        super().__init__(plan, tests, journal, is_late)
        self._order = Random(journal.seed).sample(tests, len(tests))  # noqa: S311 - reproducible, not secret
        self._unfit: set[str] = set()
        for line in self._earlier:
            self._drop_if_unfit(line.test, line.outcome)
        self._chosen = {(run.test, run.seed_offset) for run in self.resumed}

    def take(self) -> Sequence[Request]:
        """Return the next run."""
        self._without_error -= self._unfit
        return super().take()

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Drop a test whose faults the running system has refused."""
        super().learn(request, outcomes)
        for outcome in outcomes:
            self._drop_if_unfit(request.test, outcome)

    def _drop_if_unfit(self, test_id: str, outcome: Outcome) -> None:
        """Drop a refused test. Its scenario would be refused with each other workload, unless it draws its families."""
        if not outcome.is_unfit:
            return
        self._unfit.add(test_id)
        scenario = self._tests[test_id].scenario
        if scenario and scenario != SWARM:
            self._unfit.update(test.id for test in self._order if test.scenario == scenario)

    def _choose(self) -> tuple[str, int]:
        """Take the scenario that is furthest behind its share, and then the workload that is furthest behind in it."""
        runs = Counter(test for test, _ in self._chosen)
        of_scenario = Counter(self._tests[test].scenario for test, _ in self._chosen)

        def turn(test: SuiteTest) -> tuple[float, int, float]:
            weight = swarm.SCENARIOS.get(test.scenario, 1) if test.scenario else swarm.WITHOUT_SCENARIO
            scenario_turn = (of_scenario[test.scenario] + 1) / weight
            workload_turn = (runs[test.id] + 1) / swarm.WORKLOADS.get(test.workload, 1)
            return scenario_turn, of_scenario[test.scenario], workload_turn

        test = min((test for test in self._order if test.id not in self._unfit), key=turn).id
        seed_offset = max((offset for other, offset in self._chosen if other == test), default=0) + 1
        self._chosen.add((test, seed_offset))
        return test, seed_offset

    def _request(self, test: str, seed_offset: int) -> Request:
        return self._plan.swarm_run_of(self._tests[test], seed_offset)
