"""Checks that a run is possible on a system and a backend, and drafts its plan. Nothing is started for that."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import Backend, System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import Topology
from kingslayer.checkers.every_run.stats import OK_MIN
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.harness.cluster.configure import as_stored, with_options
from kingslayer.harness.cluster.driving.scenario import (
    is_store,
    unmixed,
    why_no_episode,
    why_unplayable,
    workloads_of,
)
from kingslayer.harness.cluster.own_faults import use_faults_of
from kingslayer.harness.cluster.planning.beside import check_beside, configs_beside
from kingslayer.harness.cluster.planning.conditions import with_drawn_conditions
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.planning.given_scripts import check_scripts, with_own_faults
from kingslayer.harness.cluster.planning.workload_choice import (
    check_bug,
    check_facets,
    fitting_workloads,
    make_workload,
)
from kingslayer.harness.request import Request
from kingslayer.harness.run.observer import Observer
from kingslayer.history.op import SCRIPT
from kingslayer.history.timeline import SERVICE_CUT
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import Scenario, scenario_in
from kingslayer.nemesis.schedule import language, zones
from kingslayer.nemesis.schedule.run_plan import check_possible, expand, families_of, impossible, left_out, plan_run
from kingslayer.options.config import RunConfig, Schedule
from kingslayer.options.settings_files import read_toml
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.options import CYCLES, ONLY_CYCLE


@dataclass(frozen=True)
class Drafter:
    """Drafts the runs of one system on one backend."""

    system: System
    backend: Backend
    topology: Topology

    def left_out(self, config: RunConfig) -> dict[str, str]:
        """Return the fault families that groups such as `all` omit, each with the reason."""
        use_faults_of(self.system)
        return {**info_of(self.system).not_in_all, **left_out(config, self.backend, self.system)}

    def impossible(self, config: RunConfig) -> dict[str, str]:
        """Return the fault families that scenarios cannot use, each with the reason."""
        use_faults_of(self.system)
        return {**info_of(self.system).not_in_all, **impossible(config, self.backend, self.system)}

    def fill(self, config: RunConfig) -> RunConfig:
        """Return `config` with its backend, version and fault families made explicit, as a replay needs them."""
        nemesis = tuple(expand(config.nemesis, self.left_out(config)))
        backend = config.backend or self.backend.name
        has_open_view = getattr(self.backend, "has_open_view", False) or msgspec.UNSET
        return msgspec.structs.replace(
            config, backend=backend, version=self.system.version, nemesis=nemesis, has_open_view=has_open_view
        )

    def draft(self, config: RunConfig, observer: Observer) -> Draft:
        """Check a run, and return its draft. Tell the observer which faults it has.

        Raises:
            UsageError: a name, an option, a facet or a fault is not possible here.
        """
        if config.first_pass_s and config.nemesis and not config.schedule:  # a stored run is planned anew
            config = msgspec.structs.replace(config, time_limit_s=config.first_pass_s, first_pass_s=msgspec.UNSET)
        config = _with_implied_options(config)
        omitted_faults = unmixed(self.system, self.impossible(config))
        config = with_drawn_conditions(
            config,
            omitted_faults,
            has_leader=not self.topology.has_plain_replicas,
            is_store=is_store(self.system, fitting_workloads(self.system)),
            has_queue="tasks" in self.system.facets,
            withdrawn={name for entry in info_of(self.system).withdrawn() for name in Withdrawal.read(entry).occasions},
        )
        workload = make_workload(config, has_cas=info_of(self.system).has_cas)
        schedule = self.schedule(Request(config), observer)

        check_facets(config, workload, self.system)
        check_beside(config)
        for other in configs_beside(config):
            check_facets(other, make_workload(other), self.system)
        check_scripts(config, self.system)
        check_bug(config, self.system)
        _check_rate(config)
        _check_client_processes(config, schedule)
        return Draft(Request(self.fill(config)), workload, schedule)

    def schedule(self, request: Request, observer: Observer) -> Schedule:
        """Plan and validate a run's faults, and report them to the observer. Raises as `draft` does."""
        config = request.config
        why_left_out = self.left_out(config)
        omitted_faults = why_left_out
        scenario = request.faults.scenario
        if scenario:
            # A scenario may use families that `all` omits. It drops only optional faults that are impossible here, or
            # that the system does not claim to survive.
            omitted_faults = unmixed(self.system, self.impossible(config), scenario)
            self._refuse_scenario(config, why_no_episode(scenario, self.system, config.nodes, omitted_faults))

        schedule = plan_run(config, omitted_faults, topology=self.topology)
        if scenario:
            self._check_scenario(config, scenario, observer)
        self._check_zones(config)
        check_possible(schedule, config, self.backend, self.system)
        _announce_faults(config, schedule, why_left_out, self.system, observer)
        return schedule

    def _check_zones(self, config: RunConfig) -> None:
        """Refuse a user's partition of nodes without peers that leaves open what happens to their store."""
        has_choice = self.topology.stores and not self.topology.has_peers
        if config.schedule or not has_choice or SERVICE_CUT in unmixed(self.system, info_of(self.system).not_in_all):
            return
        for name in config.nemesis:
            if name.endswith(language.SUFFIX):
                zones.require_chosen(name, read_toml(Path(name), dict[str, Any]).get("fault", []))

    def _check_scenario(self, config: RunConfig, scenario: Scenario, observer: Observer) -> None:
        """Refuse a scenario that cannot run here, and warn if the workload may not detect its bug."""
        impossible_faults = impossible(config, self.backend, self.system)
        self._refuse_scenario(config, why_unplayable(scenario, self.system, config.nodes, impossible_faults))

        # `seeing` lists the workloads that can detect the bug. For servers that only elect a leader,
        # `workloads_of` adds their workload.
        if config.workload not in (*scenario.facts.seeing(), *workloads_of(scenario, self.system, [config.workload])):
            name = config.nemesis[0]
            seeing = ", ".join(scenario.facts.seeing())
            observer.warn(
                f"the workload {config.workload} may miss the bug that {name} looks for; these can detect it: {seeing}"
            )

    def _refuse_scenario(self, config: RunConfig, why: str) -> None:
        """Raise UsageError if there is a reason why the run's scenario cannot run."""
        if why:
            raise UsageError(f"the scenario {config.nemesis[0]} cannot run on {self.system.name}: {why}")


def drafts_beside(draft: Draft, *, has_cas: bool) -> list[Draft]:
    """Return a draft for each workload of a run's option `beside`."""
    configs = map(_with_implied_options, configs_beside(draft.config))
    return [Draft(Request(config), make_workload(config, has_cas=has_cas), draft.schedule) for config in configs]


def _with_implied_options(config: RunConfig) -> RunConfig:
    """Add the workload options that follow from the rest of a run, unless the user has set them.

    Life cycles are scripts that take a lock or a task through its states. A run without faults plays "some":
    a time limit that the user has set may cut them short. With "all", it goes on until each has been played.
    """
    if SCRIPT in config.options:
        return with_own_faults(config)
    if ONLY_CYCLE in config.options:  # the chosen cycle may be any of them
        config = with_options(config, {CYCLES: "all"})
    if scenario := scenario_in(config.nemesis):
        return with_options(as_stored(config) if config.schedule else config, scenario.facts.options)
    has_faults = config.schedule or expand(config.nemesis)
    return config if has_faults else with_options(config, {CYCLES: "some"})


def _announce_faults(
    config: RunConfig, schedule: Schedule, why_left_out: Mapping[str, str], system: System, observer: Observer
) -> None:
    """Say which fault families a run has, and why it lacks others that the user has asked for."""
    planned = families_of(schedule)
    observer.phase(f"faults: {', '.join(planned) or 'none'}")
    if config.schedule:
        return
    unplanned = [name for name in expand(config.nemesis) if name in FAMILIES and name not in planned]
    possible = expand(config.nemesis, why_left_out)
    for name in unplanned:
        # Say nothing of a family that makes no sense for this system, such as database faults without a database.
        if name not in possible and FAMILIES[name].concerns(system):
            observer.phase(f"  no {name}: {why_left_out[name]}")
    if without_time := ", ".join(name for name in unplanned if name in possible):
        observer.phase(
            f"  the run is too short to inject {without_time}: use a longer --time-limit or a shorter --interval"
        )


def _check_rate(config: RunConfig) -> None:
    """Refuse a rate and time limit that allow less than one operation."""
    if config.rate and not config.schedule and config.rate * config.time_limit_s < 1:
        what = f"--rate {config.rate:g} for {config.time_limit_s:g} s gives less than one operation"
        raise UsageError(
            f"{what}, but a verdict needs at least {OK_MIN} successful operations", "raise --rate or --time-limit"
        )


def _check_client_processes(config: RunConfig, schedule: Schedule) -> None:
    """Refuse client processes for the workload leadership: only the harness can read a node's role from its log."""
    faults = [name for name in families_of(schedule) if FAMILIES[name].needs_client_processes]
    if config.workload == LEADERSHIP and (config.client_processes or faults):
        raise UsageError(
            f"the workload {LEADERSHIP} has no clients that could run in processes of their own",
            f"leave out {f'the fault {faults[0]}' if faults else '--client-processes'}",
        )
