"""The plan of a hunt: what its system and its user allow, and the order of the suite's tests and the swarm runs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.system_info import SystemInfo, info_of
from kingslayer.api.topology import topology_of
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.bugs.published import why_unpromised
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure, left_open
from kingslayer.harness.cluster.driving.scenario import unmixed, why_unfit
from kingslayer.harness.cluster.registry import node_count, system_of, version_for_batch
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import SuiteTest
from kingslayer.harness.session.suite.plan import SuiteOptions, SuitePlan, plan_suite
from kingslayer.harness.session.suite.swarm import SETTINGS, swarm
from kingslayer.harness.session.suite.swarm_runs import NODES_WITH_PEERS, NONE, ChosenRun, SwarmRuns, built_in_options
from kingslayer.history.causes import Cause
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.nemesis import FAMILIES, family, scenarios
from kingslayer.nemesis.families.idle import IDLE
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.nemesis.schedule.run_plan import GROUPS, expand
from kingslayer.options.config import RunConfig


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


class HuntPlan:
    """Finds the workloads and faults that the system supports, and puts the runs of a hunt into their order.

    Unless the hunt names its faults, every other run follows the plan of the suite. The others are swarm runs.
    On a system for which swarm.toml has recipes, these have a head start.

    Attributes:
        base: a run without faults, with the settings that all runs share.
        workloads, families, scenarios: the candidates for each run.
        follows_suite: whether the plan of the suite gets its turns.
        left_out: the fault families that are skipped because the system does not claim to tolerate them, with reasons.

    Raises:
        UsageError: a name or an option is wrong, or no run is possible.
        ClusterError: no backend works.
    """

    def __init__(self, hunt: Hunt, executor: ExecutorConfig) -> None:
        self._hunt = hunt
        self._given = dict(hunt.values)
        config = configure(hunt.system, self._given)
        config = replace(config, version=version_for_batch(config))
        system = system_of(config)
        self._system = system
        self._info = _checked(info_of(system), system.name)
        self._session = None
        with executor.checking():
            self._session = testbeds.Testbed.find(config)

        self._drawn_settings = [key for key in SETTINGS if key not in self._given]
        has_fixed_nodes = config.hosts or node_count(config.system)
        if has_fixed_nodes:
            self._drawn_settings = [key for key in self._drawn_settings if key != "nodes"]

        workload_names = hunt.workloads or testbeds.workloads_for_bug(system, config.options.get("bug")) or ["register"]
        if not hunt.workloads:  # a workload of ON_REQUEST has the name of the facet that it needs
            workload_names = [*workload_names, *(name for name in workloads.ON_REQUEST if name in system.facets)]
        self.workloads = self._possible(
            workload_names, lambda name: self._without_faults(config, name), is_named=bool(hunt.workloads)
        )

        self.base = replace(self._without_faults(config, self.workloads[0]), version=system.version)
        # Set the options without which the system would promise less, such as fsync=on. The user's values prevail.
        for name in swarm().promising.keys() & built_in_options(system).keys():
            promising = replace(self.base, options={name: swarm().promising[name]} | self.base.options)
            with suppress(UsageError):  # this version does not support the option
                system_of(promising)
                self.base = promising
                self._given["options"] = promising.options

        self.left_out: dict[str, str] = {}
        named_scenarios = {name: scenario for name in hunt.faults if (scenario := scenarios.scenario_in([name]))}
        self.families = self._families([name for name in hunt.faults if name not in named_scenarios])
        self.scenarios = self._scenarios(named_scenarios)
        self.follows_suite = self._session is not None and not (hunt.faults or self.base.exact)
        is_aimed_at = config.system in SYSTEMS and swarm().has_recipe_for(config.system)
        self._head_start = swarm().head_start if is_aimed_at else 0
        self._refused: set[str] = set()
        self._plans: dict[int, tuple[SuitePlan, list[SuiteTest]]] = {}

    @property
    def can_reuse(self) -> bool:
        """Whether runs can reuse clusters, which requires local machines and a single server version."""
        return bool(self._session and self._session.can_reuse(self.base))

    def _without_faults(self, config: RunConfig, workload: str) -> RunConfig:
        return replace(config, workload=workload, nemesis=())

    def _families(self, given: list[str]) -> list[str]:
        """Return the fault families to draw from, and set `left_out`. `given` has the user's families and groups."""
        named = [name for name in given if name not in GROUPS]
        if files := [name for name in named if name.endswith(SUFFIX)]:
            raise UsageError(
                f"a hunt chooses its own faults, and cannot use {files[0]}",
                "name fault families or scenarios, or use `kingslayer campaign`",
            )
        has_only_scenarios = self._hunt.faults and not given
        if has_only_scenarios:
            return []

        usual = [
            name
            for name, fault_family in FAMILIES.unasked().items()
            if self.base.upgrade_to or not fault_family.needs_next_version
        ]
        usual = [name for name in usual if Effect.DAMAGES_DATA not in family(name).effects and name not in OF_LOAD]

        # A family is implied by one of the user's groups, or because the user has named no faults at all.
        in_groups = expand(name for name in given if name in GROUPS)
        implied = [name for name in usual if name not in named and (name in in_groups or not self._hunt.faults)]
        implied = [name for name in implied if not self._refusal(self._base_with_fault(name))]
        self.left_out = {name: why for name in implied if (why := self._why_never(name))}

        named = self._possible(named, self._base_with_fault, is_named=True) if named else []
        chosen = [*named, *(name for name in implied if name not in self.left_out)]
        return chosen if chosen and self._hunt.faults else [*chosen, NONE]

    def _scenarios(self, named: dict[str, scenarios.Scenario]) -> dict[str, scenarios.Scenario]:
        """Return the scripted fault scenarios to draw from: the user's, and the built-in ones that apply."""
        usual_nodes = max(self.base.nodes, NODES_WITH_PEERS) if "nodes" in self._drawn_settings else self.base.nodes
        impossible = self._session.impossible(replace(self.base, nodes=usual_nodes)) if self._session else {}
        fitting = {}
        # A swarm run draws its own settings, so it takes a scenario of mere conditions only by name.
        shipped = {name: scenarios.shipped(name) for name in scenarios.FILES}
        candidates = {name: scenario for name, scenario in shipped.items() if scenario.has_preset} | named
        for name, full_scenario in candidates.items():
            scenario = full_scenario.without(unmixed(self._system, impossible))
            nodes = scenario.facts.nodes_near(usual_nodes) if "nodes" in self._drawn_settings else usual_nodes
            # A scenario that the user has not named may use only the hunt's fault families.
            if name in named or {*scenario.families()} <= {*self.families, IDLE}:
                why = why_unfit(scenario, self._system, nodes, scenario.facts.first_choices(), {})
                refusal = UsageError(f"the scenario {name} does not fit: {why}") if why else None
                if not (refusal := refusal or self._refusal(replace(self._base_with_fault(name), nodes=nodes))):
                    fitting[name] = scenario
                elif name in named:
                    raise refusal
        return fitting

    def _base_with_fault(self, name: str) -> RunConfig:
        return replace(self.base, nemesis=() if name == NONE else (name,))

    def _why_never(self, name: str) -> str:
        """Return why the system promises nothing under a fault family with any workload; "" if it does promise."""
        if self._info.survives and name not in self._info.survives:
            return "they are not in the system's `survives`"
        reasons = [why_unpromised(replace(self.base, workload=workload), name) for workload in self.workloads]
        return reasons[0] if all(reasons) else ""

    def _possible(self, names: Sequence[str], run: Callable[[str], RunConfig], *, is_named: bool) -> list[str]:
        """Return the names for which `run(name)` is a supported configuration.

        Raise UsageError if none is supported, or if the user chose the names (`is_named`) and any is unsupported.
        """
        refusals = {name: self._refusal(run(name)) for name in names}
        errors = [error for error in refusals.values() if error is not None]
        if errors and (is_named or len(errors) == len(refusals)):
            raise errors[0]
        return [name for name, refusal in refusals.items() if refusal is None]

    def _refusal(self, config: RunConfig) -> UsageError | None:
        """Return why a run is impossible; None if it is possible, or if only a remote worker can check that."""
        try:
            if self._session:
                self._session.prepare(config, Quiet())
        except UsageError as error:
            return error
        return None

    def learn(self, outcome: Outcome) -> bool:
        """Drop the fault families that a run reported as unsupported, and return whether there were any.

        Some families detect that only once the server runs.

        Raises:
            UsageError: the user has named that family, or no fault is left.
        """
        refused = {
            problem.family for problem in outcome.summary.problems if problem.cause is Cause.REFUSED and problem.family
        }
        if not refused.isdisjoint(self._hunt.faults):
            outcome.require_possible()
        self.families = [name for name in self.families if name not in refused]
        if refused:
            self._refused.update(refused)
            self._plans.clear()
        self.scenarios = {
            name: scenario for name, scenario in self.scenarios.items() if refused.isdisjoint(scenario.families())
        }
        if not (self.families or self.scenarios):
            outcome.require_possible()
        return bool(refused)

    def nth_run(self, first_seed: int, number: int, folder: Path) -> ChosenRun:
        """Return a run of the hunt's endless order.

        Args:
            number: the run's index, from 0. Its seed is `first_seed` plus this number.
            folder: where the run's fault schedule is written, if the run needs a schedule file.

        Raises:
            UsageError: the given options allow hardly any run.
        """
        seed = first_seed + number
        plan, tests = self._plan(first_seed) if self.follows_suite else (None, [])
        if plan and tests and number >= self._head_start:
            turn, is_swarm_turn = divmod(number - self._head_start, 2)
            number = self._head_start + turn
            if not is_swarm_turn:
                planned = plan.nth_run(turn, tests, seed)
                if self._refusal(planned.config) is None:
                    return ChosenRun(planned.config, planned.test.faults)

        swarm_runs = SwarmRuns(
            system=self._system,
            name=self._hunt.system,
            base=self.base,
            given=self._given,
            open_settings=self._drawn_settings,
            workloads=self.workloads,
            families=self.families,
            scenarios=self.scenarios,
            named_faults=self._hunt.faults,
            refusal=self._refusal,
        )
        return swarm_runs.nth(number, first_seed, seed, folder)

    def _plan(self, seed: int) -> tuple[SuitePlan, list[SuiteTest]]:
        """Return the plan of the suite, and the tests of its short suite that the hunt allows."""
        assert self._session is not None
        if seed not in self._plans:
            config = replace(self.base, seed=seed, adapts=left_open(self._given))
            options = SuiteOptions(
                RunDefaults(config, self._given.get("interval")),
                has_own_state=not topology_of(self._system).is_stateless,
            )
            plan = plan_suite(Catalog(self._session, config), options)
            self._plans[seed] = plan, [test for test in plan.short if self._allows(plan, test)]
        return self._plans[seed]

    def _allows(self, plan: SuitePlan, test: SuiteTest) -> bool:
        """Return whether a test is worth a turn. The swarm runs have the random mixes of faults."""
        if test.workload not in self.workloads or not (test.scenario or test.function.is_scripted):
            return False
        config = plan.run_of(test).config
        families = scenarios.shipped(test.scenario).families() if test.scenario else []
        is_promised = not any(why_unpromised(config, name) for name in families if name not in OF_LOAD)
        return is_promised and self._refused.isdisjoint(families)


def _checked(info: SystemInfo, name: str) -> SystemInfo:
    """Validate the properties that a system declares about itself, and return them. Raise ContractError if invalid."""
    info.check()
    if unknown := [name for name in info.survives if name not in FAMILIES]:
        what = f"`survives` of the system {name} has {unknown[0]!r}, which is not a fault family"
        raise ContractError(what, f"choose from {', '.join(FAMILIES)}")
    return info
