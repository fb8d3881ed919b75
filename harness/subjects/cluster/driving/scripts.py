"""Connects a workload's scripts to a run: their player, and the faults as the scripts see them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from kingslayer.api.protocols import System
from kingslayer.harness.run.runner import Run
from kingslayer.harness.signals.hooks import is_users
from kingslayer.history.effects import Effect
from kingslayer.history.op import RUN, SCRIPT
from kingslayer.history.scripts import Played
from kingslayer.nemesis import FAMILIES
from kingslayer.options.config import RunConfig, Step
from kingslayer.workloads.scripts.faults import Strike
from kingslayer.workloads.scripts.player import Player, script_workers
from kingslayer.workloads.scripts.source import ScriptSource
from kingslayer.workloads.workload import Workload


@dataclass(frozen=True)
class HistoryJournal:
    """The history of a run, as scripts see it."""

    run: Run

    def next_index(self) -> int:
        """Return the index of the next event."""
        return self.run.recorder.next_index

    def record(self, key: str, played: Played) -> None:
        """Add the event about a script."""
        self.run.recorder.record(RUN, "info", SCRIPT, None, key, msgspec.to_builtins(played))


def player_of(workload: Workload, config: RunConfig, system: System, run: Run) -> Player | None:
    """Return the player of a run; None if the workload has no scripts, or the run has too few clients for them."""
    source = getattr(workload, "scripts", None)
    if not isinstance(source, ScriptSource):
        return None
    # A user's client may remember only its latest grant. Those of the built-in systems are known to keep each.
    if not is_users(system):
        source.holds_many = True
    workers = script_workers(source, config.concurrency, config.nodes)
    return Player(source, workers, config.seed, HistoryJournal(run)) if workers else None


def strike_of(steps: Sequence[Step], *, is_last: bool) -> Strike:
    """Summarize for the scripts a group of faults that has no wait for recovery within it."""
    first = steps[0]
    restarting = [step for step in steps if Effect.RESTARTS in FAMILIES[step.kind].effects]
    waits_for_trigger = bool(first.when) or FAMILIES[first.kind].waits
    return Strike(
        name=first.kind,
        lasts_s=max(step.stop_s for step in steps) - first.start_s,
        restarts=bool(restarting),
        is_crash=first in restarting and not waits_for_trigger,
        is_last=is_last,
    )
