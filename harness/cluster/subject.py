"""The steps of a run on a cluster, in their order: measure, plan, drive, recover, and collect the evidence.

Once the run is stopped, `unless(run.stop, …)` cancels a step and raises Interrupted, whereas `run.briefly` gives the
step a short grace period.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Final

import msgspec

from kingslayer import nemesis
from kingslayer.api.errors import ContractError
from kingslayer.harness.cluster.boot_crashes import CrashedAtBoot
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.barrier import Barrier, Stage
from kingslayer.harness.cluster.driving.scenario import (
    old_holds_s,
    promises_failover,
)
from kingslayer.harness.cluster.driving.steering import RequestSteering
from kingslayer.harness.cluster.driving.supervision import supervisor_of
from kingslayer.harness.cluster.evidence import (
    aftermath,
    antithesis,
    hidden_files,
    logs,
    node_checks,
    recovery,
    refused_writes,
    statement_hits,
    work,
)
from kingslayer.harness.cluster.evidence.certainty import LONG_S
from kingslayer.harness.cluster.evidence.reigns import Reigns
from kingslayer.harness.cluster.evidence.replicas.watch import ReplicaWatch
from kingslayer.harness.cluster.fault_source import FaultSource, PlannedFaults, Setting
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.measuring import Measuring, ScratchWorkload
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.planning.measurements import Holds, Measurements, Setup
from kingslayer.harness.cluster.planning.planner import plan, survey
from kingslayer.harness.cluster.workload_subject import FinalOperations, Shared, WorkloadSubject
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.runner import Job, Run, Started
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.run.signals.interrupt import Interrupted, unless
from kingslayer.harness.run.worker import Drive
from kingslayer.history.op import DOUBT, ROSTER, RUN, STATUS
from kingslayer.history.roster import Roster
from kingslayer.nemesis.families.idle import IDLE
from kingslayer.nemesis.schedule.run_plan import check_servers, families_of
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.between_strikes import take_fresh_hold
from kingslayer.workloads.scripts.options import ACROSS_FAULTS
from kingslayer.workloads.scripts.player import Player
from kingslayer.workloads.workload import traits_of

STATUS_POLL_S: Final = 0.25
"""The pause between two requests for a node's status. Each poll loads the node, and adds two events."""
LEADER_WAIT_S: Final = 10.0
"""How much longer than a takeover a fault waits until a leader is known."""
CLIENT_PROCESSES: Final = 4
"""The default number of client processes, if a fault needs them."""


class ClusterSubject(WorkloadSubject):
    """Implements a run's steps for a cluster of servers: boots it, supplies clients and faults, and inspects it.

    Args:
        cluster: a cluster whose machines are already running.
        make_source: returns the source of the faults, once the run is planned.

    Attributes:
        possible_families: those of the faults for which the cluster is booted.
        riders: the subjects of the other runs that use this cluster and its faults; see rider.py.
        late_nodes: the nodes that do not serve after the last heal; None until the final operations may begin.
        is_inspected: the nodes' data was compared after the final operations.
    """

    def __init__(
        self,
        cluster: Cluster,
        draft: Draft,
        make_source: Callable[[Run, Setting], FaultSource] = PlannedFaults,
    ) -> None:
        super().__init__(cluster, draft, Barrier())
        self.riders: list[WorkloadSubject] = []
        self.late_nodes: list[str] | None = None
        self.is_inspected = False
        self.possible_families: Collection[str] = families_of(draft.schedule)
        self._make_source = make_source
        self._have_clients_stopped = False
        self._replicas: ReplicaWatch | None = None

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Boot the system, measure it, and plan the run. After the block, fetch what only the nodes know."""
        cluster = self._cluster
        Alarms(cluster.system)  # report an invalid log pattern before the run
        earlier_starts = {name: node.starts for name, node in cluster.nodes.items()}

        try:
            setting = await self._measure_and_plan(run)
        except CrashedAtBoot as crash:
            await self.barrier.fail(crash)
            yield self._record_crash(run, crash)
            return
        source = self._make_source(run, setting)
        self.shared = Shared(setting, source, self._nemesis(setting) if source.workers else None)

        started = self._started()
        if started.settings:
            run.observer.phase(f"settings: {', '.join(f'{name}={value}' for name, value in started.settings.items())}")

        needs_relays = any(nemesis.FAMILIES[name].needs_relays for name in source.families)
        async with cluster.relayed() if needs_relays else nullcontext():
            try:
                await self._reach(Stage.HAS_HISTORY)
                yield started
            finally:
                with run.stop.on_error():
                    await cluster.end_clients()

        with run.stop.on_error():
            await self._collect_from_nodes(run, earlier_starts)
        await self._reach(Stage.COLLECTED)

    async def _measure_and_plan(self, run: Run) -> Setting:
        """Boot and measure the cluster, make the plan, and check that the servers allow its faults."""
        cluster = self._cluster
        request = self._draft.request
        setup = Setup(
            info=cluster.info,
            drafted=self.schedule,
            omitted=self._omitted_faults(),
            promises_failover=promises_failover(cluster.system),
        )
        facets = [facet for subject in (self, *self.riders) for facet in subject.workload.facets]
        measuring = Measuring(run, cluster, self.config, setup, survey(request), facets, self.possible_families)
        await measuring.boot()
        await self._set_up_workload(run)
        await self._reach(Stage.HAS_WORKLOAD)
        growth = await measuring.probe_capacity(self._scratch_workload, self.workload)
        measured = await measuring.measure(self._holds())

        planned = plan(request, cluster.topology, measured)
        for note in planned.notes:
            run.observer.phase(note)
        await check_servers(planned.schedule, cluster)
        await node_checks.warn_of_unseen_sites(cluster, planned.schedule, run.observer.warn)

        watcher = nemesis.MomentWatcher(cluster.nodes, cluster.system.logs, self.barrier.workloads)
        return Setting(measured=measured, plan=planned, watcher=watcher, aim=measuring.aim, growth=growth)

    def _scratch_workload(self) -> ScratchWorkload:
        workload = self._new_workload()
        return ScratchWorkload(workload, partial(self._client_of, workload))

    def _holds(self) -> Holds:
        return Holds(
            regrant_s=self.hold_s,
            longest_regrant_s=max(subject.hold_s for subject in (self, *self.riders)),
            grace_s=old_holds_s(self.workload),
            cross_faults=any(player.source.mode in ACROSS_FAULTS for player in self._players),
        )

    def _nemesis(self, setting: Setting) -> nemesis.Nemesis:
        return nemesis.Nemesis(
            self._cluster,
            setting.watcher,
            fallback=setting.aim,
            fills_defaults=setting.plan.fills_fault_defaults,
            has_leases=self._cluster.topology.is_orchestrator,
            leader_wait_s=self._leader_wait_s(setting.measured),
        )

    def _leader_wait_s(self, measured: Measurements) -> float:
        """Return how long a fault waits for a leader; 0 unless a description tells who leads."""
        cluster = self._cluster
        if not (cluster.info.is_described and cluster.has_status) or len(cluster.names) == 1:
            return 0.0
        takeover_s = measured.takeover.seconds if measured.takeover else cluster.info.failover_s
        return LEADER_WAIT_S + (takeover_s or 0.0)

    async def prepare(self, run: Run) -> Sequence[Job]:
        """Record the nodes' initial state, start the client processes, and return the background monitoring jobs."""
        cluster = self._cluster
        # Doubts about the set-up are recorded because they may explain anomalies.
        for doubt in cluster.doubts:
            run.recorder.record(RUN, "info", DOUBT, None, None, msgspec.to_builtins(doubt))
        cluster.on_roster = partial(_record_roster, run.recorder)
        if self.config.spare:
            cluster.on_roster(cluster.roster)
        # The firewall rules, mounts and limits, with which `finish` compares the healed nodes.
        self._conditions = await node_checks.conditions(cluster) if self.faults is not None else {}
        await recovery.look(cluster, run.recorder, run.observer.warn)

        families = self.shared.source.families
        needs_processes = any(nemesis.FAMILIES[name].needs_client_processes for name in families)
        default_processes = CLIENT_PROCESSES if needs_processes else 0
        await cluster.start_clients(self.config.client_processes or default_processes, self.plan.config)

        self._replicas = ReplicaWatch(run, cluster, self.plan.config, self.faults, self.workload, self.client)
        jobs = await self._replicas.jobs(has_idle=IDLE in families)
        self._reigns = Reigns(cluster)
        jobs += [self._poll_status(name, run.recorder) for name in cluster.names if cluster.has_status]
        if cluster.info.work_lines:
            jobs += [work.follow(cluster, name, log, run.recorder) for name, log in cluster.log_ends]
        jobs += self._supervise(run)
        # These jobs end the run with an error if a machine, a shared service or a client process is lost.
        jobs += [node.lost() for node in cluster.nodes.values()]
        jobs += [node_checks.watch_service(cluster, name) for name in cluster.services]
        return jobs + [process.lost() for process in cluster.clients.values()]

    def _supervise(self, run: Run) -> list[Job]:
        """Return the jobs that start a server again when it has ended, so that the faults can go on."""
        if self.faults is None:
            return []
        end_faults = self.shared.source.gates.abandon
        supervisor = supervisor_of(self._cluster, self.faults, run.recorder, self.config.own_crash or "", end_faults)
        if supervisor is None:
            return []
        self.faults.supervisor = supervisor

        def is_resting() -> bool:
            # The wait for the nodes' recovery starts dead servers itself, and its diagnosis counts these starts.
            # But a server may notice the loss of its store only after that wait.
            awaits_recovery = self._have_clients_stopped and self.late_nodes != []
            return awaits_recovery and not self._cluster.services

        return [supervisor.watch(name, is_resting) for name in self._cluster.names]

    async def _poll_status(self, name: str, recorder: Recorder) -> None:
        """Poll and record a node's status, and pass it to the faults that wait for an event such as an election."""
        process = f"{STATUS}:{name}"
        watcher = self.shared.setting.watcher
        while True:
            while not self._cluster.roster.nodes[name].is_up:
                await watcher.pause(STATUS_POLL_S)
            recorder.record(process, "invoke", STATUS, name, None, None)
            try:
                status = await self._cluster.status(name)
            except Exception as error:  # a node under faults may answer with anything, or not at all
                recorder.record(process, "info", STATUS, name, None, None, error=str(error) or type(error).__name__)
                if is_users(self._cluster.system):
                    recorder.exception(STATUS, name, error)
            else:
                recorder.record(process, "ok", STATUS, name, None, msgspec.to_builtins(status))
                watcher.report(name, status)
                self._reigns.note(name, status)
            await watcher.pause(STATUS_POLL_S)

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Connect the clients. Return their jobs, and those that end the faults early and guess the leader."""
        setting = self.shared.setting
        growth = setting.growth
        self._cluster.traffic.grow = growth.grow if growth else None
        self._cluster.traffic.burst = growth.burst if growth else None
        if self._players:
            setting.watcher.while_serving = self._take_fresh_holds
        jobs = [*await super().connect(run, drive)]
        self._pace.growth = growth
        if self._cluster.services and self.config.workload != LEADERSHIP:
            stores = traits_of(self.workload).stores
            has_registers = self.config.workload == "register"
            steering = RequestSteering(
                drive.node_of, setting.watcher.may_have_successor, stores, has_registers=has_registers
            )
            self._pace.steering = steering
            self._cluster.traffic.steering = steering
        # Riders need the remaining faults, whatever this run has found.
        if not (recovery.is_virtual(self.config) or self.riders):
            jobs.append(self._end_faults_when_certain())
        return [*jobs, *setting.aim.jobs(drive.routes, setting.watcher)]

    def shortened(self, run: Run, faults_done: int) -> float | None:
        """Ask the source whether its remaining faults are skipped. If so, the record must not list them."""
        has_stuck_replica = self._replicas is not None and self._replicas.has_found
        limit_s = self.shared.source.shortened(faults_done, has_stuck_replica=has_stuck_replica)
        if limit_s:
            run.update_record()
        return limit_s

    async def _take_fresh_holds(self) -> None:
        for player in self._players:
            await take_fresh_hold(player)

    @property
    def _players(self) -> list[Player]:
        return [subject.player for subject in (self, *self.riders) if subject.player]

    async def _end_faults_when_certain(self) -> None:
        """Skip the remaining faults of a long run that has an anomaly, but not before the user's time limit."""
        if self.plan.faults_last_s is None:
            return
        gates = self._pace.gates
        planned = {step.fault for step in self.plan.schedule.steps}
        await self._pace.certainty.watch(
            self.plan.faults_last_s + LONG_S,
            lambda: len(planned - gates.injected - gates.over) / max(1, len(planned)),
            gates.abandon,
        )

    async def finish(self, run: Run, drive: Drive) -> None:
        """Check that the faults left no trace, wait until the nodes serve, and read their data a last time."""
        self._have_clients_stopped = True
        self._typical_load = self._pace.load.typical()
        faults = self.faults
        # A run that was stopped before a heal has leftovers for certain.
        if faults is not None and not (run.stop.is_set() and faults.active()):
            await run.briefly(node_checks.compare_conditions(self._cluster, self._conditions, run.recorder))
        if not run.stop.is_set():
            self._require_relays_used()
            with suppress(Interrupted):
                await self._reach(Stage.CLIENTS_STOPPED)
                await self._final_phase(run, drive)
                await self._look_for_ttl_limit(run)
        await self._reach(Stage.PROBED)

    def _require_relays_used(self) -> None:
        """Raise ContractError if the clients bypassed the TCP proxies, because connection faults then had no effect."""
        relays = self._cluster.relays
        if relays and not any(link.carried_bytes for link in relays.values()):
            message = (
                f"the clients of {self._cluster.system.name} do not connect to node.ip by TCP, so the "
                "connection faults had no effect"
            )
            hint = "make the clients connect to node.ip, or replace the connection faults with the fault `access`"
            error = ContractError(message, hint)
            # With this, the suite skips only the test of that fault, instead of stopping altogether.
            error.family = next(name for name in self.shared.source.families if nemesis.FAMILIES[name].needs_relays)
            raise error

    async def _final_phase(self, run: Run, drive: Drive) -> None:
        """Let the cluster recover, and then look for lasting damage: lost data, stuck or diverged replicas."""
        run.observer.phase("waiting for every node to serve, then doing the final operations")
        is_healed = not self._is_disturbed()
        clocks = self._pace.silent_clocks
        recovering = recovery.recover(
            self._cluster, run.recorder, self._patience_s, is_healed, run.observer.phase, clocks
        )
        late_nodes = await unless(run.stop, self._pace.certainty.unless_proved(recovering))
        if late_nodes is None:
            return  # the verdict is certain

        if self._replicas and not late_nodes:
            await unless(run.stop, self._replicas.catch_up())
        await unless(run.stop, self._pace.certainty.unless_proved(self._pace.read_back()))
        can_compare_leaders = self._cluster.has_status and len(self._cluster.serving) > 1
        if can_compare_leaders and not late_nodes:
            tests_successor = self.config.workload == LEADERSHIP and self.faults is not None
            wait_for_long_leadership = self._reigns.wait(tests_successor=tests_successor)
            await unless(run.stop, self._pace.certainty.unless_proved(wait_for_long_leadership))
        if self._pace.certainty.has_ended_wait:
            return  # the verdict is certain

        self.late_nodes = late_nodes
        await self._reach(Stage.SERVING)
        ending = await self._do_final_operations(run, drive, late_nodes)
        await self._reach(Stage.FINAL_OPERATIONS_DONE)
        if ending is FinalOperations.STOPPED:
            return

        # Some followers learn of a commit only with the next write, which the final operations have now made.
        must_catch_up = ending is FinalOperations.COMPLETE and not late_nodes
        if self._replicas and must_catch_up:
            await unless(run.stop, self._replicas.catch_up_after_write())
        await unless(run.stop, node_checks.compare_data(self._cluster, run.recorder, late_nodes))

        self.is_inspected = True
        if self._seems_recovered(late_nodes):
            await unless(run.stop, aftermath.watch(self._cluster, run.recorder))
            await self._probe_nodes(run, drive)

    async def _collect_from_nodes(self, run: Run, earlier_starts: Mapping[str, int]) -> None:
        """Fetch what only the nodes know, because the checkers see nothing but the history.

        `earlier_starts` says how often each node's server was started by earlier runs on these machines.
        """
        cluster = self._cluster
        families = families_of(self.played().schedule)
        if self._replicas:
            await run.briefly(self._replicas.close())
        run.stop.allow_collecting()
        await run.briefly(self._store_sites(run))
        await run.briefly(node_checks.tell_of_spared_sites(cluster, run.observer.phase))
        await run.briefly(node_checks.record_ends(cluster, run.recorder))
        await run.briefly(node_checks.record_stalls(cluster, run.recorder))
        if "statement" in families:
            await run.briefly(statement_hits.record(cluster, run.recorder))

        sizes = self.faults.log_sizes if self.faults else ()
        await run.briefly(logs.fetch_logs(cluster, run.folder, run.recorder, run.observer.warn, sizes))
        hidden_files.record(cluster, run.folder, run.recorder)
        refused_writes.record(cluster, run.folder, run.recorder, families)
        await run.briefly(antithesis.record(cluster, earlier_starts, run.folder, run.recorder))

    async def _store_sites(self, run: Run) -> None:
        self.site_hits = await node_checks.store_sites(self._cluster, run.folder)


def _record_roster(recorder: Recorder, roster: Roster) -> None:
    recorder.record(RUN, "info", ROSTER, None, None, msgspec.to_builtins(roster))
