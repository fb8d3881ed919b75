"""Connects a workload's scripts to a run: their player, and the faults as the scripts see them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, cast

import msgspec

from kingslayer import workloads
from kingslayer.api.features import PORTABLE_GRANTS
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.harness.cluster.driving.scenario import is_store
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.history.effects import Effect
from kingslayer.history.op import RUN, SCRIPT
from kingslayer.history.scripts import Played
from kingslayer.nemesis import FAMILIES
from kingslayer.options.config import RunConfig, Step
from kingslayer.workloads.scripts.faults import Strike
from kingslayer.workloads.scripts.options import ACROSS_FAULTS
from kingslayer.workloads.scripts.player import Player, script_workers
from kingslayer.workloads.scripts.source import ScriptSource
from kingslayer.workloads.workload import Workload

if TYPE_CHECKING:
    from kingslayer.clusters.systems.described.system import DescribedSystem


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


def player_of(
    workload: Workload, config: RunConfig, system: System, run: Run, *, asks_both_sides: bool
) -> Player | None:
    """Return the player of a run; None if the workload has no scripts, or the run has too few clients for them."""
    source = getattr(workload, "scripts", None)
    if not isinstance(source, ScriptSource):
        return None
    # A user's client may remember only its latest grant. Those of the built-in systems are known to keep each.
    if not is_users(system):
        source.holds_many = True
    # A general store has many workloads to get through. It gets these waits in a night, whose scripts are longer.
    source.is_hurried = is_store(system, workloads.fitting(system.facets)) and source.length == 1
    source.may_lose_state = bool(info_of(system).withdrawn())
    refusable = described_refusals(system, config.workload)
    if refusable is not None:
        source.limited = [f for f in source.limited if f in refusable]
    workers = script_workers(source, config.concurrency, config.nodes)
    if not workers:
        return None

    player = Player(source, workers, config.seed, HistoryJournal(run))
    player.asks_sides = asks_both_sides or any(script.has_sides for script in player.given)
    wants_moves = (source.has_conditions or player.asks_sides) and source.mode in ACROSS_FAULTS
    source.moves_holders = wants_moves and can_move_holders(system, config, workload)
    return player


def described_refusals(system: System, primitive: str) -> tuple[str, ...] | None:
    """Return the operations of a user's primitive that can be refused; None if no HTTP requests say that."""
    tables = cast("DescribedSystem", system).description.own if info_of(system).is_described else ()
    return next((table.refusable for table in tables if table.primitive.name == primitive and table.requests), None)


def can_move_holders(system: System, config: RunConfig, workload: Workload) -> bool:
    """Return whether a holder keeps its grant on a new connection.

    It does if any client can use a grant, or if kingslayer makes the HTTP requests and so knows all that they send.
    """
    facet = config.facet(workload.facets[0])
    features = info_of(system).features_of(facet)
    if features.needs_connection or config.client_processes:
        return False
    if not is_users(system) and facet == "tasks":  # these clients remember nothing about a claim
        return True
    is_http = info_of(system).is_described and facet in cast("DescribedSystem", system).description.requests
    return is_http or PORTABLE_GRANTS in features.promises


def strike_of(steps: Sequence[Step], *, is_last: bool) -> Strike:
    """Summarize for the scripts a group of faults that has no wait for recovery within it."""
    first = steps[0]
    restarting = [step for step in steps if Effect.RESTARTS in FAMILIES[step.kind].effects]
    waits_for_trigger = bool(first.when) or FAMILIES[first.kind].waits
    ends_with_election = bool(steps[-1].write_within_s and steps[-1].params.get("shares"))
    return Strike(
        name=first.kind,
        lasts_s=max(step.stop_s for step in steps) - first.start_s,
        restarts=bool(restarting),
        is_crash=first in restarting and not waits_for_trigger,
        is_last=is_last,
        changes_leader_again=ends_with_election or sum(step.successor for step in steps) > 1,
        awaited_writes=sum(bool(step.write_within_s) for step in steps),
    )
