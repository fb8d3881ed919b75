"""Turns a system, the options and a seed into the runs of the suite."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.capabilities import ProbesFacets
from kingslayer.harness.cluster.configure import read_options
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import SWARM, Function, SuiteTest
from kingslayer.harness.session.suite.planned_run import PlannedRun, plan_call
from kingslayer.harness.session.suite.selection import short_suite
from kingslayer.harness.session.suite.sharing import group_of
from kingslayer.harness.session.suite.swarm_runs import values_in_night
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER, scenario_in

SCRIPT_LENGTHS: Final = (2, 4, 8)
"""The further runs of a test take these factors on the length of drawn scripts in turn."""
LONG_RUN: Final = 1.5
"""A run counts as long if its time limit exceeds this multiple of the median."""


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
    """

    defaults: RunDefaults
    selection: str = ""
    reruns: Mapping[str, Draw] = field(default_factory=dict)
    has_own_state: bool = True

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

    def run_of(self, test: SuiteTest, seed_offset: int = 0) -> PlannedRun:
        """Return a test's own run, or a further one."""
        if seed_offset and test.function is Function.WORKLOAD:  # the mix of faults depends on the seed
            seed = self.options.draw_of(test.id, seed_offset).seed
            test = next((redrawn for redrawn in self.catalog.mixed(lambda _: seed) if redrawn.id == test.id), test)
        draw = self.options.draw_of(test.id, seed_offset)
        if test.scenario == SWARM and draw.script_length > 1:  # a further run, or its rerun
            config = replace(self.options.defaults.config, seed=draw.seed)
            drawn = values_in_night(self.catalog.system, config, test.workload, draw.script_length)
            return replace(self.call_of(test, arguments_of(test) | drawn, seed_offset), drawn=drawn)
        return self.call_of(test, arguments_of(test), seed_offset)

    def nth_run(self, number: int, tests: Sequence[SuiteTest], seed: int) -> PlannedRun:
        """Return a run of an endless order: each of these tests once, and then their further runs in turn."""
        seed_offset, position = divmod(number, len(tests))
        return self.call_of(tests[position], arguments_of(tests[position]) | {"seed": seed}, seed_offset)

    def call_of(self, test: SuiteTest, values: Mapping[str, Any], seed_offset: int = 0, call: int = 0) -> PlannedRun:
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

    def as_first(self, run: PlannedRun, tests: Sequence[SuiteTest]) -> PlannedRun:
        """Let a run try the operations of all these tests at its boot, so that a wrong description shows at once."""
        # In virtual time, its replay would then differ.
        if not isinstance(self.catalog.system, ProbesFacets) or is_virtual(run.config):
            return run
        facets = {facet for test in tests for facet in workloads.find(test.workload)({}).facets}
        return replace(run, config=replace(run.config, trial_facets=tuple(sorted(facets))))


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


def long_runs_early(runs: Sequence[PlannedRun], lengths_s: Mapping[str, float] = {}) -> list[PlannedRun]:
    """Move the long runs to the front, so that none ends the session alone.

    The first run keeps its place, because it checks the description for all others. `lengths_s` has the length of each
    test's run, if that is known before the boot.
    """
    first, *others = runs
    median_s = statistics.median(run.config.time_limit_s for run in runs)

    def length(run: PlannedRun) -> tuple[float, bool, bool]:
        # Faults that wait for scripts take a run far beyond its time limit.
        scenario = scenario_in(run.config.nemesis)
        overruns = bool(scenario and scenario.facts.waits)
        return lengths_s.get(run.test.id, 0.0), overruns, run.config.time_limit_s > LONG_RUN * median_s

    return [first, *sorted(others, key=length, reverse=True)]
