"""The plan of a run on a cluster. planner.py makes it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.harness.cluster.driving.load import TypicalLoad
from kingslayer.nemesis.scenarios import ScenarioSpec
from kingslayer.nemesis.scenarios.walk import Walk
from kingslayer.options.config import RunConfig, Schedule


class Length(NamedTuple):
    """The length of a run, in seconds and in faults."""

    time_limit_s: float
    faults: int


class Adapts(NamedTuple):
    """The values that follow the speed of the cluster while the run goes on. In virtual time, none does."""

    rate: bool = False
    op_timeout: bool = False
    time_limit: bool = False


@dataclass(frozen=True, kw_only=True)
class Plan:
    """What a run is going to do, with every value filled in.

    Attributes:
        config: the settings that were asked for, with the times that were left open.
        failover_s: how long the checkers allow for a failover; 0 if that is unknown.
        no_successor_s: how long the leader was paused without the failover that the system promises; otherwise 0.
        length_if_aimed: the faults are repeated for each node, but this length suffices once the leader is known.
        open_ended_walk: the scenario's walk, if it may end as soon as it has gone far enough.
        may_go_overtime: the clients go on after the time limit, if only chance has left too few successes.
        fills_fault_defaults: whether `Family.defaults` apply.
        faults_last_s: an anomaly does not end the faults before this time; None if it never does.
        growth_episodes: how many episodes the run lasts if the state can grow no further; None if it goes on.
        scenario: what the checkers must know about the scenario, under the conditions of this run.
        scenario_families: the fault families that the scenario names, even if the run cannot have them.
        notes: what the user is told about it.
    """

    config: RunConfig
    schedule: Schedule
    failover_s: float = 0.0
    no_successor_s: float = 0.0
    length_if_aimed: Length | None = None
    open_ended_walk: Walk | None = None
    adapts: Adapts = Adapts()  # noqa: RUF009 - immutable
    may_go_overtime: bool = False
    fills_fault_defaults: bool = False
    faults_last_s: float | None = None
    growth_episodes: int | None = None
    scenario: ScenarioSpec | None = None
    scenario_families: Sequence[str] = ()
    notes: tuple[str, ...] = ()

    def replayed_by(self, time_limit_s: float, load: TypicalLoad | None) -> RunConfig:
        """Return the settings that repeat a run of this plan, which has had this length and this load."""
        config = replace(self.config, time_limit_s=time_limit_s)
        return replace(config, rate=load.rate, op_timeout_s=load.timeout_s) if load else config
