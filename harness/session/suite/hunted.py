"""Chooses the tests of a hunt: those of the suite that have the workloads and faults which the user allows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.system_info import SystemInfo, info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.bugs.published import why_unpromised
from kingslayer.harness.cluster.driving.scenario import why_unfit
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.session.suite.catalog import HALVES, Catalog, scenario_named
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.harness.session.suite.plan import SuiteOptions, SuitePlan, plan_suite, swarm_tests
from kingslayer.harness.session.suite.selection import priority
from kingslayer.harness.session.suite.swarm import NONE, SCENARIOS
from kingslayer.history.effects import OF_LOAD
from kingslayer.nemesis import FAMILIES, scenarios
from kingslayer.nemesis.families.idle import IDLE
from kingslayer.nemesis.scenarios.mix import ABSENCES
from kingslayer.nemesis.scenarios.traits import ranked
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.nemesis.schedule.run_plan import GROUPS, expand
from kingslayer.options.config import RunConfig

CONTENDED: Final = ("values", "exclusive")
"""The groups of workloads whose clients compete for the same keys. They find races without any fault."""


class Hunt(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The user's settings for a randomized bug search. An interrupted search with equal settings is resumed.

    Attributes:
        system: the system as on the command line, such as "etcd:3.5.1".
        workloads, faults: the names to choose from; a fault is a family or a scenario. Empty means all that the system
            supports and claims to tolerate.
        values: the options that all runs share, by key.
    """

    system: str
    workloads: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    values: dict[str, Any] = {}


class Hunted(NamedTuple):
    """The tests of a hunt.

    Attributes:
        of_swarm: those from which its swarm runs are drawn.
        of_suite: those that run as in the suite, the short suite first; none if the user has named faults.
    """

    plan: SuitePlan
    of_swarm: list[SuiteTest]
    of_suite: list[SuiteTest]


def hunted(hunt: Hunt, testbed: Testbed, config: RunConfig) -> Hunted:
    """Return the tests of a hunt whose runs start from `config`.

    Raises:
        UsageError: a name or an option is wrong.
        ContractError: the system's facts are wrong.
    """
    _check_facts(info_of(testbed.system), testbed.system.name)
    named_scenarios = [name for name in hunt.faults if scenarios.scenario_in([name])]
    named_families = [name for name in hunt.faults if name not in (*named_scenarios, NONE)]
    if files := [name for name in named_families if name.endswith(SUFFIX)]:
        hint = "name fault families or scenarios, or use `kingslayer campaign`"
        raise UsageError(f"a hunt chooses its own faults, and cannot use {files[0]}", hint)

    names = hunt.workloads or _usual_workloads(testbed, config)
    for name in hunt.workloads or names[:1]:
        testbed.prepare(replace(config, workload=name), Quiet())
    for name in named_families:
        testbed.prepare(replace(config, workload=names[0], nemesis=(name,)), Quiet())

    runs = [replace(config, workload=name) for name in names]
    unpromised = [name for name in FAMILIES if name not in OF_LOAD and all(why_unpromised(run, name) for run in runs)]
    plan = _plan(hunt, Catalog(testbed, config, only=names, without=unpromised), config)
    if not hunt.faults:
        others = sorted((test for test in plan.tests if test not in plan.short and not test.why_unfit), key=priority)
        of_suite = [] if config.exact else _promised([*plan.short, *others], plan)
        contended = [name for name in names if name in ranked(CONTENDED)] or names
        return Hunted(plan, _promised([*swarm_tests(plan), *_without_faults(contended)], plan), of_suite)

    tests = [test for name in named_scenarios for test in _named(name, plan, testbed)]
    if len(named_scenarios) == len(hunt.faults):
        return Hunted(plan, tests, [])

    # A group such as `all` stands only for the families that the system promises to survive.
    in_groups = expand((name for name in named_families if name in GROUPS), testbed.left_out(config))
    survived = [name for name in in_groups if name in (info_of(testbed.system).survives or in_groups)]
    implied = [name for name in survived if name not in unpromised]
    families = tuple(dict.fromkeys([*(name for name in named_families if name not in GROUPS), *implied]))
    if not (families or tests or NONE in hunt.faults):
        hint = "to test such a fault all the same, give its own name in place of the group"
        raise UsageError(f"{testbed.system.name} promises nothing under the faults {','.join(hunt.faults)}", hint)
    tests += (test for test in _using_only(families, plan) if test not in tests)

    config = replace(config, nemesis=families)
    plan = _plan(hunt, Catalog(testbed, config, user_chose_faults=True, only=names), config)
    if families and NONE in hunt.faults:
        tests += _without_faults(names)
    return Hunted(plan, [*tests, *plan.tests], [])


def _plan(hunt: Hunt, catalog: Catalog, config: RunConfig) -> SuitePlan:
    # A hunt has the time for the scenarios that neither the suite nor swarm runs have.
    played_anyway = {*SCENARIOS, *(half for halves in HALVES.values() for half in halves)}
    by_name = [name for name in scenarios.FILES if not (scenarios.shipped(name).facts.suite or name in played_anyway)]
    options = SuiteOptions(
        RunDefaults(config, hunt.values.get("interval")),
        selection=" ".join(by_name),
        has_own_state=not topology_of(catalog.system).is_stateless,
        draws_size="nodes" not in hunt.values,
    )
    return plan_suite(catalog, options)


def _usual_workloads(testbed: Testbed, config: RunConfig) -> list[str]:
    """Return the workloads of the suite, and those ON_REQUEST, which have the name of the facet that they need."""
    on_request = [name for name in workloads.ON_REQUEST if name in testbed.system.facets]
    return [*dict.fromkeys([*Catalog(testbed, config).workloads, *on_request])] or ["register"]


def _named(name: str, plan: SuitePlan, testbed: Testbed) -> list[SuiteTest]:
    """Return the tests of a scenario that the user has named. Raise UsageError if it cannot run."""
    scenario = scenario_named(name)
    chosen = plan.catalog.workloads_for(name) or plan.catalog.workloads
    tests = [SuiteTest(Function.SCENARIO, f"{name}-{workload}", workload, name) for workload in chosen]
    config = plan.swarm_run_of(tests[0], seed_offset=1).config
    if why := why_unfit(scenario, testbed.system, config.nodes, scenario.facts.first_choices(), {}):
        raise UsageError(f"the scenario {name} does not fit: {why}")
    testbed.prepare(config, Quiet())
    return tests


def _without_faults(names: Sequence[str]) -> list[SuiteTest]:
    """Return a test without faults for each workload."""
    return [SuiteTest(Function.WORKLOAD, f"{name}-{NONE}", name, NONE) for name in names]


def _using_only(families: Sequence[str], plan: SuitePlan) -> Iterator[SuiteTest]:
    """Yield the tests of the scenarios whose faults are all of these families."""
    for test in dict.fromkeys([*plan.tests, *swarm_tests(plan)]):
        if test.scenario and not test.why_unfit:
            scenario = scenario_named(test.scenario)
            if scenario.has_preset and families and {*scenario.families()} <= {*families, IDLE}:
                yield test


def _promised(tests: Sequence[SuiteTest], plan: SuitePlan) -> list[SuiteTest]:
    """Return the tests without a fault under which a built-in system is documented to promise nothing."""

    def is_promised(test: SuiteTest) -> bool:
        if test.scenario:
            scenario = scenario_named(test.scenario).without(plan.catalog.impossible)
            families = [*scenario.families(), *(ABSENCES if scenario.facts.conditions else ())]  # conditions draw these
        else:
            families = [name for name in test.faults.split(",") if name in FAMILIES]
        run = replace(plan.options.defaults.config, workload=test.workload)
        return not any(why_unpromised(run, name) for name in families if name not in OF_LOAD)

    return [*filter(is_promised, tests)]


def _check_facts(info: SystemInfo, name: str) -> None:
    """Raise ContractError if the facts that a system states about itself are invalid."""
    info.check()
    if unknown := [name for name in info.survives if name not in FAMILIES]:
        what = f"`survives` of the system {name} has {unknown[0]!r}, which is not a fault family"
        raise ContractError(what, f"choose from {', '.join(FAMILIES)}")
