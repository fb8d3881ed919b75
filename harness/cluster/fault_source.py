"""Where the faults of a run come from. Everything after their injection is the same for each source."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from msgspec.structs import replace

from kingslayer.generator import Generator
from kingslayer.harness.cluster.driving.aim import Aim
from kingslayer.harness.cluster.driving.pace import Pace
from kingslayer.harness.cluster.driving.spent_growth import SpentGrowth
from kingslayer.harness.cluster.planning.measurements import Measurements
from kingslayer.harness.cluster.planning.plan import Plan
from kingslayer.harness.cluster.planning.planner import END_MARGIN_S
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.worker import Drive
from kingslayer.nemesis import MomentWatcher
from kingslayer.nemesis.scenarios.walk import Walk
from kingslayer.nemesis.schedule.follow import Gates, follow, workers_needed
from kingslayer.nemesis.schedule.run_plan import families_of
from kingslayer.options.config import Schedule, Step
from kingslayer.workloads.growth import Growth

BLIND_EPISODES: Final = 3
"""The length of a walk in which no change of leader can be seen."""


@dataclass(frozen=True, kw_only=True)
class Setting:
    """A measured cluster with its plan. All workloads on the cluster share it, and so does their source of faults.

    Attributes:
        watcher: sees elections and writes, for which faults wait.
        aim: chooses the targets if the nodes report no leader.
        growth: makes the state large; None if it does not grow.
    """

    measured: Measurements
    plan: Plan
    watcher: MomentWatcher
    aim: Aim
    growth: Growth | None


class FaultSource(Protocol):
    """Decides which faults a run has, and when.

    Attributes:
        families: those that it has planned, or has injected so far.
        workers: how many of its calls may be under way at once; 0 if it has none.
        gates: let the run hold its faults back. The clients go on while a fault is ahead.
    """

    workers: int
    gates: Gates

    @property
    def families(self) -> Collection[str]: ...

    def calls(self, is_settled: Callable[[], bool]) -> Generator:
        """Return the calls of the nemesis. `is_settled` says whether the cluster has recovered from earlier faults."""

    async def direct(self, drive: Drive, pace: Pace) -> None:
        """Return when the clients may stop, as far as the gates do not say that."""

    def shortened(self, faults_done: int, *, has_stuck_replica: bool) -> float | None:
        """Return the run's new time limit if the remaining faults are skipped, and otherwise None."""

    def played(self) -> tuple[Schedule, float]:
        """Return the schedule and the time limit with which the run can be replayed, as far as it has come."""


class PlannedFaults:
    """The faults of a run's plan."""

    def __init__(self, run: Run, setting: Setting) -> None:
        plan = setting.plan
        self.families: Collection[str] = families_of(plan.schedule)
        self.workers = workers_needed(plan.schedule) if plan.schedule.steps else 0
        self.gates = Gates.of(plan.schedule, plan.config.time_limit_s)
        self._setting = setting
        self._plan = plan
        self._spent_growth = (
            SpentGrowth(setting.growth, plan.growth_episodes, run.observer.warn) if setting.growth else None
        )
        self._limits_s: dict[int, float | None] = {}
        self._played = plan.schedule, plan.config.time_limit_s

    def calls(self, is_settled: Callable[[], bool]) -> Generator:
        return follow(self._plan.schedule, is_settled, self.gates)

    async def direct(self, drive: Drive, pace: Pace) -> None:
        """Return at once: the run opens the gates."""

    def shortened(self, faults_done: int, *, has_stuck_replica: bool) -> float | None:
        """Decide once for each fault, so that all runs on the cluster get the same answer."""
        if faults_done in self._limits_s:
            return self._limits_s[faults_done]

        past_steps = self._plan.schedule.steps[:faults_done]
        if has_stuck_replica:  # a further fault could repair it
            limit_s: float | None = self._plan.config.time_limit_s
        elif limit_s := self._early_end_s(past_steps):
            self._played = replace(self._plan.schedule, steps=past_steps), limit_s
        self._limits_s[faults_done] = limit_s
        return limit_s

    def played(self) -> tuple[Schedule, float]:
        return self._played

    def _early_end_s(self, past_steps: Sequence[Step]) -> float | None:
        """Return when the run ends if the remaining faults would add nothing, and otherwise None.

        They add nothing if a walk has gone far enough, if they were only planned to hit an unknown leader that is now
        known, or if the state can grow no further.
        """
        plan = self._plan
        after_last_heal_s = round(max((step.stop_s for step in past_steps), default=0) + END_MARGIN_S, 1)
        walk = plan.open_ended_walk
        if walk and past_steps and _has_walked_enough(walk, past_steps[-1].episode, self._setting.watcher):
            return after_last_heal_s

        if_aimed = plan.length_if_aimed
        if if_aimed and if_aimed.faults == len(past_steps) and not self._setting.aim.has_taken_turns:
            return if_aimed.time_limit_s

        if self._spent_growth and self._spent_growth.ends_run(plan.schedule.steps, len(past_steps)):
            return after_last_heal_s
        return None


def _has_walked_enough(walk: Walk, episodes: int, watcher: MomentWatcher) -> bool:
    """Return whether a walk without a time limit ends: it has seen enough leaders, or cannot expect to.

    `watcher.served` counts the majorities that acknowledged a write, and `successions` the changes of leader. If
    `enough_leaders` is 0, no number of them ends the walk.
    """
    is_in_vain = not watcher.served or (not watcher.successions and episodes >= BLIND_EPISODES)
    return is_in_vain or 0 < walk.enough_leaders <= watcher.successions
