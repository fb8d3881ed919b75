"""Selects the scenarios that fit a system.

These facts of the table [scenario] are used below; ScenarioSpec has all of them:

- `seeing()`: the workloads that can detect the bug, best first. The suite runs the first `runs`, and those in `also`.
- `services`: the scenario is for nodes that share a service, such as a database.
- `consensus`: it is about a leader or a replicated log.
- `new_leaders`: how many elections an episode must cause.
- `failover`: each fault that waits for an acknowledged write (`write_within_s`) must get one.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping
from typing import Final

from kingslayer.api.capabilities import HasMembership, actions_of, services_of
from kingslayer.api.features import Features
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.history.effects import GROW, OF_LOAD, Effect
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis import FAMILIES, family
from kingslayer.nemesis.scenarios import Scenario
from kingslayer.nemesis.scenarios.episodes import USUAL_HOLD_S
from kingslayer.nemesis.scenarios.over_store import ANY_LEASE, ANY_ORCHESTRATOR, Timings, episodes_of, lacking
from kingslayer.nemesis.scenarios.traits import ranked, unranked
from kingslayer.nemesis.schedule.run_plan import with_fixed_addresses
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import facets_with
from kingslayer.promises import store_situations
from kingslayer.workloads.holds.kept import kept_script_of
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.source import ScriptSource
from kingslayer.workloads.scripts.times import LONG_MAX_S
from kingslayer.workloads.workload import Workload, stuck_after_s, traits_of

REAPER_S: Final = 2.0
"""Allows for a server that rounds a time to live up, and looks for expired holds once a second."""
OF_STORES: Final = frozenset(("watch", "keyspace", "txn-append"))
"""The workloads whose support marks a system as a general-purpose key-value store; see `is_store`."""
DISK_FAULTS: Final = frozenset(("disk", "power"))
NO_SERVICE: Final = "it needs a service that the nodes share, such as a database"
NO_LEASE: Final = "it needs nodes that elect a leader through their store; if yours do, add the table [lease]"
UNREADABLE_STORE: Final = "it needs a lease in PostgreSQL or Redis, whose requests kingslayer can read"
STATELESS: Final = "the description says that the nodes are `stateless`"


def is_store(system: System, fitting: Collection[str]) -> bool:
    """Return whether a system counts as a general-purpose store.

    Such a store keeps locks and tasks as ordinary keys, so a scenario needs no separate runs for them.

    Every built-in system counts as one. A user's system does if a workload of OF_STORES is among the `fitting` ones.
    """
    return not (is_users(system) and OF_STORES.isdisjoint(fitting))


def why_no_episode(scenario: Scenario, system: System, nodes: int, omitted: Mapping[str, str]) -> str:
    """Return why a system can have none of the episodes in a scenario's `plays`; "" if it can have one."""
    plays = scenario.facts.plays
    if not plays:
        return ""
    if not services_of(system):
        return NO_SERVICE
    names = [f"n{number}" for number in range(1, max(nodes, scenario.facts.nodes_min) + 1)]
    topology = topology_of(system)
    needs = [lacking(episode, omitted) for episode in episodes_of(plays, topology, names, Timings())]
    if needs:
        return f"it needs the fault `{needs[0][0]}`: {omitted[needs[0][0]]}" if all(needs) else ""
    if episodes_of(plays, dataclasses.replace(topology, is_orchestrator=True, lease=ANY_LEASE), names, Timings()):
        return NO_LEASE
    readable = tuple(dataclasses.replace(store, system="") for store in topology.stores)
    if episodes_of(plays, dataclasses.replace(ANY_ORCHESTRATOR, stores=readable), names, Timings()):
        return UNREADABLE_STORE
    return "it needs a store with several `nodes` that keeps its promises under this fault"


def workloads_of(scenario: Scenario, system: System, fitting: Collection[str]) -> list[str]:
    """Return the workloads with which the suite runs a scenario, chosen from the supported ones in `fitting`."""
    facts = scenario.facts
    # A system with this workload only elects a leader. It stores nothing, so scenarios about data do not apply.
    if LEADERSHIP in fitting:
        needs_writes = any(fault.write_within for fault in scenario.faults)
        is_about_leaders = facts.failover or (facts.new_leaders and not needs_writes)
        is_about_store = facts.services and facts.workloads != ("register",)
        return [LEADERSHIP] if is_about_leaders or is_about_store else []

    if facts.own_primitives:
        return [name for name in unranked() if name in fitting]

    # `seeing()` ranks the workloads that can detect the scenario's bug. Unranked workloads get every scenario.
    best = [name for name in facts.seeing() if name in fitting][: facts.runs]
    more = [] if is_store(system, fitting) else ranked(facts.also)
    return [name for name in dict.fromkeys((*best, *more, *unranked())) if name in fitting]


def promises_failover(system: System) -> bool:
    """Return whether a system says that another node takes over from a dead leader.

    It does if it promises that a majority serves, states a failover time, or exists only to elect a leader.
    """
    info = info_of(system)
    return info.available or bool(info.failover_s) or LEADERSHIP in system.facets


def old_holds_s(workload: Workload) -> float:
    """Return how long a new leader may grant nothing, because holds that its predecessor granted may still be valid.

    Besides the workload's own holds, there may be a kept hold, which has a long TTL. `delay_s` is the lock delay.
    """
    if facets_with(Trait.EXPIRING).isdisjoint(workload.facets):
        return 0.0
    traits = traits_of(workload)
    kept_s = LONG_MAX_S if kept_script_of(workload) else 0.0
    return stuck_after_s(workload) + max(traits.delay_s, kept_s)


def regrant_s(source: ScriptSource | None, features: Features | None) -> float:
    """Return how long a successor needs to grant an abandoned hold again, if a run can wait for that."""
    if source is None or not source.times.expires:
        return USUAL_HOLD_S
    delay_s = (features.lock_delay_s or features.redelivery_s or 0.0) if features else 0.0
    return min(source.times.usual_s + delay_s + REAPER_S, LONG_MAX_S)


def concerns(scenario: Scenario, system: System) -> bool:
    """Return False if a fault scenario needs a shared service, such as a database, that the system does not have."""
    return not scenario.facts.services or bool(services_of(system))


def is_in_suite(scenario: Scenario, system: System) -> bool:
    """Return whether the full suite of a system lists a scenario, even if it then does not fit."""
    has_primitives = not scenario.facts.own_primitives or bool(info_of(system).extends)
    has_addresses = not scenario.facts.addresses_change or info_of(system).addresses_change
    has_members = not scenario.facts.spare or _changes_members(system)
    return scenario.facts.suite and has_primitives and has_addresses and has_members and concerns(scenario, system)


def _changes_members(system: System) -> bool:
    return isinstance(system, HasMembership) and "membership" not in info_of(system).not_in_all


def _survived(system: System, scenario: Scenario | None) -> set[str]:
    survives = {*(info_of(system).survives or FAMILIES)}
    if info_of(system).addresses_change:
        survives.update(name for name, fault_family in FAMILIES.items() if fault_family.changes_names)
    if "membership" in survives:
        survives.add(OPERATE)
    if scenario and scenario.facts.own_primitives and "kill" in survives:
        survives.update(scenario.families())  # any kill may come between two writes, and lose an answer
    return survives


def unmixed(system: System, impossible: Mapping[str, str], scenario: Scenario | None = None) -> dict[str, str]:
    """Return the fault families that a scenario leaves out if they are optional or random, each with the reason.

    These are the ones that cannot be injected here, and the ones that the system does not claim to tolerate.
    """
    survives = {*_survived(system, scenario), GROW}
    unclaimed = {name: "not in the system's `survives`" for name in FAMILIES if name not in survives}
    return {**unclaimed, **with_fixed_addresses(system), **impossible}


def why_unplayable(scenario: Scenario, system: System, nodes: int, impossible: Mapping[str, str]) -> str:
    """Return why a scenario cannot run on this cluster at all, or "" if it can. `why_unfit` is stricter."""
    if not concerns(scenario, system):
        return NO_SERVICE
    if nodes < scenario.facts.nodes_min:
        return f"it needs at least {scenario.facts.nodes_min} nodes"
    if scenario.facts.even and nodes % 2:
        return "it needs an even number of nodes"
    scenario = scenario.without(unmixed(system, impossible, scenario))
    # A system without any admin actions is refused further down, because the fault `admin` is impossible.
    offered = actions_of(system)
    for fault in scenario.faults:
        wanted = fault.params.get("actions")
        if offered and isinstance(wanted, list) and offered.keys().isdisjoint(map(str, wanted)):
            return f"it needs the admin action {' or '.join(map(str, wanted))}"

    for name in scenario.families():
        if name in impossible:
            return f"it needs the fault `{name}`: {impossible[name]}"
    return ""


def why_unfit(
    scenario: Scenario,
    system: System,
    nodes: int,
    fitting: Collection[str],
    impossible: Mapping[str, str],
    *,
    has_own_state: bool = False,
) -> str:
    """Return why the built-in suite skips a fault scenario on this system, or "" if the suite runs it.

    Reasons that the user cannot fix come first, so that nobody adds a setting only to meet the next obstacle.

    Args:
        fitting: the workloads that the system supports.
        impossible: the fault families that cannot be injected, each with the reason.
        has_own_state: whether the nodes may keep data, even if they look like plain replicas.
    """
    info = info_of(system)
    facts = scenario.facts
    scenario = scenario.without(unmixed(system, impossible, scenario))
    if not has_own_state and (why := _why_irrelevant(scenario, system)):
        return why
    if nodes < facts.nodes_min:
        return why_unplayable(scenario, system, nodes, impossible)
    if not workloads_of(scenario, system, fitting):
        return f"only these workloads can detect its mistake: {', '.join(sorted(facts.seeing()))}"
    for name in scenario.families():
        if name not in (*_survived(system, scenario), *OF_LOAD):
            return f"it needs the fault `{name}`, which is not in the system's `survives`"

    reasons = [why_unplayable(scenario, system, nodes, impossible)]
    if not any(reasons):
        why_none = why_no_episode(scenario, system, nodes, unmixed(system, impossible))
        reasons.append(_why_out_of_reach(scenario, system) or why_none)
    damages_data = any(Effect.DAMAGES_DATA in family(name).effects for name in scenario.families())
    if damages_data and not info.detects_damage:
        reasons.append(
            "it needs servers that detect damaged files; if yours do, set `detects_damage` in the "
            "system's TOML file or `info`"
        )
    silences_connections = any(
        fault.params.get("action") == "silence" for fault in scenario.faults if fault.kind == "statement"
    )
    if silences_connections and info.silent_session_s is None:
        reasons.append("it needs replicas that give up on a silent connection; if yours do, set `silent_session_s`")
    if facts.failover and not promises_failover(system):
        reasons.append("it needs a cluster that fails over; if yours does, set `available`")
    return "; and ".join(filter(None, reasons))


def _why_out_of_reach(scenario: Scenario, system: System) -> str:
    """Return why no situation of a scenario can be reached over this system's stores; otherwise ""."""
    families = {row.family for row in store_situations.ROWS if row.episode in scenario.facts.plays}
    return UNREADABLE_STORE if families == {"statement"} and not topology_of(system).has_readable_store else ""


def _why_irrelevant(scenario: Scenario, system: System) -> str:
    """Return why nodes that share a database cannot have the bug that a scenario provokes; otherwise ""."""
    topology = topology_of(system)
    if scenario.facts.consensus and topology.has_plain_replicas:
        return "it is about a leader or a replicated log, and these nodes share a service and report no leader"

    # A leader that wakes after its lease has ended is a danger for stateless electors, too.
    only_pauses = set(scenario.families()) == {"pause"}
    needs_own_state = (scenario.facts.consensus and not only_pauses) or not DISK_FAULTS.isdisjoint(scenario.families())
    if needs_own_state and topology.is_stateless:
        return f"it is about a disk or a replicated log, and {STATELESS}"
    return ""
