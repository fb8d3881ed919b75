"""Lists the tests that the suite has for a system."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from kingslayer import nemesis, workloads
from kingslayer.api.capabilities import actions_of
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.cluster.configure import resized
from kingslayer.harness.cluster.driving.scenario import (
    DISK_FAULTS,
    is_in_suite,
    is_store,
    unmixed,
    why_unfit,
    workloads_of,
)
from kingslayer.harness.cluster.testbeds import Testbed, workloads_for_bug
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.session.suite import mixes
from kingslayer.harness.session.suite.entry import OWN_FAULTS, SWARM, UNFIT, Function, SuiteTest
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.families.admin import ACTIONS
from kingslayer.options.config import RunConfig
from kingslayer.workloads.scripts.options import CYCLES

ADMIN: Final = "admin"
HALVES: Final = {"restarts": ("restarts-after-kills", "restarts-after-power-cuts")}
"""On a single node, such a scenario would end the suite alone. Its halves run side by side."""


class Catalog:
    """The workloads, faults and scenarios of a system on a backend.

    Args:
        user_chose_faults: whether `config.nemesis` takes the place of each possible family that the system survives.
        matrix: whether each workload runs under each family alone.
        only: these workloads take the place of the system's usual ones.
        without: the families that mixes of random faults leave out.

    Attributes:
        impossible: the fault families that cannot be injected, each with the reason.
        parts: the instrumentation that the nodes need for all faults that may come.
    """

    def __init__(
        self,
        testbed: Testbed,
        config: RunConfig,
        *,
        user_chose_faults: bool = False,
        matrix: bool = False,
        only: Sequence[str] = (),
        without: Collection[str] = (),
    ) -> None:
        self.system = testbed.system
        usual = _suite_workloads(self.system, config)
        self.workloads = [*only] or usual
        self.is_store = is_store(self.system, usual)
        self.impossible = testbed.impossible(config)
        self.has_scenarios = not (user_chose_faults or matrix)
        self._config = config
        self._user_chose_faults = user_chose_faults
        self._matrix = matrix

        possible = [name for name in testbed.possible(config) if name not in without]
        # Nodes that keep their state in a shared database have nothing to lose on their own disks.
        if topology_of(self.system).is_stateless and not user_chose_faults:
            possible = [name for name in possible if name not in DISK_FAULTS]
        # A system that lists no families under `survives` claims to survive all.
        survived = [name for name in possible if name in (info_of(self.system).survives or possible)]
        self._families = config.nemesis if user_chose_faults else survived

        # A schedule file may hold any fault.
        names_only_families = user_chose_faults and nemesis.FAMILIES.keys() >= set(self._families)
        self.parts = testbed.usual_parts(self._families if names_only_families else possible)

    def scripted(self, function: Function) -> list[SuiteTest]:
        """Return a test without faults for each workload that has scripts."""
        with_scripts = [name for name in self.workloads if CYCLES in workloads.find(name)({}).options]
        return [SuiteTest(function, name, name, "none") for name in with_scripts if self.has_scenarios]

    def mixed(self, seed_of: Callable[[str], int]) -> list[SuiteTest]:
        """Return the tests of each workload under random faults. `seed_of` gets the name of a test."""
        if self._matrix and self._user_chose_faults:
            return _tests_of(mixes.matrix(self.workloads, self._families or ["none"]))
        if self._matrix:
            return _tests_of(mixes.matrix(self.workloads, ["none", *self._families]))
        # Under `--lf` each test has the seed with which it failed, so each is taken from a draw of its own.
        return _tests_of(
            {name: mixes.mixes(self.workloads, self._families, seed_of(name))[name] for name in self.workloads}
        )

    def of_own_faults(self) -> list[SuiteTest]:
        """Return the test of the user's own faults and actions, if there are any that the system survives."""
        if not (self.workloads and self.has_scenarios):
            return []

        families = [name for name in self._families if nemesis.FAMILIES[name].is_own]
        if own_actions(self.system) and ADMIN not in unmixed(self.system, self.impossible):
            # Only a restart shows whether a snapshot or a compaction has kept the state.
            families += [ADMIN, *(name for name in self._families if name == "kill")]
        return _tests_of({OWN_FAULTS: (self.workloads[0], ",".join(families))} if families else {})

    def of_remaining_families(self, *, has_own_state: bool) -> list[SuiteTest]:
        """Return tests for the applicable fault families that no other test injects."""
        if not (self.workloads and self.has_scenarios):
            return []

        # `unmixed` has the families that are impossible here, or that the system does not claim to survive.
        excluded = {*self._families, *OF_LOAD, OPERATE, *unmixed(self.system, self.impossible)}
        for test in self.of_scenarios(has_own_state=has_own_state):
            if not test.why_unfit:
                excluded.update(scenarios.shipped(test.scenario).families())

        remaining = []
        for name, family in nemesis.FAMILIES.unasked().items():
            needs_opt_in = family.needs_next_version or Effect.DAMAGES_DATA in family.effects
            if name in excluded or needs_opt_in:
                continue
            # Stateless nodes get only connection faults. The others are about a node's own state.
            if family.needs_relays or has_own_state:
                remaining.append(name)
        return _tests_of(mixes.on_request(self.workloads[0], remaining))

    def of_scenarios(self, selection: str = "", *, has_own_state: bool) -> list[SuiteTest]:
        """Return the tests of all scenarios, also of those that do not fit.

        Args:
            selection: the test ids and keywords on the command line. A test that the suite leaves out exists if they
                name it.
        """
        if not self.has_scenarios:
            return []

        names = {
            name for name in scenarios.FILES if is_in_suite(scenarios.shipped(name), self.system) or name in selection
        }
        for whole, halves in HALVES.items():
            if not _selected_cases(whole, selection) and self._can_split(halves, has_own_state=has_own_state):
                names = (names - {whole}) | {*halves}

        tests = []
        for name in scenarios.FILES:
            if name in names:
                tests += self.of_scenario(name, _selected_cases(name, selection), has_own_state=has_own_state)
        return tests

    def _can_split(self, halves: Sequence[str], *, has_own_state: bool) -> bool:
        tests = [test for half in halves for test in self.of_scenario(half, {}, has_own_state=has_own_state)]
        return self._config.nodes == 1 and not any(test.why_unfit for test in tests)

    def of_scenario(self, name: str, selected: Mapping[str, str], *, has_own_state: bool) -> list[SuiteTest]:
        """Return a scenario's default tests, and those that the user has selected."""
        scenario = scenario_named(name)
        nodes = resized(self._config, scenario).nodes
        if why := why_unfit(scenario, self.system, nodes, self.workloads, self.impossible, has_own_state=has_own_state):
            cases = dict.fromkeys((name, *selected))
            return [SuiteTest(Function.SCENARIO, case, "", name, f"{UNFIT}: {why}") for case in cases]

        defaults = workloads_of(scenario, self.system, self.workloads)
        workload_by_case = {f"{name}-{workload}": workload for workload in defaults}
        for case, workload in selected.items():
            if not workload:  # the command line names only the scenario
                workload_by_case[case] = defaults[0]
            elif workload in self.workloads:
                workload_by_case[case] = workload
        return [SuiteTest(Function.SCENARIO, case, workload, name) for case, workload in workload_by_case.items()]

    def workloads_for(self, name: str) -> list[str]:
        """Return the workloads with which swarm runs play a scenario. The dense faults of `swarm` suit every one."""
        if name == SWARM:
            return [*self.workloads]
        return [workload for workload in scenario_named(name).facts.seeing() if workload in self.workloads]


def scenario_named(name: str) -> scenarios.Scenario:
    """Return a built-in scenario, or the one in a user's file."""
    scenario = scenarios.scenario_in([name])
    assert scenario is not None
    return scenario


def own_actions(system: System) -> list[str]:
    """Return the actions of a user's system that the fault `admin` can perform."""
    return [name for name in ACTIONS if name in actions_of(system)] if is_users(system) else []


def _tests_of(cases: mixes.Cases) -> list[SuiteTest]:
    return [SuiteTest(Function.WORKLOAD, name, workload, faults) for name, (workload, faults) in cases.items()]


def _suite_workloads(system: System, config: RunConfig) -> list[str]:
    """Return the system's default workloads, or those that can detect the bug that the option `bug` plants.

    The workload "queue" is added for a server with real queues. A general key-value store keeps a queue in ordinary
    keys, which the other workloads test.
    """
    names = workloads_for_bug(system, config.options.get("bug"))
    if "queue" in system.facets and not is_store(system, names):
        return [*dict.fromkeys((*names, "queue"))]
    return names


def _selected_cases(scenario: str, selection: str) -> dict[str, str]:
    """Return {case id: workload} for the cases of a scenario that the command line names. The bare name has ""."""
    selected = {}
    if f"[{scenario}]" in selection:  # without the brackets, each longer id would match, too
        selected[scenario] = ""
    for workload in workloads.every():
        if f"{scenario}-{workload}" in selection:
            selected[f"{scenario}-{workload}"] = workload
    return selected
