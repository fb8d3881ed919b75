"""The cluster-specific steps of a run: boot, monitor the nodes, wait for their recovery, and fetch their logs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer import nemesis, workloads
from kingslayer.api.capabilities import DrawsSettings, HasBuilds
from kingslayer.api.errors import ClusterError, ContractError
from kingslayer.api.protocols import Client
from kingslayer.checkers.every_run.recovery import BOUND_S
from kingslayer.generator import Generator, clients
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.runner import Job, Run, Started, Subject
from kingslayer.harness.run.store import NODES
from kingslayer.harness.run.worker import Drive
from kingslayer.harness.signals.hooks import is_users
from kingslayer.harness.signals.interrupt import Interrupted, unless
from kingslayer.harness.subjects.cluster.clients.checked_facets import DescribedClient
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.driving.aim import Aim
from kingslayer.harness.subjects.cluster.driving.features import features_of
from kingslayer.harness.subjects.cluster.driving.pace import Pace
from kingslayer.harness.subjects.cluster.driving.scenario import (
    for_each_node,
    has_walked_enough,
    timed,
    unmixed,
    with_patience,
)
from kingslayer.harness.subjects.cluster.evidence import (
    aftermath,
    answers,
    antithesis,
    data_folders,
    logs,
    node_checks,
    recovery,
)
from kingslayer.harness.subjects.cluster.evidence.canaries import Canaries
from kingslayer.harness.subjects.cluster.evidence.replicas.watch import ReplicaWatch
from kingslayer.harness.subjects.cluster.judging.alarms import Alarms
from kingslayer.harness.subjects.cluster.judging.criteria import criteria
from kingslayer.harness.subjects.cluster.judging.promised import promises_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import DOUBT, FINAL, RUN, STATUS
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.families.idle import IDLE
from kingslayer.nemesis.scenarios import Scenario, scenario_in
from kingslayer.nemesis.scenarios.walk import Walk
from kingslayer.nemesis.schedule.run_plan import check_servers, families_of, impossible
from kingslayer.options.config import Expected, RunConfig, RunRecord, Schedule
from kingslayer.reports.words import amount
from kingslayer.text.quoting import command_line
from kingslayer.workloads import Workload
from kingslayer.workloads.canaries import Canary
from kingslayer.workloads.workload import MARGIN, final_operations, stuck_after_s, traits_of

STATUS_POLL_S: Final = 0.25
RECOVER_S: Final = BOUND_S + 1.0
"""How long nodes may take to recover after the last heal; the longest fault's duration is added.

It slightly exceeds BOUND_S, so that the recovery checker sees a long enough wait.
"""
FINAL_S: Final = 15.0
DENSE_S: Final = 2.0
"""With an `--interval` of at least this, each random fault waits until the cluster has recovered from the last one.

With a shorter interval, faults hit a cluster that is still recovering.
"""
CLIENT_PROCESSES: Final = 4
"""The default number of client processes, if a fault needs them."""
STATED_SHARE: Final = 0.5
"""In a scenario, the outage checker uses the measured failover time, but at least this fraction of the declared one.

Other runs use the declared failover time.
"""


class ClusterSubject(Subject):
    """Implements a run's steps for a cluster of servers: boots it, supplies clients and faults, and inspects it.

    Args:
        cluster: a cluster whose machines are already running.
        config, workload, schedule: the result of Session.prepare.
    """

    def __init__(self, cluster: Cluster, config: RunConfig, workload: Workload, schedule: Schedule) -> None:
        self.config = config
        self.schedule = schedule
        self._cluster = cluster
        self._workload = workload
        self._replicas: ReplicaWatch | None = None
        self._failover_s = cluster.info.failover_s
        self._no_successor_s = 0.0
        self._if_aimed: tuple[float, int] | None = None
        self._open_walk: Walk | None = None

    def name(self) -> str:
        """Return "system-version-workload", with the system's declared name rather than its file or class name."""
        return f"{self._cluster.system.name}-{self.config.version}-{self.config.workload}"

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Boot the system. After the block, record how its servers ended, and fetch their logs."""
        cluster = self._cluster
        system = self._cluster.system
        Alarms(system)  # report an invalid log pattern before the run
        starts = {name: node.starts for name, node in cluster.nodes.items()}
        await self._boot(run)
        self._features = (
            await unless(run.stop, features_of(cluster, self.config, self._workload)) if cluster.info.features else None
        )
        if self._features:
            without_cas = {} if cluster.info.has_cas else {"cas": "no"}
            self._workload = workloads.make(self.config.workload, self.config.options | without_cas, self._features)
        played = scenario_in(self.config.nemesis)
        self._aim = Aim(run, cluster, played, self.schedule)
        await self._aim.look()
        if played:  # also with a stored schedule, so that a replay is exact
            await self._time(run, played)
        elif self.schedule.steps and _has_spaced_random_faults(self.config):
            self.schedule = replace(self.schedule, waits=True)
        if recovery.is_virtual(self.config):
            self.config = replace(self.config, adapts=())
        await check_servers(self.schedule, cluster)
        await node_checks.warn_of_unseen_sites(cluster, self.schedule, run.observer.warn)
        self._watcher = nemesis.MomentWatcher(cluster.nodes, system.logs)
        self._faults = nemesis.Nemesis(cluster, self._watcher, fallback=self._aim) if self.schedule.steps else None
        if settings := system.drawn if isinstance(system, DrawsSettings) else {}:
            run.observer.phase(f"settings: {', '.join(f'{name}={value}' for name, value in settings.items())}")
        versions = {"backend": cluster.backend.describe(), system.name: system.version}
        versions |= system.builds if isinstance(system, HasBuilds) else {}
        needs_relays = any(nemesis.FAMILIES[step.kind].needs_relays for step in self.schedule.steps)
        async with cluster.relayed() if needs_relays else nullcontext():
            try:
                addresses = {node.name: node.ip for node in cluster.nodes.values()}
                yield Started(addresses, self._faults, versions, settings, self._expected(played))
            finally:
                with run.stop.on_error():
                    await cluster.end_clients()
        if self._faults is not None:
            self.schedule = self._faults.followed(self.schedule)
        with run.stop.on_error():
            if self._replicas:
                await run.briefly(self._replicas.close())
            await run.briefly(node_checks.store_sites(cluster, run.folder))
            await run.briefly(node_checks.tell_of_spared_sites(cluster, run.observer.phase))
            await run.briefly(node_checks.record_ends(cluster, run.recorder))
            await run.briefly(node_checks.record_stalls(cluster, run.recorder))
            sizes = self._faults.log_sizes if self._faults else ()
            await run.briefly(logs.fetch_logs(cluster, run.folder, run.recorder, run.observer.warn, sizes))
            await run.briefly(antithesis.record(cluster, starts, run.folder, run.recorder))

    async def _time(self, run: Run, played: Scenario) -> None:
        """Scale a scenario's fault times to this cluster's measured failover time.

        If the faults target the leader and it is unknown, repeat them once for each node.
        """
        self._open_walk = played.walk if "time_limit" in self.config.adapts and not self.config.schedule else None
        planned = timed(self.config, self.schedule, played.facts, self._cluster, self._aim.guess)
        self.config, self.schedule, failover_s, self._no_successor_s = await unless(run.stop, planned)
        self._failover_s = max(self._failover_s * STATED_SHARE, failover_s)
        run.observer.phase(f"looking for this mistake, with a failover of {failover_s:g} s: {played.facts.mistake}")
        if self._aim.is_blind and played.aims_at_leader() and not self.config.schedule:
            self._if_aimed = self.config.time_limit_s, len(self.schedule.steps)
            self.config, self.schedule = for_each_node(self.config, self.schedule, failover_s)
        if played.facts.failover and not self.config.schedule:
            self.schedule = with_patience(self.schedule, self._failover_s, self._workload)

    def _shorten(self, run: Run, done: int) -> float | None:
        """Return the run's new time limit if the faults after the first `done` should be skipped, and otherwise None.

        They are skipped if a replica is stuck, if they were only added to hit an unknown leader that is now known, or
        if a walk has gone far enough.
        """
        if self._replicas and self._replicas.has_found:
            return self.config.time_limit_s
        past = self.schedule.steps[:done]
        if self._open_walk and past and has_walked_enough(self._open_walk, past[-1].episode, self._watcher):
            limit_s = round(max(step.stop_s for step in past) + 0.1, 1)
        elif self._if_aimed and self._if_aimed[1] == done and not self._aim.has_taken_turns:
            limit_s = self._if_aimed[0]
        else:
            return None
        self.config = replace(self.config, time_limit_s=limit_s)
        self.schedule = replace(self.schedule, steps=past)
        run.update_record()
        return self.config.time_limit_s

    def _expected(self, played: Scenario | None) -> Expected:
        system = self._cluster.system
        config = self.config
        cannot = impossible(config, self._cluster.backend, system)
        return Expected(
            logs=tuple(self._cluster.system.logs),
            statuses=self._cluster.has_status,
            digests=self._cluster.has_digest,
            sparse_digests=self._cluster.info.sparse_digests,
            canary=self._canary() is not None,
            why_no_canary=traits_of(self._workload).why_no_canary,
            scenario=msgspec.to_builtins(played.facts) if played else None,
            features=self._features,
            logged_digests=bool(self._cluster.info.digest_lines),
            available=self._cluster.info.available,
            failover_s=self._failover_s,
            exclusive_s=self._cluster.info.exclusive_s,
            left_out=self._left_out(played) if played else {},
            no_successor_s=self._no_successor_s,
            promises=promises_of(system, config, [config.workload], cannot, self._features),
        )

    def _left_out(self, played: Scenario) -> dict[str, str]:
        cluster = self._cluster
        planned = families_of(self.schedule)
        cannot = {**cluster.info.not_in_all, **impossible(self.config, cluster.backend, cluster.system)}
        reasons = unmixed(cluster.system, cannot)
        return {name: reasons[name] for name in played.families() if name in reasons and name not in planned}

    def _may_have(self, effect: Effect) -> bool:
        return any(effect in nemesis.FAMILIES[step.kind].effects for step in self.schedule.steps)

    def _canary(self) -> Canary | None:
        return traits_of(self._workload).canary if self._may_have(Effect.RESTARTS) else None

    async def _boot(self, run: Run) -> None:
        config = self.config
        folder = run.folder
        warn = run.observer.warn
        run.observer.phase(f"booting {config.system} {config.version} on {amount(config.nodes, 'node')}")
        replaces_nodes = self._may_have(Effect.REPLACES_NODE)
        try:
            if {*config.trial_facets} - {*self._workload.facets}:  # facets may share keys, so the run needs a new boot
                await unless(run.stop, self._cluster.boot(facets=config.trial_facets))
            boot = self._cluster.boot(
                replaces_nodes=replaces_nodes,
                facets=self._workload.facets,
                relays_statements="statement" in families_of(self.schedule),
            )
            await unless(run.stop, boot)
        except (ClusterError, ContractError):
            await logs.fetch_logs(self._cluster, folder, None, warn)
            await node_checks.tell_ends(self._cluster, warn)
            warn(f"the boot failed; the logs of the nodes are in {folder.path / NODES}")
            await self._cluster.check_programs()
            raise

    async def prepare(self, run: Run) -> Sequence[Job]:
        """Record the nodes' initial state, start the client processes, and return the background monitoring jobs."""
        cluster = self._cluster
        for doubt in cluster.doubts:
            run.recorder.record(RUN, "info", DOUBT, None, None, msgspec.to_builtins(doubt))
        self._conditions = await node_checks.conditions(cluster) if self._faults is not None else {}
        await recovery.look(cluster, run.recorder, run.observer.warn)
        needs_processes = any(nemesis.FAMILIES[step.kind].needs_client_processes for step in self.schedule.steps)
        await cluster.start_clients(self.config.client_processes or needs_processes * CLIENT_PROCESSES, self.config)
        self._replicas = ReplicaWatch(run, cluster, self.config, self._faults, traits_of(self._workload).canary)
        jobs = await self._replicas.jobs(has_idle=any(step.kind == IDLE for step in self.schedule.steps))
        jobs += [self._watch(name, run.recorder) for name in cluster.names if cluster.has_status]
        jobs += [node.lost() for node in cluster.nodes.values()]
        jobs += [node_checks.watch_service(cluster, name) for name in cluster.services]
        return jobs + [process.lost() for process in cluster.clients.values()]

    async def _watch(self, name: str, recorder: Recorder) -> None:
        """Poll and record a node's status, and pass it to the faults that wait for an event such as an election."""
        process = f"{STATUS}:{name}"
        while True:
            recorder.record(process, "invoke", STATUS, name, None, None)
            try:
                status = await self._cluster.status(name)
            except Exception as error:  # a node under faults may answer with anything, or not at all
                recorder.record(process, "info", STATUS, name, None, None, error=str(error) or type(error).__name__)
                if is_users(self._cluster.system):
                    recorder.exception(STATUS, name, error)
            else:
                recorder.record(process, "ok", STATUS, name, None, msgspec.to_builtins(status))
                self._watcher.report(name, status)
            await self._watcher.pause(STATUS_POLL_S)

    def client(self, node: str) -> Client:
        """Create a workload client that talks to the given node."""
        config = self.config
        names = map(config.facet, self._workload.facets)
        client = self._workload.client(*(self._cluster.facet(name, node, config.options) for name in names))
        return DescribedClient(client) if self._cluster.info.is_described else client

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Wait until the clients have started, and return the job that paces the run."""
        cluster = self._cluster
        config = self.config
        canaries = None
        if kind := self._canary():
            facet = partial(cluster.facet, config.facet(kind.facet), options=config.options)
            ends_s = (step.stop_s for step in self.schedule.steps if step.episode <= 1)
            faults_s = config.interval_s if self.schedule.waits else max(ends_s, default=0)
            canaries = Canaries(kind, facet, cluster.names, run.recorder, faults_s)
        self._pace = Pace(
            run,
            cluster,
            config,
            self._workload,
            self.schedule,
            canaries,
            self._watcher.acknowledged,
            self._is_disturbed,
        )
        self.gates = self._pace.gates
        jobs: list[Job] = []
        if not recovery.is_virtual(config):
            with suppress(Interrupted):
                await unless(run.stop, drive.connect())
            jobs.append(self._pace.follow_cluster())
        lead = self._pace.lead(drive, partial(self._shorten, run))
        return [lead, *jobs, *self._aim.jobs(drive.routes, self._watcher)]

    def _is_disturbed(self) -> bool:
        return self._faults is not None and bool(self._faults.active())

    def generator(self, run: Run) -> Generator:
        """Return the operations of the workload."""
        return self._pace.clients()

    async def finish(self, run: Run, drive: Drive) -> None:
        """Check that the faults left no trace, wait until the nodes serve, and read their data a last time."""
        self.config = self._pace.load.typical(self.config)
        faults = self._faults
        if faults is not None and not (run.stop.is_set() and faults.active()):
            await run.briefly(node_checks.compare_conditions(self._cluster, self._conditions, run.recorder))
        if not run.stop.is_set():
            self._require_relays_used()
            with suppress(Interrupted):
                await self._final_phase(run, drive)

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
            error.family = next(step.kind for step in self.schedule.steps if nemesis.FAMILIES[step.kind].needs_relays)
            raise error

    async def _final_phase(self, run: Run, drive: Drive) -> None:
        cluster = self._cluster
        faults = self._faults
        recorder = run.recorder
        run.observer.phase("waiting for every node to serve, then doing the final operations")
        patience_s = RECOVER_S + (0.0 if faults is None else faults.longest_s)
        healed = faults is None or not faults.active()
        recovering = recovery.recover(cluster, recorder, patience_s, healed, run.observer.phase)
        late = await unless(run.stop, self._pace.panics.unless_proved(recovering))
        if late is None:
            return
        if self._replicas and not late:
            await unless(run.stop, self._replicas.catch_up())
        await unless(run.stop, self._pace.read_back())
        timeout_s = self._pace.begin_last_phase(drive)
        value = {"late": late, "nodes": len(cluster.names), "timeout_s": timeout_s}
        delay_s = traits_of(self._workload).delay_s
        recorder.record(RUN, "invoke", FINAL, None, None, value | ({"delay_s": delay_s} if delay_s else {}))
        is_cut_off = False
        for step in final_operations(self._workload):
            bound_s = stuck_after_s(self._workload) + (0 if is_cut_off else delay_s)
            final = drive.last_phase(step, max(FINAL_S, MARGIN * bound_s), bound_s)
            await drive.run(final if faults is None else clients(final), run.random, run.stop)
            is_cut_off |= bool(final.cut_off)
            if run.stop.is_set():
                return
        recorder.record(RUN, "ok", FINAL, None, None, {"cut_off": True} if is_cut_off else None)
        if self._replicas and not (late or is_cut_off):
            await unless(run.stop, self._replicas.catch_up_after_write())
        await unless(run.stop, node_checks.compare_data(cluster, recorder, late))
        if faults is not None and healed and not late:
            await unless(run.stop, aftermath.watch(cluster, recorder))
            if probe := answers.probe(cluster, self.config, drive.routes, self.client, self._workload):
                asking = answers.require(cluster, recorder, drive.routes, probe, patience_s, run.observer.phase)
                await unless(run.stop, self._pace.panics.unless_proved(asking))

    def criteria(self, record: RunRecord) -> Criteria:
        """Return the workload's checkers, plus the general checkers that apply to every cluster run."""
        return criteria(record, self._workload)

    def explained(self, summary: Summary, history: History) -> Summary:
        """Add a hint to an invalid verdict of a user's system: `kingslayer try` can rule out a client bug."""
        if summary.verdict != "invalid" or not is_users(self._cluster.system):
            return summary
        alone = ["--nodes", "1"] if self.config.nodes == 1 else []  # `try` would start three
        command = f"`kingslayer try {command_line([self.config.system, *alone])}`"
        doubt = f"clients that misread answers or send a request twice cause anomalies, too: {command} checks yours"
        return msgspec.structs.replace(summary, reasons=(*summary.reasons, doubt))

    async def keep_evidence(self, run: Run) -> None:
        """Store the data folders of the nodes."""
        await data_folders.keep(self._cluster, run.folder, run.observer.warn)


def _has_spaced_random_faults(config: RunConfig) -> bool:
    """Return whether the faults are randomly planned, and far enough apart for the cluster to recover."""
    return not config.schedule and nemesis.FAMILIES.keys() >= {*config.nemesis} and config.interval_s >= DENSE_S
