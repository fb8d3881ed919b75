"""Determines which fault families a run supports, and builds its schedule."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from difflib import get_close_matches
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import ImpossibleFault, UsageError
from kingslayer.api.protocols import CLIENT_PROCESSES, Backend, Cluster, HasStatus, System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import Topology
from kingslayer.history.roster import OPERATE
from kingslayer.history.scripts import given_in
from kingslayer.nemesis.families import FAMILIES, family
from kingslayer.nemesis.groups import check_machines
from kingslayer.nemesis.points import PointParams
from kingslayer.nemesis.scenarios import FILES as SCENARIOS
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.nemesis.scenarios.drawn import Units
from kingslayer.nemesis.scenarios.episodes import USUAL_HOLD_S, plan_scenario
from kingslayer.nemesis.scenarios.over_store import ANY_ORCHESTRATOR, Timings
from kingslayer.nemesis.schedule import file, language
from kingslayer.nemesis.schedule.moments import BECAME_LEADER, LOG_LINE
from kingslayer.nemesis.schedule.plan import Phase, plan
from kingslayer.nemesis.schedule.script_faults import plan_script
from kingslayer.nemesis.targets import placed
from kingslayer.options.config import RunConfig, Schedule, Step
from kingslayer.units import USUAL_FAILOVER_S

CONNECTIONS: Final = "connections"
FIXED_ADDRESSES: Final = "the system does not say `addresses_change = true`"
GROUPS: Final[Mapping[str, Collection[str]]] = {
    language.ALL: tuple(FAMILIES.built_in),
    "common": ("partition", "pause", "kill"),
    CONNECTIONS: tuple(name for name, fault_family in FAMILIES.items() if fault_family.needs_relays),
}
"""The groups of `--nemesis`, with their built-in families. All but CONNECTIONS skip unsupported families."""
AT_POINTS: Final = tuple(
    name for name, fault_family in FAMILIES.items() if issubclass(fault_family.params, PointParams)
)


Aim = Callable[[Step, int], Step]
"""A callback that adjusts a planned fault, given the number of earlier faults of the same family."""


class Style(NamedTuple):
    """Options for planning faults, which differ between clusters, libraries and programs.

    The defaults suit clusters.

    Attributes:
        nodes: the names that faults can hit; by default n1, n2, …
        families: the families that a loaded schedule may use; event triggers are then forbidden. None allows
            everything.
        stream: the template of the random generator's seed, with {} for the run's seed. Changing it changes all plans.
        lasts_s: each fault lasts at least this long if there is room.
        overhang_s: if given, one more fault begins in the last quiet time, and ends this long after the time limit.
        turns: the minimum number of faults of each family. Those that do not fit are placed after the time limit.
        aim: takes the plan's random generator, and returns the callback that adjusts each fault.
    """

    nodes: Sequence[str] = ()
    families: Collection[str] | None = None
    stream: str = "schedule-{}"
    lasts_s: float = 0.0
    overhang_s: float = 0.0
    turns: Mapping[str, int] = {}
    aim: Callable[[Random], Aim] = lambda random: lambda step, earlier: step


def impossible(config: RunConfig, backend: Backend, system: System) -> dict[str, str]:
    """Return the fault families that this run's backend, system or size does not support, each with the reason."""
    reasons = {}
    for name, fault_family in FAMILIES.items():
        if reason := fault_family.why_impossible(backend, system):
            reasons[name] = reason
        elif config.nodes < fault_family.nodes_min:
            reasons[name] = f"it needs {fault_family.nodes_min} nodes"
    if config.hosts:
        reasons.setdefault(OPERATE, "a list of hosts has no spares")
    return reasons


def with_fixed_addresses(system: System) -> dict[str, str]:
    """Return the families that a system gets only on request, because it may resolve a name only once."""
    if info_of(system).addresses_change:
        return {}
    return {name: FIXED_ADDRESSES for name, fault_family in FAMILIES.items() if fault_family.changes_names}


def left_out(config: RunConfig, backend: Backend, system: System) -> dict[str, str]:
    """Return the fault families that groups such as `all` omit from this run, each with the reason."""
    unsupported = with_fixed_addresses(system) | impossible(config, backend, system)
    reasons = {name: unsupported.get(name) or fault_family.why_not_in_all for name, fault_family in FAMILIES.items()}
    return {name: reason for name, reason in reasons.items() if reason}


def expand(nemesis: Iterable[str], missing: Collection[str] = ()) -> list[str]:
    """Return the names in --nemesis without duplicates, with each group replaced by its families.

    The connection faults are always in `missing`, because `all` leaves them out. So their own group ignores it.

    Args:
        nemesis: names of families and groups, or of one file.
        missing: families that groups leave out, see `left_out`.
    """
    names: dict[str, None] = {}
    for name in nemesis:
        skipped = missing if name in GROUPS and name != CONNECTIONS else ()
        members = FAMILIES.unasked() if name == language.ALL else GROUPS.get(name, [name])
        names |= dict.fromkeys(member for member in members if member not in skipped)
    return list(names)


def plan_run(
    config: RunConfig,
    missing: Collection[str] = (),
    style: Style = Style(),  # noqa: B008 - immutable
    failover_s: float = USUAL_FAILOVER_S,
    hold_s: float = USUAL_HOLD_S,
    topology: Topology = ANY_ORCHESTRATOR,
    timings: Timings = Timings(),  # noqa: B008 - immutable
) -> Schedule:
    """Return the schedule of a run: the file of --schedule, or a plan from the seed.

    Args:
        missing: families that groups leave out, see `left_out`; or that the mix of a scenario leaves out.
        failover_s, hold_s: the units of time, if the run has a scenario.
        topology, timings: the stores and the lengths of episodes, if that scenario is for nodes over a store.

    Raises:
        UsageError: there is no such family, or a file is wrong.
    """
    schedule = _planned(config, missing, style, Units(failover_s, hold_s), topology, timings)
    return _limited_to_points(schedule, config) if config.points else schedule


def check_points(config: RunConfig) -> None:
    """Check that a single run with --points has a failpoint fault.

    Raises:
        UsageError: --points was given, but no fault uses failpoints.
    """
    if config.points and {*config.nemesis, *families_of(plan_run(config))}.isdisjoint(AT_POINTS):
        raise UsageError("--points works only with failpoint faults", f"add {' or '.join(AT_POINTS)} to --nemesis")


def _limited_to_points(schedule: Schedule, config: RunConfig) -> Schedule:
    """Restrict failpoint faults to the failpoints that match `--points`, unless they already specify their own."""
    steps = list(schedule.steps)
    for index, step in enumerate(steps):
        if step.kind in AT_POINTS and not step.params.keys() & {"site", "pattern"}:
            steps[index] = replace(step, params=step.params | {"pattern": config.points})
            file.check(steps[index], config.node_names())
    return replace(schedule, steps=tuple(steps))


def _planned(
    config: RunConfig, missing: Collection[str], style: Style, units: Units, topology: Topology, timings: Timings
) -> Schedule:
    """Build the schedule from what the run names: --schedule, a script, a scenario, a TOML file, or fault families."""
    nodes = style.nodes or config.node_names()
    random = Random(style.stream.format(config.seed))  # noqa: S311 - reproducible, not secret
    if config.schedule:
        return _loaded(config, nodes, style.families, random)
    if scripts := given_in(config.options):
        return plan_script(scripts[0], nodes, random, config.time_limit_s)

    need_more_nodes = [name for name, fault_family in FAMILIES.items() if fault_family.nodes_min > len(nodes)]
    missing = {*missing, *need_more_nodes}
    if scenario := scenario_in(config.nemesis):
        scenario = scenario.without(missing)
        return plan_scenario(
            scenario,
            config.nemesis[0],
            nodes,
            config.time_limit_s,
            units.failover_s,
            random,
            hold_s=units.hold_s,
            missing=missing,
            options=config.options,
            topology=topology,
            timings=timings,
        )

    # These are added only now, because a scenario names its faults, and so may use them.
    only_by_name = [name for name, fault_family in FAMILIES.items() if fault_family.why_not_in_all]
    missing = {*missing, *only_by_name}
    files = [name for name in config.nemesis if name.endswith(language.SUFFIX)]
    if files:
        if len(config.nemesis) > 1:
            raise UsageError(
                f"--nemesis {','.join(config.nemesis)} combines a schedule file with other faults",
                "give either names of faults, or one file that lists all of them",
            )
        families_in_all = expand([language.ALL], missing)
        return language.read(Path(files[0]), nodes, config.time_limit_s, config.interval_s, families_in_all, random)

    if OPERATE in config.nemesis:
        raise UsageError(f"the steps of {OPERATE} cannot be drawn at random", "write them into a schedule or a test")
    for name in (name for name in config.nemesis if name not in FAMILIES):
        # A misspelt scenario would otherwise get an error that lists only families.
        if similar := get_close_matches(name, SCENARIOS, n=1, cutoff=0.8):
            raise UsageError(f"unknown fault {name!r}", f"did you mean the scenario {similar[0]}?")
    return _random_schedule(config, expand(config.nemesis, missing), nodes, style, random)


def _loaded(config: RunConfig, nodes: Sequence[str], families: Collection[str] | None, random: Random) -> Schedule:
    """Read the file of --schedule. Unless `families` is None, allow only those families, and only at fixed times."""
    path = Path(config.schedule)
    is_toml = path.suffix == language.SUFFIX
    schedule = language.read_exact(path, nodes, config.time_limit_s, random) if is_toml else file.load(path, nodes)
    if families is None:
        return schedule

    for step in schedule.steps:
        if step.when or step.write_within_s:
            why = "it waits for an event (`when`), which works only in a test of a cluster"
        elif step.kind not in families:
            why = f"this run does not support the fault {step.kind}"
        else:
            continue
        raise UsageError(f"{path}: fault {step.fault} is not possible, because {why}")
    return schedule


def _random_schedule(
    config: RunConfig, families: Sequence[str], nodes: Sequence[str], style: Style, random: Random
) -> Schedule:
    """Return a random schedule that cycles through the given fault families.

    One phase fills the time limit. If a family then has fewer faults than `style.turns` demands, a second phase adds
    the missing faults after the time limit.
    """
    limit_s = config.time_limit_s
    interval_s = config.interval_s
    adjust = style.aim(random)
    steps: list[Step] = []
    planned_by_family = Counter[str]()

    def add(phase: Phase) -> None:
        """Plan a phase, adapt its faults to the style, and append them to `steps`."""
        planned = [*plan([phase], (), nodes, random).steps]
        if style.overhang_s and planned:
            # One more fault outlasts the clients. The first 40% of the last quiet time are left for recovery.
            last_heal_s = planned[-1].stop_s
            kind = "partition" if "partition" in families else random.choice(families)
            start_s = round(last_heal_s + 0.4 * (limit_s - last_heal_s), 3)
            planned.append(Step(fault=0, kind=kind, start_s=start_s, stop_s=limit_s + style.overhang_s))

        next_starts_s = [*(step.start_s for step in planned[1:]), phase.stop_s]
        for step, next_start_s in zip(planned, next_starts_s, strict=False):
            # A short fault is prolonged, but at most for 90% of the time until the next one.
            wanted_stop_s = round(min(step.start_s + style.lasts_s, 0.1 * step.start_s + 0.9 * next_start_s), 3)
            prolonged = replace(step, fault=len(steps), stop_s=max(step.stop_s, wanted_stop_s))
            steps.append(adjust(prolonged, planned_by_family[step.kind]))
            planned_by_family[step.kind] += 1

    equal_weights = dict.fromkeys(families, 1)
    add(Phase(0.0, limit_s, interval_s, equal_weights))

    if missing_by_family := Counter(style.turns) - planned_by_family:
        # Half an interval more leaves room for the quiet time with which a phase begins.
        overtime_s = (missing_by_family.total() + 0.5) * interval_s
        add(Phase(limit_s, limit_s + overtime_s, interval_s, missing_by_family))
    return Schedule(tuple(steps))


def families_of(schedule: Schedule) -> list[str]:
    """Return the families of a schedule's faults, each once."""
    return list(dict.fromkeys(step.kind for step in schedule.steps))


async def check_servers(schedule: Schedule, cluster: Cluster) -> None:
    """Check that the running servers support the scheduled faults, such as Go binaries for `function-point`.

    A fault may target the node of a future event. `placed` puts the first node there, so that it can be validated.

    Raises:
        UsageError: the servers do not support one of the faults.
    """
    nodes = list(cluster.nodes)
    for fault_family in map(family, families_of(schedule)):
        if fault_family.check_servers:
            steps = (step for step in schedule.steps if step.kind == fault_family.name)
            await fault_family.check_servers(
                cluster, [fault_family.check(placed(step.params, nodes[0]), nodes) for step in steps]
            )


def check_possible(schedule: Schedule, config: RunConfig, backend: Backend, system: System) -> None:
    """Check that this backend and system support a run's faults and client processes.

    Raises:
        UsageError: one is not possible; the message says which and why.
    """
    for step in schedule.steps:
        check_machines(system, step.params, config.node_names())
        # Without statuses, a new leader can still be read from the logs, or be guessed in an episode.
        visible_without_status = (
            (LOG_LINE, BECAME_LEADER) if step.episode or info_of(system).leader_lines else (LOG_LINE,)
        )
        if step.when and step.when.moment not in visible_without_status and not isinstance(system, HasStatus):
            message = (
                f"a fault cannot wait for the event {step.when.moment!r}, "
                f"because the nodes of {system.name} do not report their roles"
            )
            raise UsageError(message, f"wait for the event {LOG_LINE!r} instead, or use another system")

    # A short run may have no fault of a family that the user has named. That family is checked all the same.
    named = (name for name in config.nemesis if name in FAMILIES)
    for name in dict.fromkeys((*named, *families_of(schedule))):
        if reason := family(name).why_impossible(backend, system):
            message = f"the fault `{name}` is not available for {system.name} on the backend {backend.name}: {reason}"
            raise ImpossibleFault(message, f"remove {name} from --nemesis, or use another system or --backend", name)
    if config.client_processes and CLIENT_PROCESSES in backend.lacks:
        message = (
            f"--client-processes is not available on the backend {backend.name}: {backend.lacks[CLIENT_PROCESSES]}"
        )
        raise UsageError(message, "remove --client-processes, or use another system or --backend")
