"""Prepares runs: finds system and backend, checks the configuration, fills in defaults, and starts the machines."""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from kingslayer import workloads
from kingslayer.api.capabilities import services_of
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.parts import UNPRIVILEGED
from kingslayer.api.protocols import Backend, HasUpgrades, System
from kingslayer.api.system_info import info_of, misspellings, require_facts_in_info
from kingslayer.api.topology import Topology, topology_of
from kingslayer.checkers.every_run.stats import OK_MIN
from kingslayer.clusters.backends.choice import choose_backend
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages import answers
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.harness.annotators.withdrawals import check_entries
from kingslayer.harness.cluster.clients.adapters import ADAPTERS, facet_factory
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.configure import as_stored, read_options, with_options
from kingslayer.harness.cluster.default_backend import best_backend
from kingslayer.harness.cluster.driving.scenario import (
    is_store,
    unmixed,
    why_no_episode,
    why_unplayable,
    workloads_of,
)
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.cluster.open_files import allow_open_files
from kingslayer.harness.cluster.own_faults import fault_files, use_faults_of
from kingslayer.harness.cluster.planning.beside import check_beside, configs_beside, options_offered
from kingslayer.harness.cluster.planning.conditions import with_drawn_conditions
from kingslayer.harness.cluster.planning.draft import Prepared
from kingslayer.harness.cluster.planning.given_scripts import check_scripts, with_own_faults
from kingslayer.harness.cluster.registry import (
    find_faults,
    find_system,
    find_workload,
    missing_client,
    obtainable,
    system_of,
)
from kingslayer.harness.cluster.rider import Host
from kingslayer.harness.cluster.sandboxed.choice import sandbox_of
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.observer import Observer, Quiet, Result
from kingslayer.harness.run.runner import Run, Subject
from kingslayer.harness.run.signals.hooks import LIMITS_S, call, is_users
from kingslayer.harness.run.signals.interrupt import alarms_end, certainly, may_block_s, stopped_by_signals, unless
from kingslayer.harness.run.signals.interrupt import run as run_loop
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.signals.watchdog import BLOCKED_S
from kingslayer.harness.sandboxes.caller import SandboxedRun
from kingslayer.harness.sandboxes.files import files_for
from kingslayer.harness.sandboxes.sandbox import Sandbox, SandboxJob
from kingslayer.history.op import SCRIPT
from kingslayer.history.timeline import SERVICE_CUT
from kingslayer.nemesis import FAMILIES, parts_for
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.nemesis.schedule import language, zones
from kingslayer.nemesis.schedule.run_plan import check_possible, expand, families_of, impossible, left_out, plan_run
from kingslayer.options.config import RunConfig, Schedule
from kingslayer.options.settings_files import read_toml
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.loading import load_primitives
from kingslayer.primitives.registry import OWN, promise_table
from kingslayer.reports.words import amount
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.options import CYCLES, ONLY_CYCLE

_log = logging.getLogger(__name__)
T = TypeVar("T")

SYSTEM_MEMBERS: Final = ("name", "version", "backends", "facets", "logs", "install", "boot", "start", "ready")


@dataclass(frozen=True, slots=True)
class Testbed:
    """A system under test paired with the backend that hosts it. It validates, plans and starts runs.

    Attributes:
        system: the system under test; its files are installed on this host.
        backend: where its nodes run.
        paths: files that every node must be able to read.
        sandbox: the container or VM that executes the runs; None if this process does.
        why_backend: the sentence that explains the choice of the backend; "" if there was no choice.
        topology: the system's groups of machines.
    """

    __test__ = False  # pytest would collect it for its name

    system: System
    backend: Backend
    paths: tuple[Path, ...]
    sandbox: Sandbox | None = None
    why_backend: str = ""
    topology: Topology = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "topology", topology_of(self.system))

    @classmethod
    def find(cls, config: RunConfig, *, is_local: bool = False, backend: Backend | None = None) -> Testbed:
        """Resolve the system and the backend, which may take a trial boot. Raises the same errors as `open`.

        Args:
            is_local: this process must reach the nodes, so no sandbox is chosen.
            backend: use this backend instead of choosing one.
        """
        if config.nodes < 1:
            raise UsageError(
                f"--nodes {config.nodes}: a cluster needs at least 1 node", "give a larger number, such as 3 or 5"
            )
        read_options(config.given(), any_time=True)  # a RunConfig built in Python has not been validated yet
        allow_open_files(config)
        system = _conforming(system_of(config), config.system)
        _check_info(config, system)

        sandbox = None if is_local or backend else sandbox_of(config, system)
        why_backend = ""
        if sandbox:
            backend = sandbox.backend
        elif backend is None:
            run_id = secrets.token_hex(4)
            first = choose_backend(config.backend, system, run_id, config.hosts)
            backend, why_backend = best_backend(first, config, system, run_id)

        # A system without programs consists of objects in this process, and can only be simulated.
        if not (config.rate or info_of(system).has_programs):
            what = (
                f"with --rate 0 (no limit) the run would never end, because the operations of {system.name} take no "
                "virtual time, so the simulated clock would never advance"
            )
            raise UsageError(what, "give a rate, such as --rate 1000")
        return cls(system, backend, (), sandbox, why_backend)

    @classmethod
    def open(
        cls,
        config: RunConfig,
        observer: Observer,
        *,
        is_local: bool = True,
        backend: Backend | None = None,
        needs_client: bool = False,
        keeps_network: bool = False,
    ) -> Testbed:
        """Find system and backend as `find` does, and install the system's files on this host.

        Call it before the process has an event loop or a second thread: some backends change the whole process.
        Without `needs_client`, a missing client library is only a warning, because a test may bring its own client.
        With `keeps_network`, the caller must enter the backend netns itself, before it starts machines.

        Raises:
            UsageError: a name or an option is wrong.
            ClusterError: no backend works, the system cannot be installed, or too few files may be open.
        """
        testbed = cls.find(config, is_local=is_local, backend=backend)
        if missing := testbed.missing_client(config):
            if needs_client:
                raise missing
            _log.warning("%s", missing)

        system = obtainable(testbed.system)
        backend = testbed.backend
        observer.phase(f"testing {system.name} {system.version}, backend {testbed.describe()}")
        if testbed.why_backend:
            observer.phase(testbed.why_backend)
        if is_users(system):
            _check_settings(system, observer)

        paths = _install_versions(system, config)
        if testbed.sandbox:
            testbed.sandbox.enter()
        elif not (keeps_network and backend.name == "netns"):
            backend.enter()
        return cls(system, backend, tuple(dict.fromkeys(paths)), testbed.sandbox, testbed.why_backend)

    def missing_client(self, config: RunConfig) -> UsageError | None:
        """Return an error if the system's client library is missing. The harness's Docker image has all of them.

        The VM of an `--exact` run has only the libraries of this host.
        """
        return None if self.sandbox and not config.exact else missing_client(self.system)

    def describe(self) -> str:
        """Return one line about where the nodes run."""
        return (self.sandbox or self.backend).describe()

    def can_reuse(self, config: RunConfig) -> bool:
        """Return whether runs can reuse a cluster, which requires local machines and a single server version."""
        return not (self.sandbox or config.hosts or config.upgrade_to)

    def left_out(self, config: RunConfig) -> dict[str, str]:
        """Return the fault families that groups such as `all` omit, each with the reason."""
        use_faults_of(self.system)
        return {**info_of(self.system).not_in_all, **left_out(config, self.backend, self.system)}

    def impossible(self, config: RunConfig) -> dict[str, str]:
        """Return the fault families that scenarios cannot use on this system and backend, each with the reason."""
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

    def prepare(self, config: RunConfig, observer: Observer) -> Prepared:
        """Check that a run is possible on this system and backend, and plan it. Tell the observer which faults it has.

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
        workload = _workload(config, has_cas=info_of(self.system).has_cas)
        schedule = self.plan(config, observer)

        check_facets(config, workload, self.system)
        check_beside(config)
        for other in configs_beside(config):
            check_facets(other, _workload(other), self.system)
        check_scripts(config, self.system)
        check_bug(config, self.system)
        _check_rate(config)
        _check_client_processes(config, schedule)
        if missing := self.missing_client(config):
            raise missing

        prepared = Prepared(self.fill(config), workload, schedule)
        if self.sandbox:
            # Tell the user which extra capabilities the nodes' containers will get.
            self.sandbox.announce(self.paths, self.parts(prepared))
        return prepared

    def plan(self, config: RunConfig, observer: Observer) -> Schedule:
        """Plan and validate a run's fault schedule, and report it to the observer. Raises as `prepare` does."""
        why_left_out = self.left_out(config)
        is_scenario = scenario_in(config.nemesis) is not None
        # A scenario may use families that `all` omits. It drops only optional faults that are impossible here, or that
        # the system does not claim to survive.
        omitted_faults = (
            unmixed(self.system, self.impossible(config), scenario_in(config.nemesis)) if is_scenario else why_left_out
        )
        self._check_plays(config, omitted_faults)
        schedule = plan_run(config, omitted_faults, topology=self.topology)
        self._check_scenario(config, observer)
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

    def _check_plays(self, config: RunConfig, omitted_faults: Mapping[str, str]) -> None:
        """Refuse a scenario for nodes over a store if none of its episodes can be planned."""
        scenario = scenario_in(config.nemesis)
        if scenario and (why := why_no_episode(scenario, self.system, config.nodes, omitted_faults)):
            raise UsageError(f"the scenario {config.nemesis[0]} cannot run on {self.system.name}: {why}")

    def _check_scenario(self, config: RunConfig, observer: Observer) -> None:
        """Refuse a scenario that cannot run here, and warn if the workload may not detect its bug."""
        scenario = scenario_in(config.nemesis)
        if not scenario:
            return
        name = config.nemesis[0]
        impossible_faults = impossible(config, self.backend, self.system)
        if why := why_unplayable(scenario, self.system, config.nodes, impossible_faults):
            raise UsageError(f"the scenario {name} cannot run on {self.system.name}: {why}")
        # `seeing` lists the workloads that can detect the bug. For servers that only elect a leader,
        # `workloads_of` adds their workload.
        if config.workload not in (*scenario.facts.seeing(), *workloads_of(scenario, self.system, [config.workload])):
            seeing = ", ".join(scenario.facts.seeing())
            observer.warn(
                f"the workload {config.workload} may miss the bug that {name} looks for; these can detect it: {seeing}"
            )

    def parts(self, prepared: Prepared) -> frozenset[str]:
        """Return the fault-injection features that the nodes need for this run, such as failpoints; see parts.Parts."""
        return parts_for(families_of(prepared.schedule), self.backend.lacks)

    def usual_parts(self, families: Collection[str]) -> frozenset[str]:
        """Return the instrumentation for nodes that serve many runs with these fault families.

        It includes all UNPRIVILEGED parts that the backend has: they need no root, and a test may use them without
        any fault.
        """
        return parts_for(families, self.backend.lacks) | UNPRIVILEGED - self.backend.lacks.keys()

    def possible(self, config: RunConfig) -> list[str]:
        """Return the fault families that groups such as `all` include."""
        missing = self.left_out(config)
        return [name for name in FAMILIES if name not in missing]

    def perform(self, prepared: Prepared, observer: Observer, work: Callable[[Subject, Stop], Awaitable[T]]) -> T:
        """Start the machines, await `work` on the resulting ClusterSubject, and remove the machines.

        `work` also gets a Stop, which a signal sets. A run in a container or VM starts its own machines there.
        """
        config = prepared.config

        async def with_machines() -> T:
            stop = Stop()
            loop = asyncio.get_running_loop()
            blocked_s = BLOCKED_S if config.workload_file() else may_block_s(self.system)
            with (
                alarms_end(lambda: loop.call_soon_threadsafe(stop.set)),
                stopped_by_signals(stop, observer.warn, blocked_s),
            ):
                observer.phase(f"starting {amount(config.nodes, 'node')}")
                if self.sandbox:
                    # Here the subject only names and judges the run, so this cluster is never started.
                    unused = Cluster(self.backend, self.system, config.node_names())
                    return await work(ClusterSubject(unused, *prepared), stop)
                async with self.cluster(config, stop, self.parts(prepared)) as cluster:
                    return await work(subject_of(cluster, prepared), stop)

        return run_loop(with_machines(), None if self.sandbox else self.backend.new_loop(config.seed))

    @asynccontextmanager
    async def cluster(self, config: RunConfig, stop: Stop, parts: Collection[str] = ()) -> AsyncIterator[Cluster]:
        """Start the machines, and remove them at the end.

        Args:
            stop: when set, the start is abandoned.
            parts: the node instrumentation that the faults need; see parts.Parts.
        """
        cluster = Cluster(self.backend, self.system, config.node_names())
        await cluster.up_unless(stop, self.paths, parts)
        try:
            yield cluster
        finally:
            try:
                await certainly(cluster.down())
            except Exception as error:  # it must not hide the verdict, or an earlier error
                _log.warning("the machines were not removed; `kingslayer clean` removes them: %s", error)


def subject_of(cluster: Cluster, prepared: Prepared) -> ClusterSubject:
    """Return the subject of a run, with the workloads that run beside it."""
    if not prepared.config.beside:
        return ClusterSubject(cluster, *prepared)
    configs = map(_with_implied_options, configs_beside(prepared.config))
    others = [Prepared(other, _workload(other, has_cas=cluster.info.has_cas), prepared.schedule) for other in configs]
    return Host(cluster, prepared, others)


def _workload(config: RunConfig, *, has_cas: bool = True) -> workloads.Workload:
    """Create a run's workload, and validate the options of the workload and the system."""
    factory = find_workload(config.system, config.workload)
    workload = factory(config.options if has_cas else {**config.options, "cas": "no"})
    check_options(config, workload)
    return workload


def _check_info(config: RunConfig, system: System) -> None:
    """Check the system's declarations: its minimum size, its primitives' facets, `without`, and names of faults."""
    info = info_of(system)
    if config.nodes < info.nodes_min:
        what = f"{system.name} needs at least {info.nodes_min} nodes, but the run has {config.nodes}"
        raise UsageError(what, f"ask for {info.nodes_min} nodes or more")

    for name in load_primitives(system):
        primitive = OWN[name]
        if isinstance(primitive, ClassPrimitive):
            if missing := [facet for facet in primitive.facets if facet not in system.facets]:
                what = f"{config.system} lacks the facet {missing[0]!r}, which its workload {name} needs"
                raise UsageError(what, "add that facet, or correct `facets` of the workload")
        elif name not in system.facets:
            hint = "add it to `facets`; the client of an extension also has the methods of what it extends"
            raise UsageError(f"{config.system} has the primitive {name!r}, but no facet of that name", hint)

    check_entries(info.withdrawn(), [row.name for row in promise_table()], config.system)
    if not info.is_described:
        return

    unknown = [name for name in (*info.survives, *info.not_in_all) if name not in FAMILIES]
    if unknown:
        raise UsageError(
            f"{config.system}: {unknown[0]!r} is not a known kind of fault", f"choose from {', '.join(FAMILIES)}"
        )


def _check_rate(config: RunConfig) -> None:
    """Refuse a rate and time limit that allow less than one operation."""
    if config.rate and not config.schedule and config.rate * config.time_limit_s < 1:
        what = f"--rate {config.rate:g} for {config.time_limit_s:g} s gives less than one operation"
        raise UsageError(
            f"{what}, but a verdict needs at least {OK_MIN} successful operations", "raise --rate or --time-limit"
        )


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


def _check_settings(system: System, observer: Observer) -> None:
    """Refuse the settings of a user's class that would be ignored, and warn about attributes that look like some."""
    info = info_of(system)
    if info.is_described:  # it warns of its own keys
        return
    require_facts_in_info(system)

    facets = {*system.facets, *(name.partition("=")[0] for name in system.facets)}
    for name in sorted(info.features.keys() - facets):
        observer.warn(f"{type(system).__name__}: features[{name!r}] is ignored, because `facets` has no such entry")
    for name, meant in misspellings(system).items():
        what = f"{type(system).__name__}.{name} is ignored"
        observer.warn(f"{what}; if you mean {meant}, write `info = SystemInfo({meant}=…)` in the class")


def _install_versions(system: System, config: RunConfig) -> Sequence[Path]:
    """Install the system, and its next version if a fault upgrades it. Return the files that the nodes need."""
    paths = run_loop(_install(system))
    if paths is None:
        message = f"{type(system).__name__}.install returned None"
        raise ContractError(message, "return the paths of the files that the nodes need, or [] if there are none")
    if isinstance(system, HasUpgrades) and system.next_version and _needs_next_version(config):
        return [*paths, *run_loop(system.install_next())]
    return paths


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


def _needs_next_version(config: RunConfig) -> bool:
    """Return whether a fault needs a second version. Only the plan shows the faults of a file or a group."""
    names = (*config.nemesis, *families_of(plan_run(config)))
    return any(FAMILIES[name].needs_next_version for name in names if name in FAMILIES)


async def _install(system: System) -> Sequence[Path]:
    """Call the system's `install`. A signal interrupts it even if the user's code blocks the event loop."""
    if not is_users(system):
        return await system.install()  # Ctrl-C interrupts it
    stop = Stop()
    with stopped_by_signals(stop, lambda text: None, LIMITS_S["install"]):
        return await unless(stop, call(system, "install"))


def _conforming(system: Any, name: str) -> System:
    """Return `system` after checking that it has all required attributes and methods, so no run fails halfway."""
    missing = sorted(member for member in SYSTEM_MEMBERS if not hasattr(system, member))
    if missing:
        message = f"the system {name} lacks these required attributes or methods: {', '.join(missing)}"
        raise ContractError(message, "add them to its class; kingslayer.api.protocols.System describes each")
    conforming: System = system
    return conforming


def check_options(config: RunConfig, workload: workloads.Workload | None = None) -> None:
    """Check that the system, or the workload if there is one, knows each option and its value.

    Raises:
        UsageError: an option or a value is unknown.
    """
    choices_by_option = {**info_of(find_system(config.system)).options, **(workload.options if workload else {})}
    choices_by_option = options_offered(config.beside) | choices_by_option
    for name, value in config.options.items():
        if name not in choices_by_option:
            what = f"{config.system} has no option {name!r}"
            if workload is not None:
                what = f"neither {config.system} nor the workload {config.workload} has an option {name!r}"
            raise UsageError(
                what,
                f"choose one of {', '.join(choices_by_option)}"
                if choices_by_option
                else "remove the option: none can be set here",
            )
        if choices_by_option[name] and value not in choices_by_option[name]:
            raise UsageError(f"{name}={value} is not valid", f"choose one of {', '.join(choices_by_option[name])}")


def _check_client_processes(config: RunConfig, schedule: Schedule) -> None:
    """Refuse client processes for the workload leadership: only the harness can read a node's role from its log."""
    faults = [name for name in families_of(schedule) if FAMILIES[name].needs_client_processes]
    if config.workload == LEADERSHIP and (config.client_processes or faults):
        raise UsageError(
            f"the workload {LEADERSHIP} has no clients that could run in processes of their own",
            f"leave out {f'the fault {faults[0]}' if faults else '--client-processes'}",
        )


def check_facets(config: RunConfig, workload: workloads.Workload, system: System) -> None:
    """Check that the system offers each facet (group of operations) that the workload or `--facet` asks for.

    Raises:
        UsageError: a facet is missing.
    """
    fitting = ", ".join(fitting_workloads(system)) or "none"
    for name in (*workload.facets, *config.facets):
        if facet_factory(system.facets, config.facet(name)) is None:
            known = ", ".join(system.facets) or "none"
            what = (
                f"{system.name} has no facet (group of operations) {config.facet(name)!r}, which the workload "
                f"{config.workload} needs"
            )
            raise UsageError(what, f"choose another --workload ({fitting}); the facets of {system.name} are {known}")

    # ADAPTERS are the varieties that kingslayer.team builds from a system's registers, such as "lock=team".
    uses_team_library = any(config.facet(name) in ADAPTERS for name in workload.facets)
    needs_cas = uses_team_library or config.workload in workloads.BUILT_ON_CAS
    shortcoming = _cas_shortcoming(system)
    if shortcoming and needs_cas:
        what = f"the workload {config.workload} is built on compare-and-set, and {system.name} {shortcoming}"
        raise UsageError(what, f"choose another --workload ({fitting})")
    asks_for_cas = config.options.get("cas") == "yes" and "cas" in workload.options
    if asks_for_cas and not info_of(system).has_cas:
        raise UsageError(f"cas=yes is not possible: {system.name} {shortcoming}", "leave out the option")


def _cas_shortcoming(system: System) -> str:
    """Return how the system's compare-and-set falls short, as a phrase for an error message; "" if fully supported."""
    info = info_of(system)
    if not info.has_cas:
        return "has no cas operation"
    if not info.cas_creates:
        return "has no cas that creates a key"
    return ""


def fitting_workloads(system: System) -> list[str]:
    """Return a system's default workloads. Those ON_REQUEST, such as `log`, count only if no other fits."""
    unfit = workloads.BUILT_ON_CAS if _cas_shortcoming(system) else ()
    system_primitives = load_primitives(system)
    # The workloads of another system's primitives may need only facets that this system has, too.
    foreign_primitives = OWN.keys() - system_primitives
    names = [name for name in workloads.fitting(system.facets) if name not in (*unfit, *foreign_primitives)]
    return names or [name for name in workloads.ON_REQUEST if name in system.facets]


def default_workload(config: RunConfig) -> str:
    """Choose a workload that the system supports, preferring the scenario's workloads or else the default one."""
    system = _conforming(system_of(config), config.system)
    fitting = fitting_workloads(system)
    scenario = scenario_in(config.nemesis)
    wanted = scenario.facts.seeing() if scenario else [config.workload]
    possible = {*fitting, *(name for name in workloads.ON_REQUEST if name in system.facets)}
    return next((name for name in (*wanted, *fitting) if name in possible), config.workload)


def workloads_for_bug(system: System, bug: object) -> list[str]:
    """Return the workloads that can detect a bug that is planted with `--option bug=NAME`.

    If the system's `bug_facets` does not say which operations the bug affects, return all its default workloads.
    """
    return [name for name in fitting_workloads(system) if _can_detect(name, system, bug)]


def _can_detect(workload: str, system: System, bug: object) -> bool:
    """Return whether a workload uses a facet that a planted bug may affect."""
    bug_facets = info_of(system).bug_facets
    affected_facets = bug_facets.get(str(bug))
    facets = workloads.find(workload)({}).facets
    # A subclass inherits `bug_facets`, and may build the facets that it adds from any others.
    listed = {facet for facets_of_bug in bug_facets.values() for facet in facets_of_bug}
    uses_added_facet = any(facet in OWN and not OWN[facet].extends and facet not in listed for facet in facets)
    return not affected_facets or uses_added_facet or any(facet in affected_facets for facet in facets)


def check_bug(config: RunConfig, system: System) -> None:
    """Check that the workload exercises the bug that `--option bug=NAME` plants. Otherwise VALID would mislead.

    Raises:
        UsageError: the workload cannot detect the bug.
    """
    bug = config.options.get("bug")
    if bug not in info_of(system).bug_facets or config.facets:  # a variety may be built from other facets
        return
    if not _can_detect(config.workload, system, bug):
        able = workloads_for_bug(system, bug)
        raise UsageError(
            f"the workload {config.workload} cannot detect the bug {bug}", f"use --workload {' or '.join(able)}"
        )


def check_run(config: RunConfig) -> None:
    """Check that a run is possible, as far as that is known before it starts.

    Raises:
        UsageError: the configuration is invalid.
        ClusterError: no backend works.
    """
    _workload(config)  # its message for a wrong option is better than that of the system's constructor
    Testbed.find(config).prepare(config, Quiet())


def run(
    config: RunConfig, store: str | Path = "store", observer: Observer | None = None, *, has_report: bool = True
) -> Result:
    """Start a cluster, do one run on it, and remove the cluster.

    Args:
        store: folder in which the run is stored.
        observer: receives the progress. By default warnings are logged, and nothing else is shown.
        has_report: whether report.html is written.

    Raises:
        HarnessError: the configuration is wrong, the cluster does not start, or the run fails.
    """
    if observer is None:
        observer = Quiet(_log.warning)
    find_faults(config.system)
    plan_run(config)  # report a mistake before anything is installed
    _workload(config)  # validates the options
    # A sandbox cannot ask this host's Docker or look for its programs. It gets the answers that are recorded here.
    with answers.recorded() as answered:
        testbed = Testbed.open(config, observer, is_local=False, needs_client=True)
    prepared = testbed.prepare(config, observer)
    report = write_report if has_report else None

    async def execute(subject: Subject, stop: Stop) -> Result:
        if testbed.sandbox is None:
            return await Run(subject, Path(store), observer, stop, report=report).execute()
        job = _job(testbed, prepared, Path(store), answered)
        return await SandboxedRun(subject, Path(store), observer, stop, report=report).execute_in(testbed.sandbox, job)

    return testbed.perform(prepared, observer, execute)


def _job(testbed: Testbed, prepared: Prepared, store: Path, answered: answers.Answers) -> SandboxJob:
    """Build the SandboxJob that tells the container or VM which run to execute, and which files it needs."""
    config = prepared.config
    description = Path(prepared.config.system)
    # A path through a symbolic link or ".." may not exist in the sandbox, so give the description's real folder.
    if description.suffix == ".toml" and description.parent.resolve() != description.absolute().parent:
        config = msgspec.structs.replace(config, system=str(description.parent.resolve() / description.name))
    files = files_for(config, testbed.system, testbed.paths, store)
    names_own_fault = any(FAMILIES[name].is_own for name in families_of(prepared.schedule))
    of_faults = fault_files() if names_own_fault else []
    return SandboxJob(
        config=config,
        known=msgspec.UNSET if config.exact else os.environ.get(KNOWN_BUGS, msgspec.UNSET),
        folder=str(Path.cwd()),
        cache=str(cache_folder().parent),
        server_files=tuple(map(str, files.of_servers)),
        user_files=tuple(map(str, dict.fromkeys([*files.of_user, *of_faults]))),
        fault_files=tuple(map(str, of_faults)) or msgspec.UNSET,
        parts=tuple(sorted(testbed.parts(prepared))),
        answers=answers.encode(answered),
        services=tuple(services_of(testbed.system)),
    )
