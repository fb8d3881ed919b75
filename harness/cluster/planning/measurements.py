"""What the planner wants to know about a cluster, and what it is told."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from kingslayer.api.system_info import SystemInfo
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.nemesis.scenarios import Scenario
from kingslayer.nemesis.scenarios.episodes import USUAL_HOLD_S
from kingslayer.nemesis.scenarios.over_store import Round
from kingslayer.options.config import Schedule


@dataclass(frozen=True, kw_only=True)
class Setup:
    """What is known about a cluster without measuring it.

    Attributes:
        drafted: the faults that were planned before the boot. The nodes are equipped only for their families.
        omitted: the families that are impossible here, or that the system does not claim to survive.
        promises_failover: the system says that another node takes over from a dead leader.
    """

    info: SystemInfo
    drafted: Schedule
    omitted: Collection[str] = ()
    promises_failover: bool = False


@dataclass(frozen=True, kw_only=True)
class Survey:
    """The measurements that the faults of a run depend on.

    Attributes:
        failover: the time until the other nodes replace a paused leader.
        takeover: what an orchestrator has in its place.
        work_round: the queries of an orchestrator's leader.
        aimed_scenario: the scenario whose episodes need a target, even if no leader is known.
    """

    failover: bool
    takeover: bool
    work_round: bool
    aimed_scenario: Scenario | None


@dataclass(frozen=True, kw_only=True)
class Holds:
    """How the holds of the run's workloads bear on its faults. They depend on the features that the servers have.

    Attributes:
        regrant_s: how long a successor needs to grant an abandoned hold of the run's own workload again.
        longest_regrant_s: the same for all workloads on the cluster.
        grace_s: how long a successor may grant nothing at all.
        cross_faults: some workload plays scripts across the faults.
    """

    regrant_s: float = USUAL_HOLD_S
    longest_regrant_s: float = USUAL_HOLD_S
    grace_s: float = 0.0
    cross_faults: bool = False


@dataclass(frozen=True, kw_only=True)
class Measurements:
    """What was measured on the running cluster, before its history begins.

    Attributes:
        setup: the cluster that was measured.
        failover_s: how long the other nodes took to replace a paused leader. Infinite if they never did, and None if
            that was not measured.
        takeover: what an orchestrator has in its place; None for any other system.
        work_period_s: the time between two actions of an orchestrator's leader.
        work_round: its queries for each action, if the run tests its fencing.
        is_leader_unknown: the nodes report no leader, and their logs have not shown one.
    """

    setup: Setup
    boot_s: float = 0.0
    failover_s: float | None = None
    takeover: Takeover | None = None
    work_period_s: float = 1.0
    work_round: Round | None = None
    is_leader_unknown: bool = False
    holds: Holds = Holds()
