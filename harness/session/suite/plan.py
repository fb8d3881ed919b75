"""Turns a system, the options and a seed into the runs of the suite."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.capabilities import ProbesFacets
from kingslayer.harness.cluster.configure import read_options
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.request import Request
from kingslayer.harness.session.suite import swarm
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.harness.session.suite.planned_run import plan_call
from kingslayer.harness.session.suite.selection import short_suite
from kingslayer.harness.session.suite.sharing import group_of
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER, scenario_in

SCRIPT_LENGTHS: Final = (2, 4, 8)
"""The further runs of a test take these factors on the length of drawn scripts in turn."""


class Draw(NamedTuple):
    """What a run of a test is drawn from: the seed of a session, and the factor on the length of its scripts."""

    seed: int
    script_length: int = 1


@dataclass(frozen=True)
class SuiteOptions:
    """What a session asks of the suite.

    Attributes:
        selection: the test ids and keywords on the command line.
        reruns: by its id, the draw with which a test has failed before, and now runs again.
        has_own_state: whether the nodes may keep data.
        draws_size: whether swarm runs may have fewer nodes than the session.
    """

    defaults: RunDefaults
    selection: str = ""
    reruns: Mapping[str, Draw] = field(default_factory=dict)
    has_own_state: bool = True
    draws_size: bool = True

    def draw_of(self, test_id: str, seed_offset: int = 0) -> Draw:
        """Return the draw of a test's own run, or of a further one."""
        own = self.reruns.get(test_id, Draw(self.defaults.config.seed))
        if not seed_offset:
            return own
        return Draw(own.seed + seed_offset, SCRIPT_LENGTHS[(seed_offset - 1) % len(SCRIPT_LENGTHS)])


@dataclass(frozen=True)
class SuitePlan:
    """All tests of the suite, and those of the short suite in their order. A budget can ask for any number of runs."""

    catalog: Catalog
    options: SuiteOptions
    tests: Sequence[SuiteTest]
    short: Sequence[SuiteTest]

    def run_of(self, test: SuiteTest, seed_offset: int = 0) -> Request:
        """Return a test's own run, or a further one."""
        is_further = self.options.draw_of(test.id, seed_offset).script_length > 1  # or the rerun of one
        if is_further and test.scenario in swarm.SCENARIOS:
            return self.swarm_run_of(test, seed_offset)
        test = self._redrawn(test, seed_offset)
        return self.call_of(test, arguments_of(test), seed_offset)

    def swarm_run_of(self, test: SuiteTest, seed_offset: int) -> Request:
        """Return a further run of a test with a drawn size, load and settings."""
        test = self._redrawn(test, seed_offset)
        draw = self.options.draw_of(test.id, seed_offset)
        config = replace(self.options.defaults.config, seed=draw.seed)
        drawn = swarm.drawn_values(self.catalog.system, config, test, draw.script_length, self.options.draws_size)

        request = self.call_of(test, arguments_of(test) | drawn, seed_offset)
        options = drawn.get("options", {}) | request.drawn.get("options", {})
        # A run may still lower a drawn rate, or raise a drawn timeout, for a slow server.
        adapts = (*request.config.adapts, *(key for key in ("rate", "op_timeout") if key in drawn))
        return replace(
            request,
            config=replace(request.config, adapts=adapts),
            drawn=drawn | ({"options": options} if options else {}),
            is_swarm=True,
        )

    def _redrawn(self, test: SuiteTest, seed_offset: int) -> SuiteTest:
        """Return a test with the mix of faults that a further run's seed gives it."""
        if not (seed_offset and test.function is Function.WORKLOAD):
            return test
        seed = self.options.draw_of(test.id, seed_offset).seed
        return next((redrawn for redrawn in self.catalog.mixed(lambda _: seed) if redrawn.id == test.id), test)

    def call_of(self, test: SuiteTest, values: Mapping[str, Any], seed_offset: int = 0, call: int = 0) -> Request:
        """Return the run for a test's call of `run_workload`. A project that wraps that fixture can make any calls."""
        draw = self.options.draw_of(test.id, seed_offset)
        of_session = self.options.defaults
        defaults = of_session._replace(config=replace(of_session.config, seed=draw.seed))
        # The tests of a group have one seed. So a test that is selected alone plans the faults that it has shared.
        group = group_of(test, self.catalog.system, defaults.config)
        seed = defaults.seed_of(group or test.id, call)
        run = plan_call(test, defaults, {"seed": seed, **values}, draw.script_length)
        can_still_share = group_of(test, self.catalog.system, run.config)  # a further run draws its own conditions
        return replace(run, seed_offset=seed_offset, group=group if can_still_share else "")

    def as_first(self, run: Request, tests: Sequence[SuiteTest]) -> Request:
        """Let a run try the operations of all these tests at its boot, so that a wrong description shows at once."""
        # In virtual time, its replay would then differ.
        if not isinstance(self.catalog.system, ProbesFacets) or is_virtual(run.config):
            return run
        facets = {facet for test in tests for facet in workloads.find(test.workload)({}).facets}
        return replace(run, config=replace(run.config, trial_facets=tuple(sorted(facets))))


def swarm_tests(plan: SuitePlan) -> list[SuiteTest]:
    """Return the tests from which swarm runs are drawn: each scenario of theirs that fits, with each workload."""
    tests = []
    for name in swarm.SCENARIOS:
        selected = {f"{name}-{workload}": workload for workload in plan.catalog.workloads_for(name)}
        tests += plan.catalog.of_scenario(name, selected, has_own_state=plan.options.has_own_state)
    return [test for test in tests if not test.why_unfit]


def plan_suite(catalog: Catalog, options: SuiteOptions) -> SuitePlan:
    """Return the plan of a session. It starts nothing, and the same arguments give the same plan."""
    tests = [
        *catalog.scripted(Function.LIFE_CYCLES),
        *catalog.scripted(Function.RACES),
        *catalog.mixed(lambda name: options.draw_of(f"{Function.WORKLOAD.id}[{name}]").seed),
        *catalog.of_own_faults(),
        *catalog.of_remaining_families(has_own_state=options.has_own_state),
        *catalog.of_scenarios(options.selection, has_own_state=options.has_own_state),
    ]
    config = options.defaults.config
    is_replicated = config.nodes >= NODES_FOR_FAILOVER and options.has_own_state
    short = short_suite(tests, config.seed, is_store=catalog.is_store, is_replicated=is_replicated)
    return SuitePlan(catalog, options, tests, short)


def arguments_of(test: SuiteTest) -> dict[str, Any]:
    """Return what a test passes to `run_workload`."""
    return read_options({"workload": test.workload, "nemesis": test.faults})


def long_runs_early(runs: Sequence[Request], lengths_s: Mapping[str, float] = {}) -> list[Request]:
    """Put the longest runs first, so that none ends the session alone.

    The first run keeps its place, because it checks the description for all others. `lengths_s` has the length of each
    test's run, if that is known before the boot.
    """
    first, *others = runs

    def length(run: Request) -> tuple[float, bool, float]:
        # Faults that wait for scripts take a run far beyond its time limit.
        scenario = scenario_in(run.config.nemesis)
        overruns = bool(scenario and scenario.facts.waits)
        return lengths_s.get(run.test, 0.0), overruns, run.config.time_limit_s

    return [first, *sorted(others, key=length, reverse=True)]
