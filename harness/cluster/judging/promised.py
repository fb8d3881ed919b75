"""Resolves a whole system into its promises."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from kingslayer import workloads
from kingslayer.api.capabilities import HasDigest
from kingslayer.api.features import Features
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.cluster.driving.scenario import promises_failover
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.nemesis import FAMILIES, scenarios
from kingslayer.options.config import RunConfig
from kingslayer.primitives.registry import OWN, resolve
from kingslayer.promises import cluster
from kingslayer.promises.row import Promise, Promised
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.own.classes import ClassWorkload
from kingslayer.workloads.workload import Workload, must_recover

NOT_WITH_BUILT_IN: Final = "kingslayer's adapter for this system does not test it"
"""Stands for a change to a description, which the user of a built-in system cannot make."""


def promises_of(
    system: System,
    config: RunConfig,
    names: Iterable[str],
    impossible: Mapping[str, str],
    discovered: Features | None = None,
) -> dict[str, str]:
    """Return a system's promises by name, each with what the user must do before it can be tested, if anything.

    Args:
        names: the workloads whose promises are wanted.
        impossible: the fault families that cannot be injected here, each with the reason.
        discovered: the features of a run's main facet, which replace the declared ones.
    """
    info = info_of(system)
    prerequisites: dict[str, str] = {}
    has_lasting_state = False

    chosen = {name: workloads.find(name)({}) for name in names}
    for name, workload in chosen.items():
        if name in OWN:
            # A user's whole workload has no facet of its own name, so the loop below would miss its promises.
            prerequisites |= {row.name: "" for row in OWN[name].promises}
        for position, facet in enumerate(workload.facets):
            features = info.features_of(config.facet(facet))
            is_main_facet = position == 0
            if discovered and is_main_facet:
                features = discovered
            promised = resolve(facet, features)
            for row in promised.rows:
                if row.is_tested_by(name):
                    change = promised.prerequisite(row)
                    prerequisites[row.name] = NOT_WITH_BUILT_IN if change and not is_users(system) else change

            # Durability is promised only for state that should outlive a server. A lock that ends with its connection
            # does not, and servers that only elect a leader store nothing.
            ends_with_server = facet in ("lock", "election") and features.needs_connection
            # A user's workload states in its own promises what must survive.
            is_users_workload = name in OWN or ":" in name
            if facet != LEADERSHIP and not (ends_with_server or is_users_workload):
                has_lasting_state = True

    cluster_wide = Promised.among(cluster.ROWS, _facts_of(system, config.nodes, has_lasting_state=has_lasting_state))
    for row in cluster_wide.rows:
        prerequisites[row.name] = cluster_wide.prerequisite(row) or _prerequisite_of_faults(row, system, impossible)
    if cluster.FAILOVER in cluster_wide and not (is_users(system) or promises_failover(system)):
        prerequisites[cluster.FAILOVER.name] = NOT_WITH_BUILT_IN

    # Stateless replicas over a database have no leader that another node could replace.
    # Nor is there a failover if each client sends its requests to all nodes.
    topology = topology_of(system)
    is_leaderless = topology.is_stateless and topology.has_plain_replicas
    if info.clients_ask_all or is_leaderless:
        prerequisites.pop(cluster.FAILOVER.name, None)
    if not info.keeps_removals:
        prerequisites.pop(cluster.REMOVAL.name, None)

    if chosen and not any(map(_checks_liveness, chosen.values())):
        del prerequisites[cluster.LIVENESS.name]
    return prerequisites


def _checks_liveness(workload: Workload) -> bool:
    """Return False for a user's class that does not say which of its operations must succeed."""
    return not isinstance(workload, ClassWorkload) or bool(must_recover(workload))


def _facts_of(system: System, nodes: int, *, has_lasting_state: bool) -> frozenset[str]:
    """Return the properties of a cluster that decide which promises it makes, such as that it fails over."""
    info = info_of(system)
    survives = info.survives or FAMILIES
    facts = {
        cluster.REPLICAS: nodes > 1,
        cluster.MAJORITY: nodes >= scenarios.NODES_FOR_FAILOVER,
        cluster.FAILS_OVER: promises_failover(system),
        cluster.AVAILABLE: info.available,
        cluster.WITHOUT_ERRORS: info.no_errors,
        cluster.EXCLUSIVE: info.exclusive_s is not None,
        cluster.LOGS_WORK: bool(info.work_lines),
        cluster.FENCES: info.fencing,
        cluster.RECORDS: bool(info.lease and info.lease.has_record),
        cluster.DIGESTS: isinstance(system, HasDigest) or bool(info.digest_lines),
        cluster.LASTING_STATE: has_lasting_state,
        cluster.SURVIVES_KILL: "kill" in survives,
        cluster.SURVIVES_POWER: "power" in survives and not topology_of(system).is_stateless,
    }
    return frozenset(fact for fact, is_true in facts.items() if is_true)


def _prerequisite_of_faults(row: Promise, system: System, impossible: Mapping[str, str]) -> str:
    """Return what keeps a run from injecting the faults that test a promise; an empty string if nothing does."""
    survives = info_of(system).survives or FAMILIES
    # A promise is tested by a scenario (a scripted sequence of faults), by one kind of fault, or without any.
    families = scenarios.shipped(row.scenario).families() if row.scenario else [row.fault]
    for family in filter(None, families):
        if family not in survives:
            return f'add "{family}" to survives'
        if family in impossible:
            return f"it needs the fault {family}: {impossible[family]}"
    return ""
