"""The steps of a cluster run that concern its workload. subject.py has those that concern the nodes."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property, partial
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer import nemesis, workloads
from kingslayer.api.capabilities import DrawsSettings, HasBuilds
from kingslayer.api.facets import Facet
from kingslayer.api.features import Features
from kingslayer.api.injector import FaultCalls, Injector
from kingslayer.api.protocols import Client
from kingslayer.checkers.every_run.serving import node_bound_s, stuck_bound_s
from kingslayer.clusters.systems.described.postgres import NAME as POSTGRES
from kingslayer.generator import Generator, clients
from kingslayer.harness.cluster.boot_crashes import CrashedAtBoot
from kingslayer.harness.cluster.clients.checked_facets import DescribedClient
from kingslayer.harness.cluster.clients.separate_keys import key_suffix
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.barrier import Barrier, Stage
from kingslayer.harness.cluster.driving.features import features_of
from kingslayer.harness.cluster.driving.kept import KeptPlays
from kingslayer.harness.cluster.driving.load import TypicalLoad
from kingslayer.harness.cluster.driving.pace import Pace
from kingslayer.harness.cluster.driving.scenario import (
    old_holds_s,
    regrant_s,
    unmixed,
)
from kingslayer.harness.cluster.driving.scripts import HistoryJournal, described_refusals, player_of
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.evidence import (
    answers,
    control_holds,
    data_folders,
    recovery,
)
from kingslayer.harness.cluster.evidence.canaries import Canaries
from kingslayer.harness.cluster.evidence.probes import RecoveryProbe
from kingslayer.harness.cluster.fault_source import FaultSource, Setting
from kingslayer.harness.cluster.judging.criteria import criteria
from kingslayer.harness.cluster.judging.episodes import played_episodes
from kingslayer.harness.cluster.judging.promised import promises_of
from kingslayer.harness.cluster.judging.stopped_faults import stopped_faults
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.planning.plan import Plan
from kingslayer.harness.cluster.planning.planner import plan_beside
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.runner import Job, Played, Run, Started, Subject
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.run.signals.interrupt import Interrupted, unless
from kingslayer.harness.run.worker import Drive
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import FINAL, RUN
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.schedule.run_plan import impossible
from kingslayer.options.config import Expected, Orchestrator, RunRecord
from kingslayer.primitives.registry import own_sentences
from kingslayer.primitives.roles import EXCLUSIVE_TAKES
from kingslayer.text.quoting import command_line
from kingslayer.workloads import Workload
from kingslayer.workloads.data.canaries import Canary
from kingslayer.workloads.holds.kept import KeptScript, kept_script_of
from kingslayer.workloads.scripts.options import ACROSS_FAULTS
from kingslayer.workloads.scripts.player import Player
from kingslayer.workloads.workload import MARGIN, final_operations, stuck_after_s, traits_of

NODE_MARGIN_S: Final = 1.0
"""A run asks a node for this much longer than the checker needs for a proof."""
PROOF_MARGIN_S: Final = 4.0
"""The serving clock starts only with the first patient request, so a wait for its proof lasts this much longer."""
FINAL_S: Final = 15.0
"""The least time that each step of the final operations gets before it is cut off."""


class FinalOperations(Enum):
    """How the final operations ended: in time, at the time limit of some step, or because the run was stopped."""

    COMPLETE = auto()
    CUT_OFF = auto()
    STOPPED = auto()


@dataclass(frozen=True)
class Shared:
    """What all workloads on one cluster share. `nemesis` is None if the source has no faults."""

    setting: Setting
    source: FaultSource
    nemesis: nemesis.Nemesis | None


class WorkloadSubject(Subject):
    """One workload on a cluster: its clients, their pace, their final operations, and their checkers.

    `config` and `schedule` are what was asked for, and never change. A subclass sets `shared` when the cluster is
    measured and the run is planned.

    Attributes:
        site_hits: as `Summary.sites`.
    """

    shared: Shared

    def __init__(self, cluster: Cluster, draft: Draft, barrier: Barrier) -> None:
        self.config = draft.config
        self.schedule = draft.schedule
        self.workload = draft.workload
        self.barrier = barrier
        self.player: Player | None = None
        self.site_hits: dict[str, int] = {}
        self._cluster = cluster
        self._draft = draft
        self._features: Features | None = None
        self._typical_load: TypicalLoad | None = None
        self._has_crashed_at_boot = False
        self._reach = partial(barrier.reach, draft.config.workload)
        barrier.join(draft.config.workload)

    @cached_property
    def plan(self) -> Plan:
        """The plan of the run. Its faults and times are those of all workloads on its cluster."""
        return plan_beside(self.shared.setting.plan, self._draft.request)

    @property
    def faults(self) -> nemesis.Nemesis | None:
        """The nemesis; None if the run has no faults."""
        return self.shared.nemesis

    @property
    def _takeover(self) -> Takeover | None:
        """The takeover of an orchestrator. Only the run that injects the faults judges it."""
        return self.shared.setting.measured.takeover if self.injects_faults else None

    def played(self) -> Played:
        """Return the plan with what has happened since: skipped faults, their targets, and the usual load."""
        if self._has_crashed_at_boot:  # it has no plan
            return super().played()

        schedule, time_limit_s = self.shared.source.played()
        config = self.plan.replayed_by(time_limit_s, self._typical_load)
        return Played(config, self.faults.followed(schedule) if self.faults else schedule)

    def fault_calls(self, faults: Injector) -> FaultCalls:
        """Return the calls of the run's source of faults."""
        source = self.shared.source
        return FaultCalls(source.calls(faults.is_settled), source.workers)

    def name(self) -> str:
        """Return "system-version-workload", with the system's declared name rather than its file or class name."""
        return f"{self._cluster.system.name}-{self.config.version}-{self.config.workload}"

    async def _set_up_workload(self, run: Run) -> None:
        """Find the optional features of the system's locks or queues, and rebuild the workload to use only those."""
        await self._reach(Stage.BOOTED)
        if self._cluster.info.features:
            self._features = await unless(run.stop, features_of(self._cluster, self.config, self.workload))
        if self._features:
            self.workload = self._new_workload()
        self.player = player_of(
            self.workload, self.config, self._cluster.system, run, asks_both_sides=self._draft.asks_both_sides
        )

    @property
    def hold_s(self) -> float:
        """How long a successor needs to grant an abandoned hold of this workload again."""
        return regrant_s(self.player.source if self.player else None, self._features)

    def _new_workload(self) -> Workload:
        without_cas = {} if self._cluster.info.has_cas else {"cas": "no"}
        return workloads.make(self.config.workload, self.config.options | without_cas, self._features)

    def _started(self) -> Started:
        """Return what the run records about a cluster that has booted."""
        return self._described()._replace(faults=self.faults, expected=self._expected())

    def _described(self) -> Started:
        """Return the nodes, the versions and the settings. Some systems draw their server settings from the seed."""
        system = self._cluster.system
        return Started(
            nodes={node.name: node.ip for node in self._cluster.nodes.values()},
            versions=self._versions(),
            settings=system.drawn if isinstance(system, DrawsSettings) else {},
            shared_with=self._other_workloads,
        )

    def _record_crash(self, run: Run, crash: CrashedAtBoot) -> Started:
        """Record the crashes that have ended the boot, and return what is known about such a cluster."""
        self._has_crashed_at_boot = True
        for node, f, value in crash.crashes:
            run.recorder.record(f"{f}:{node}", "ok", f, node, None, value)

        cluster = self._cluster
        system = cluster.system
        impossible_faults = impossible(self.config, cluster.backend, system)
        promises = promises_of(system, self.config, [self.config.workload], impossible_faults)
        expected = Expected(
            promises=promises,
            own_promises=own_sentences(promises),
            without=cluster.info.withdrawn() if is_users(system) else None,
        )
        return self._described()._replace(expected=expected, failure=crash)

    @property
    def _other_workloads(self) -> tuple[str, ...]:
        return tuple(name for name in self.barrier.workloads if name != self.config.workload)

    def _versions(self) -> dict[str, str]:
        """Return what exactly is tested, for the run's record: the backend, the system's version, and its builds."""
        system = self._cluster.system
        versions = {"backend": self._cluster.backend.describe(), system.name: system.version}
        if isinstance(system, HasBuilds):
            versions |= system.builds
        return versions

    def _expected(self) -> Expected:
        """Return what the checkers must know about the system. It is stored, so a later check needs no system."""
        system = self._cluster.system
        config = self.config
        impossible_faults = impossible(config, self._cluster.backend, system)
        promises = promises_of(system, config, [config.workload], impossible_faults, self._features)
        return Expected(
            logs=tuple(self._cluster.system.logs),
            statuses=self._cluster.has_status,
            digests=self._cluster.has_digest,
            sparse_digests=self._cluster.info.sparse_digests,
            canary=self._canary() is not None,
            kept_holds=self._kept_script() is not None,
            why_no_canary=traits_of(self.workload).why_no_canary,
            scenario=msgspec.to_builtins(self.plan.scenario),
            features=self._features,
            logged_digests=bool(self._cluster.info.digest_lines),
            available=self._cluster.info.available,
            failover_s=self.plan.failover_s,
            exclusive_s=self._cluster.info.exclusive_s,
            left_out=self._left_out(),
            no_successor_s=self.plan.no_successor_s,
            promises=promises,
            refusable=described_refusals(system, config.workload) or (),
            own_promises=own_sentences(promises),
            without=self._cluster.info.withdrawn() if is_users(system) else None,
            orchestrator=self._orchestrator(),
            boot_s=round(self.shared.setting.measured.boot_s, 1),
            job_s=self._cluster.info.lease.job_s if self._cluster.info.lease else None,
            lease_s=self._cluster.info.lease.ttl_s if self._cluster.info.lease else None,
            work=self._cluster.info.work,
        )

    def _left_out(self) -> dict[str, str]:
        """Return the scenario's fault families that this run omits, each with the reason, for the verdict."""
        named = self.plan.scenario_families
        if not named:
            return {}
        planned = self.shared.source.families
        reasons = self._omitted_faults()
        return {name: reasons[name] for name in named if name in reasons and name not in planned}

    def _omitted_faults(self) -> dict[str, str]:
        """Return the families that are impossible here, or that the system does not claim to survive."""
        cluster = self._cluster
        impossible_faults = {**cluster.info.not_in_all, **impossible(self.config, cluster.backend, cluster.system)}
        return unmixed(cluster.system, impossible_faults)

    def _orchestrator(self) -> Orchestrator | None:
        takeover = self._takeover
        if takeover is None:
            return None
        topology = self._cluster.topology
        # A declared takeover is not measured, so the leader's lock may be one that only its connection holds.
        may_have_session_locks = any(store.system in ("", POSTGRES) for store in topology.stores)
        is_declared = bool(self._cluster.info.failover_s)
        return Orchestrator(
            takeover_s=takeover.seconds,
            needs_majority=topology.needs_majority,
            leads_by_session=takeover.leads_by_session or (is_declared and may_have_session_locks),
            must_go_on=is_declared or self._cluster.info.available,
        )

    @property
    def _lease_s(self) -> float:
        """How long a healed cluster may have no leader, because the store still has the lease of an earlier one."""
        return self.plan.failover_s if self._takeover else 0.0

    def _recovery_s(self) -> float:
        """Return how long a healed cluster may take to serve again; see checkers/every_run/serving.py."""
        grace_s = max(old_holds_s(self.workload), self.player.longest_hold_s if self.player else 0.0)
        backoff_s = (self.faults.longest_s if self.faults else 0.0) + self.shared.setting.measured.boot_s
        return backoff_s + stuck_bound_s(self.plan.failover_s, grace_s) + PROOF_MARGIN_S

    def _may_have(self, effect: Effect) -> bool:
        """Return whether any planned fault can have this effect."""
        return any(effect in nemesis.FAMILIES[step.kind].effects for step in self.plan.schedule.steps)

    def _has_scripts_across_faults(self) -> bool:
        return self.player is not None and self.player.source.mode in ACROSS_FAULTS

    def _canary(self) -> Canary | None:
        """Return the workload's kind of canary if a fault restarts servers."""
        return traits_of(self.workload).canary if self._may_have(Effect.RESTARTS) else None

    def _kept_script(self) -> KeptScript | None:
        """Return the script of a kept hold if a fault restarts servers, and no other scripts cross it."""
        if self._has_scripts_across_faults():
            return None
        return kept_script_of(self.workload) if self._may_have(Effect.RESTARTS) else None

    def client(self, node: str) -> Client:
        """Create a workload client that talks to the given node."""
        return self._client_of(self.workload, node)

    def _client_of(self, workload: Workload, node: str) -> Client:
        return self._client_through(workload, self._facets_of(workload, node))

    def _facets_of(self, workload: Workload, node: str) -> list[Facet]:
        config = self.config
        return [self._cluster.facet(config.facet(name), node, config.options) for name in workload.facets]

    def _client_through(self, workload: Workload, facets: Sequence[Facet]) -> Client:
        client = workload.client(*facets)
        # The client of a TOML file may misread a response. The wrapper makes an impossible value an unknown outcome.
        return DescribedClient(client) if self._cluster.info.is_described else client

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Connect the clients, and return the jobs that release the faults, play the scripts, and adapt the load.

        In virtual time, the load does not adapt, and each client connects at its first operation.
        """
        setting = self.shared.setting
        drive.routes.exclusive_takes = EXCLUSIVE_TAKES
        drive.follow(self._cluster.client_address)
        kept_plays = self._make_kept_plays(run, drive)
        self._pace = Pace(
            run,
            self._cluster,
            self.plan,
            self.workload,
            kept_plays or self._make_canaries(run.recorder),
            self.player,
            setting.measured.boot_s,
            partial(setting.watcher.acknowledged, self.config.workload),
            self._is_disturbed,
            self._has_failed_heal,
            self.shared.source.gates,
            self.barrier,
            lambda: setting.watcher.successions,
            self._recovery_s,
            self._lease_s,
        )
        jobs: list[Job] = [kept_plays.run()] if kept_plays else []
        if not recovery.is_virtual(self.config):
            with suppress(Interrupted):
                await unless(run.stop, drive.connect())
            jobs.append(self._pace.follow_cluster())
        await self._reach(Stage.CONNECTED)
        leading = self._pace.lead(drive, partial(self.shortened, run), self.shared.source.direct)
        return [leading, self._pace.play_scripts(drive), *jobs]

    @abstractmethod
    def shortened(self, run: Run, faults_done: int) -> float | None:
        """Return the run's new time limit if the remaining faults should be skipped, and otherwise None."""

    def _make_canaries(self, recorder: Recorder) -> Canaries | None:
        """Return the run's Canaries; None if the run needs no canary."""
        kind = self._canary()
        if not kind:
            return None
        facet = partial(self._cluster.facet, self.config.facet(kind.facet), options=self.config.options)
        return Canaries(kind, facet, self._cluster.names, recorder)

    def _make_kept_plays(self, run: Run, drive: Drive) -> KeptPlays | None:
        """Return the player of the run's kept holds; None if the run needs no kept hold."""
        kept = self._kept_script()
        if not kept:
            return None

        # A hold must live until the next wait for recovery: for one fault, or else for a whole episode.
        schedule = self.plan.schedule
        if schedule.waits:
            faults_s = self.config.interval_s
        else:
            faults_s = max((step.stop_s for step in schedule.steps if step.episode <= 1), default=0)
        return KeptPlays(kept, drive, self._cluster.names, HistoryJournal(run), faults_s)

    def _is_disturbed(self) -> bool:
        return self.faults is not None and bool(self.faults.active())

    def _has_failed_heal(self) -> bool:
        return self.faults is not None and self.faults.has_failed_heal()

    def generator(self, run: Run) -> Generator:
        """Return the operations of the workload."""
        return self._pace.clients()

    async def _do_final_operations(self, run: Run, drive: Drive, late_nodes: list[str]) -> FinalOperations:
        """Let the clients do the workload's last steps, such as reading all keys, between two FINAL events."""
        timeout_s = self._pace.begin_last_phase(drive)
        serving = self._cluster.serving
        await drive.confine(serving or self._cluster.names)
        value = {"late": late_nodes, "nodes": len(serving), "timeout_s": timeout_s}
        # A server may hold back an expired lock or task for this long, so operations may rightly fail for longer.
        traits = traits_of(self.workload)
        delay_s = traits.delay_s + (traits.further_delay_s() if traits.further_delay_s else 0.0)
        delay_s += self._lease_s
        if delay_s:
            value["delay_s"] = delay_s
        run.recorder.record(RUN, "invoke", FINAL, None, None, value)

        # The faults may have lasted until now. The first change then gets the whole time for a recovery.
        may_be_recovering = self.faults is not None and hasattr(self.workload, "change") and not self._pace.has_given_up
        least_s = self._recovery_s() if may_be_recovering else FINAL_S
        is_cut_off = False
        for step in final_operations(self.workload):
            # A step that was cut off has waited out the delay that the server is allowed.
            bound_s = stuck_after_s(self.workload) + (0 if is_cut_off else delay_s)
            final = drive.last_phase(step, max(least_s, MARGIN * bound_s), bound_s)
            least_s = FINAL_S
            # `clients` keeps these operations from the workers of the nemesis.
            await drive.run(final if self.faults is None else clients(final), run.random, run.stop)
            if final.cut_off:
                is_cut_off = True
            if run.stop.is_set():
                return FinalOperations.STOPPED

        run.recorder.record(RUN, "ok", FINAL, None, None, {"cut_off": True} if is_cut_off else None)
        return FinalOperations.CUT_OFF if is_cut_off else FinalOperations.COMPLETE

    @property
    def _patience_s(self) -> float:
        """How long a node may take to recover after the last heal."""
        return node_bound_s(self.faults.longest_s if self.faults else 0.0) + NODE_MARGIN_S

    def _seems_recovered(self, late_nodes: Sequence[str]) -> bool:
        return self.faults is not None and not self._is_disturbed() and not late_nodes

    async def _probe_nodes(self, run: Run, drive: Drive) -> None:
        """Look for nodes that say that they are ready, but answer no client of this workload."""
        await self._reach(Stage.INSPECTED)
        probe = RecoveryProbe(self._cluster, self.config, drive.routes, self.client, self.workload)
        asking = answers.require(self._cluster, run.recorder, drive.routes, probe, self._patience_s, run.observer.phase)
        await unless(run.stop, self._pace.certainty.unless_proved(asking))

    async def _look_for_ttl_limit(self, run: Run) -> None:
        """Measure a hidden limit on the time to live. Only a user's system can declare one."""
        if is_users(self._cluster.system) and not (self._is_disturbed() or run.stop.is_set()):
            has_kept_holds = self._kept_script() is not None
            nodes = self._cluster.serving
            looking = control_holds.look_for_ttl_limit(run, self.workload, nodes, has_kept_holds=has_kept_holds)
            await unless(run.stop, looking)

    def criteria(self, record: RunRecord) -> Criteria:
        """Return the workload's checkers, plus the general checkers that apply to every cluster run."""
        return criteria(record, self.workload)

    def explained(self, summary: Summary, history: History, record: RunRecord) -> Summary:
        """Add what the run has covered, and to an invalid verdict the hints that may explain it."""
        episodes = played_episodes(self._draft.episodes, record.schedule, history)
        summary = replace(summary, episodes=episodes or msgspec.UNSET, sites=self.site_hits or msgspec.UNSET)
        if summary.verdict != "invalid":
            return summary

        summary = replace(summary, stopped_faults=stopped_faults(record.schedule, history) or msgspec.UNSET)
        hints = []
        if self._other_workloads:
            hint = f"these workloads shared the cluster and its faults: {', '.join(self._other_workloads)}"
            if suffix := key_suffix(self.workload.facets[0]):
                hint += f". On the servers, the keys of this run end with `{suffix}`"
            hints.append(hint)
        if is_users(self._cluster.system):
            node_flags = ["--nodes", "1"] if self.config.nodes == 1 else []  # `try` would start three
            command = f"`kingslayer try {command_line([self.config.system, *node_flags])}`"
            hints.append(
                f"clients that misread answers or send a request twice cause anomalies, too: {command} checks yours"
            )
        return replace(summary, reasons=(*summary.reasons, *hints))

    async def keep_evidence(self, run: Run) -> None:
        """Store the data folders of the nodes."""
        await data_folders.keep(self._cluster, run.folder, run.observer.warn)
