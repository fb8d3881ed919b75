"""Decides what a run does once its growths have used up the room that the capacity probe has found."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kingslayer.history.effects import GROW
from kingslayer.nemesis.families.grow import MIB_MAX
from kingslayer.options.config import Step
from kingslayer.reports.words import amount
from kingslayer.workloads.growth import Growth


class SpentGrowth:
    """Ends a scenario about large states when the state can grow no further. Any other run goes on, with a warning.

    Args:
        episodes: as `Plan.growth_episodes`.
    """

    def __init__(self, growth: Growth, episodes: int | None, warn: Callable[[str], None]) -> None:
        self._growth = growth
        self._episodes = episodes
        self._warn = warn
        self._has_warned = False

    def ends_run(self, steps: Sequence[Step], faults_done: int) -> bool:
        """Return whether the remaining faults should be skipped. Tell the user once that the room is used up."""
        growths_left = sum(step.kind == GROW for step in steps[faults_done:])
        if self._has_warned or not (faults_done and growths_left and self._growth.is_full):
            return False

        episodes_done = steps[faults_done - 1].episode
        if episodes_done and steps[faults_done].episode == episodes_done:
            return False  # an episode is played to its end

        self._has_warned = True
        why = f"the state has grown by all that the server was seen to accept, which is at most {MIB_MAX} MiB"
        if self._episodes is not None and episodes_done >= self._episodes:
            self._warn(f"the run ends after {amount(episodes_done, 'episode')}: {why}. For more, run further seeds")
            return True
        self._warn(f"{amount(growths_left, 'further growth')} will store nothing: {why}")
        return False
