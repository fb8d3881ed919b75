"""The cluster-specific steps of a run: boot, monitor the nodes, wait for their recovery, and fetch their logs.

Once the run is stopped, `unless(run.stop, …)` cancels a step and raises Interrupted, whereas `run.briefly` gives the
step a short grace period.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer import nemesis, workloads
from kingslayer.api.capabilities import DrawsSettings, HasBuilds
from kingslayer.api.errors import ClusterError, ContractError
from kingslayer.api.features import Features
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
from kingslayer.harness.subjects.cluster.driving.capacity import CapacityProbe
from kingslayer.harness.subjects.cluster.driving.features import features_of
from kingslayer.harness.subjects.cluster.driving.kept import KeptPlays
from kingslayer.harness.subjects.cluster.driving.pace import Pace
from kingslayer.harness.subjects.cluster.driving.scenario import (
    END_MARGIN_S,
    for_each_node,
    has_walked_enough,
    regrant_s,
    timed,
    unmixed,
    with_patience,
)
from kingslayer.harness.subjects.cluster.driving.scripts import HistoryJournal, described_refusals, player_of
from kingslayer.harness.subjects.cluster.evidence import (
    aftermath,
    answers,
    antithesis,
    control_holds,
    data_folders,
    hidden_files,
    logs,
    node_checks,
    recovery,
    refused_writes,
    statement_hits,
)
from kingslayer.harness.subjects.cluster.evidence.canaries import Canaries
from kingslayer.harness.subjects.cluster.evidence.certainty import LONG_S
from kingslayer.harness.subjects.cluster.evidence.probes import RecoveryProbe
from kingslayer.harness.subjects.cluster.evidence.reigns import Reigns
from kingslayer.harness.subjects.cluster.evidence.replicas.watch import ReplicaWatch
from kingslayer.harness.subjects.cluster.judging.alarms import Alarms
from kingslayer.harness.subjects.cluster.judging.criteria import criteria
from kingslayer.harness.subjects.cluster.judging.promised import promises_of
from kingslayer.history.effects import GROW, Effect
from kingslayer.history.history import History
from kingslayer.history.op import DOUBT, FINAL, RUN, SCRIPT, STATUS
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.families.idle import IDLE
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER, Scenario, scenario_in, scenario_of
from kingslayer.nemesis.scenarios.drawn import Units
from kingslayer.nemesis.scenarios.walk import Walk
from kingslayer.nemesis.schedule.run_plan import check_servers, families_of, impossible
from kingslayer.options.config import Expected, RunConfig, RunRecord, Schedule
from kingslayer.primitives.registry import own_sentences
from kingslayer.reports.words import amount
from kingslayer.text.quoting import command_line
from kingslayer.workloads import Workload
from kingslayer.workloads.data.canaries import Canary
from kingslayer.workloads.growth import Growth
from kingslayer.workloads.holds.kept import KeptScript, kept_script_of
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.between_strikes import take_fresh_hold
from kingslayer.workloads.scripts.options import ACROSS_FAULTS
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import MARGIN, final_operations, stuck_after_s, traits_of

STATUS_POLL_S: Final = 0.25
"""The pause between two requests for a node's status. Each poll loads the node, and adds two events."""
RECOVER_S: Final = BOUND_S + 1.0
"""How long nodes may take to recover after the last heal; the longest fault's duration is added.

It slightly exceeds BOUND_S, so that the recovery checker sees a long enough wait.
"""
FINAL_S: Final = 15.0
"""The least time that each step of the final operations gets before it is cut off."""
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


class _Length(NamedTuple):
    """The length of a run, in seconds and in faults."""

    time_limit_s: float
    faults: int


class _FinalOperations(Enum):
    """How the final operations ended: in time, at the time limit of some step, or because the run was stopped."""

    COMPLETE = auto()
    CUT_OFF = auto()
    STOPPED = auto()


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
        self._length_if_aimed: _Length | None = None
        self._open_ended_walk: Walk | None = None

    def name(self) -> str:
        """Return "system-version-workload", with the system's declared name rather than its file or class name."""
        return f"{self._cluster.system.name}-{self.config.version}-{self.config.workload}"

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Boot the system. After the block, record how its servers ended, and fetch their logs."""
        cluster = self._cluster
        Alarms(cluster.system)  # report an invalid log pattern before the run
        earlier_starts = {name: node.starts for name, node in cluster.nodes.items()}
        begin_s = now_s()
        await self._boot(run)
        self._boot_s = now_s() - begin_s
        await self._discover_features(run)
        self._player = player_of(self._workload, self.config, cluster.system, run)
        self._growth = await self._probe_capacity(run)
        scenario = scenario_of(self.config)
        await self._prepare_faults(run, scenario)

        # Some systems choose their server settings by the run's seed.
        settings = cluster.system.drawn if isinstance(cluster.system, DrawsSettings) else {}
        if settings:
            run.observer.phase(f"settings: {', '.join(f'{name}={value}' for name, value in settings.items())}")
        versions = self._versions()

        needs_relays = any(nemesis.FAMILIES[step.kind].needs_relays for step in self.schedule.steps)
        async with cluster.relayed() if needs_relays else nullcontext():
            try:
                addresses = {node.name: node.ip for node in cluster.nodes.values()}
                yield Started(addresses, self._faults, versions, settings, self._expected(scenario))
            finally:
                with run.stop.on_error():
                    await cluster.end_clients()

        if self._faults is not None:
            self.schedule = self._faults.followed(self.schedule)  # a replay needs the faults as they happened
        with run.stop.on_error():
            await self._collect_from_nodes(run, earlier_starts)

    async def _discover_features(self, run: Run) -> None:
        """Find the optional features of the system's locks or queues, and rebuild the workload to use only those."""
        self._features: Features | None = None
        if self._cluster.info.features:
            self._features = await unless(run.stop, features_of(self._cluster, self.config, self._workload))
        if self._features:
            self._workload = self._new_workload()

    def _new_workload(self) -> Workload:
        without_cas = {} if self._cluster.info.has_cas else {"cas": "no"}
        return workloads.make(self.config.workload, self.config.options | without_cas, self._features)

    async def _probe_capacity(self, run: Run) -> Growth | None:
        """If the state is to grow, find the server's limits, and boot it anew. Return None if it cannot grow."""
        steps = [step for step in self.schedule.steps if step.kind == GROW]
        bulk = traits_of(self._workload).bulk
        if not steps or bulk is None:
            return None

        scratch = self._new_workload()
        probe = CapacityProbe(self._cluster, scratch, partial(self._client_of, scratch), partial(self._boot, run))
        capacity = await unless(run.stop, probe.capacity(steps))
        run.observer.phase(str(capacity or "the server takes no large keys or values, so its state cannot grow"))
        await self._boot(run)
        return Growth(bulk, capacity, self.config.seed) if capacity else None

    async def _prepare_faults(self, run: Run, scenario: Scenario | None) -> None:
        """Fit the schedule to the running cluster, check that its servers allow the faults, and create the nemesis."""
        cluster = self._cluster
        # If the nodes do not report their leader, Aim guesses it, first from their logs.
        self._aim = Aim(run, cluster, scenario, self.schedule)
        await self._aim.look()

        if scenario:  # also with a stored schedule, so that a replay is exact
            await self._scale_scenario(run, scenario)
            if scenario.facts.waits and self._has_scripts_across_faults() and not self.config.schedule:
                self.schedule = replace(self.schedule, waits=True)
        elif self.schedule.steps and (SCRIPT in self.config.options or _has_spaced_random_faults(self.config)):
            # Each fault will wait until the cluster has recovered from the one before.
            self.schedule = replace(self.schedule, waits=True)
        if recovery.is_virtual(self.config):  # from here on, options adapt only to the speed of a real machine
            self.config = replace(self.config, adapts=())

        await check_servers(self.schedule, cluster)
        await node_checks.warn_of_unseen_sites(cluster, self.schedule, run.observer.warn)
        self._watcher = nemesis.MomentWatcher(cluster.nodes, cluster.system.logs)
        must_repeat = bool(self.config.schedule) or recovery.is_virtual(self.config)
        faults = nemesis.Nemesis(cluster, self._watcher, fallback=self._aim, uses_new_defaults=not must_repeat)
        self._faults = faults if self.schedule.steps else None

    def _versions(self) -> dict[str, str]:
        """Return what exactly is tested, for the run's record: the backend, the system's version, and its builds."""
        system = self._cluster.system
        versions = {"backend": self._cluster.backend.describe(), system.name: system.version}
        if isinstance(system, HasBuilds):
            versions |= system.builds
        return versions

    async def _collect_from_nodes(self, run: Run, earlier_starts: Mapping[str, int]) -> None:
        """Fetch what only the nodes know, because the checkers see nothing but the history.

        `earlier_starts` says how often each node's server was started by earlier runs on these machines.
        """
        cluster = self._cluster
        if self._replicas:
            await run.briefly(self._replicas.close())
        await run.briefly(node_checks.store_sites(cluster, run.folder))
        await run.briefly(node_checks.tell_of_spared_sites(cluster, run.observer.phase))
        await run.briefly(node_checks.record_ends(cluster, run.recorder))
        await run.briefly(node_checks.record_stalls(cluster, run.recorder))
        if "statement" in families_of(self.schedule):
            await run.briefly(statement_hits.record(cluster, run.recorder))

        sizes = self._faults.log_sizes if self._faults else ()
        await run.briefly(logs.fetch_logs(cluster, run.folder, run.recorder, run.observer.warn, sizes))
        hidden_files.record(cluster, run.folder, run.recorder)
        refused_writes.record(cluster, run.folder, run.recorder, families_of(self.schedule))
        await run.briefly(antithesis.record(cluster, earlier_starts, run.folder, run.recorder))

    async def _scale_scenario(self, run: Run, scenario: Scenario) -> None:
        """Scale a scenario's fault times to this cluster's measured failover time.

        If the faults target the leader and it is unknown, repeat them once for each node.
        """
        # A walk without a fixed length may end early; see `_shorten`.
        self._open_ended_walk = (
            scenario.walk if "time_limit" in self.config.adapts and not self.config.schedule else None
        )
        hold_s = regrant_s(self._player.source if self._player else None, self._features)
        planned = timed(self.config, self.schedule, scenario.facts, self._cluster, self._aim.guess, hold_s)
        self.config, self.schedule, failover_s, self._no_successor_s = await unless(run.stop, planned)
        if self._may_exit_after_measurement(scenario):
            await self._boot(run)
            self._aim = Aim(run, self._cluster, scenario, self.schedule)
            await self._aim.look()

        self._failover_s = max(self._failover_s * STATED_SHARE, failover_s)
        run.observer.phase(f"looking for this mistake, with a failover of {failover_s:g} s: {scenario.facts.mistake}")
        if self.config.schedule:
            return  # a replay keeps its stored faults

        if scenario.facts.conditions:
            run.observer.phase(f"conditions: {', '.join(scenario.facts.conditions)}")
        if self._aim.is_blind and scenario.aims_at_leader():
            self._length_if_aimed = _Length(self.config.time_limit_s, len(self.schedule.steps))
            self.config, self.schedule = for_each_node(self.config, self.schedule, Units(failover_s, hold_s))
        # A failover scenario waits for a write while the leader is dead, for long enough to prove an outage.
        if scenario.facts.failover:
            self.schedule = with_patience(self.schedule, self._failover_s, self._workload)

    def _may_exit_after_measurement(self, scenario: Scenario) -> bool:
        """Return whether a server may exit because it was paused to measure the failover time.

        Many electors exit when they find that they have lost the leadership. The history could not explain that exit.
        """
        cluster = self._cluster
        was_paused = not scenario.facts.services and len(cluster.names) >= NODES_FOR_FAILOVER
        may_exit = self.config.workload == LEADERSHIP or (cluster.info.stops_by_design and is_users(cluster.system))
        return was_paused and bool(may_exit) and not recovery.is_virtual(self.config)

    def _shorten(self, run: Run, faults_done: int) -> float | None:
        """Return the run's new time limit if the remaining faults should be skipped, and otherwise None.

        They are skipped if a replica is stuck, if they were only added to hit an unknown leader that is now known, or
        if a walk has gone far enough.
        """
        # A further fault could repair the stuck replica. The run keeps its time limit.
        if self._replicas and self._replicas.has_found:
            return self.config.time_limit_s
        past_steps = self.schedule.steps[:faults_done]
        if (
            self._open_ended_walk
            and past_steps
            and has_walked_enough(self._open_ended_walk, past_steps[-1].episode, self._watcher)
        ):
            limit_s = round(max(step.stop_s for step in past_steps) + END_MARGIN_S, 1)
        elif self._length_if_aimed and self._length_if_aimed.faults == faults_done and not self._aim.has_taken_turns:
            limit_s = self._length_if_aimed.time_limit_s
        else:
            return None
        self.config = replace(self.config, time_limit_s=limit_s)
        self.schedule = replace(self.schedule, steps=past_steps)
        run.update_record()
        return self.config.time_limit_s

    def _expected(self, scenario: Scenario | None) -> Expected:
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
            why_no_canary=traits_of(self._workload).why_no_canary,
            scenario=msgspec.to_builtins(scenario.facts) if scenario else None,
            features=self._features,
            logged_digests=bool(self._cluster.info.digest_lines),
            available=self._cluster.info.available,
            failover_s=self._failover_s,
            exclusive_s=self._cluster.info.exclusive_s,
            left_out=self._left_out(),
            no_successor_s=self._no_successor_s,
            promises=promises,
            refusable=described_refusals(system, config.workload) or (),
            own_promises=own_sentences(promises),
            without=self._cluster.info.withdrawn() if is_users(system) else None,
        )

    def _left_out(self) -> dict[str, str]:
        """Return the scenario's fault families that this run omits, each with the reason, for the verdict."""
        scenario = scenario_in(self.config.nemesis)
        if scenario is None:
            return {}
        cluster = self._cluster
        planned = families_of(self.schedule)
        impossible_faults = {**cluster.info.not_in_all, **impossible(self.config, cluster.backend, cluster.system)}
        # This adds the families that the system does not claim to survive.
        reasons = unmixed(cluster.system, impossible_faults)
        return {name: reasons[name] for name in scenario.families() if name in reasons and name not in planned}

    def _may_have(self, effect: Effect) -> bool:
        """Return whether any planned fault can have this effect."""
        return any(effect in nemesis.FAMILIES[step.kind].effects for step in self.schedule.steps)

    def _has_scripts_across_faults(self) -> bool:
        return self._player is not None and self._player.source.mode in ACROSS_FAULTS

    def _canary(self) -> Canary | None:
        """Return the workload's kind of canary if a fault restarts servers."""
        return traits_of(self._workload).canary if self._may_have(Effect.RESTARTS) else None

    def _kept_script(self) -> KeptScript | None:
        """Return the script of a kept hold if a fault restarts servers, and no other scripts cross it."""
        if self._has_scripts_across_faults():
            return None
        return kept_script_of(self._workload) if self._may_have(Effect.RESTARTS) else None

    async def _boot(self, run: Run) -> None:
        """Boot the system. If that fails, save the logs and say how the servers ended.

        The suite's first run has `trial_facets`: it first tries the operations that the later tests will need.
        """
        config = self.config
        folder = run.folder
        warn = run.observer.warn
        run.observer.phase(f"booting {config.system} {config.version} on {amount(config.nodes, 'node')}")
        replaces_nodes = self._may_have(Effect.REPLACES_NODE)
        try:
            trial_only_facets = {*config.trial_facets} - {*self._workload.facets}
            if trial_only_facets:  # facets may share keys, so the run needs a new boot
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
        # Doubts about the set-up are recorded because they may explain anomalies.
        for doubt in cluster.doubts:
            run.recorder.record(RUN, "info", DOUBT, None, None, msgspec.to_builtins(doubt))
        # The firewall rules, mounts and limits, with which `finish` compares the healed nodes.
        self._conditions = await node_checks.conditions(cluster) if self._faults is not None else {}
        await recovery.look(cluster, run.recorder, run.observer.warn)

        needs_processes = any(nemesis.FAMILIES[step.kind].needs_client_processes for step in self.schedule.steps)
        default_processes = CLIENT_PROCESSES if needs_processes else 0
        await cluster.start_clients(self.config.client_processes or default_processes, self.config)

        self._replicas = ReplicaWatch(run, cluster, self.config, self._faults, self._workload, self.client)
        jobs = await self._replicas.jobs(has_idle=any(step.kind == IDLE for step in self.schedule.steps))
        self._reigns = Reigns(cluster)
        jobs += [self._poll_status(name, run.recorder) for name in cluster.names if cluster.has_status]
        # These jobs end the run with an error if a machine, a shared service or a client process is lost.
        jobs += [node.lost() for node in cluster.nodes.values()]
        jobs += [node_checks.watch_service(cluster, name) for name in cluster.services]
        return jobs + [process.lost() for process in cluster.clients.values()]

    async def _poll_status(self, name: str, recorder: Recorder) -> None:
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
                self._reigns.note(name, status)
            await self._watcher.pause(STATUS_POLL_S)

    def client(self, node: str) -> Client:
        """Create a workload client that talks to the given node."""
        return self._client_of(self._workload, node)

    def _client_of(self, workload: Workload, node: str) -> Client:
        config = self.config
        names = map(config.facet, workload.facets)
        client = workload.client(*(self._cluster.facet(name, node, config.options) for name in names))
        # The client of a TOML file may misread a response. The wrapper makes an impossible value an unknown outcome.
        return DescribedClient(client) if self._cluster.info.is_described else client

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Connect the clients, and return the jobs that release the faults, adapt the load, and guess the leader.

        In virtual time, the load does not adapt, and each client connects at its first operation.
        """
        cluster = self._cluster
        config = self.config
        kept_plays = self._make_kept_plays(run, drive)
        self._pace = Pace(
            run,
            cluster,
            config,
            self._workload,
            self.schedule,
            kept_plays or self._make_canaries(run.recorder),
            self._player,
            self._boot_s,
            self._watcher.acknowledged,
            self._is_disturbed,
        )
        self.gates = self._pace.gates
        self._pace.growth = self._growth
        cluster.traffic.grow = self._growth.grow if self._growth else None
        if self._player:
            self._watcher.while_serving = partial(take_fresh_hold, self._player)
        jobs: list[Job] = [kept_plays.run()] if kept_plays else []
        if not recovery.is_virtual(config):
            with suppress(Interrupted):
                await unless(run.stop, drive.connect())
            jobs.append(self._pace.follow_cluster())
            jobs.append(self._end_faults_when_certain())
        release_faults = self._pace.lead(drive, partial(self._shorten, run))
        return [release_faults, self._pace.play_scripts(drive), *jobs, *self._aim.jobs(drive.routes, self._watcher)]

    async def _end_faults_when_certain(self) -> None:
        """Skip the remaining faults of a long run that has an anomaly, but not before the user's time limit."""
        if self.config.schedule:  # a replay may be about a later anomaly
            return
        gates = self._pace.gates
        planned = {step.fault for step in self.schedule.steps}
        user_limit_s = 0 if "time_limit" in self.config.adapts else self.config.time_limit_s
        await self._pace.certainty.watch(
            user_limit_s + LONG_S,
            lambda: len(planned - gates.injected - gates.over) / max(1, len(planned)),
            gates.abandon,
        )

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
        if self.schedule.waits:
            faults_s = self.config.interval_s
        else:
            faults_s = max((step.stop_s for step in self.schedule.steps if step.episode <= 1), default=0)
        return KeptPlays(kept, drive, self._cluster.names, HistoryJournal(run), faults_s)

    def _is_disturbed(self) -> bool:
        return self._faults is not None and bool(self._faults.active())

    def generator(self, run: Run) -> Generator:
        """Return the operations of the workload."""
        return self._pace.clients()

    async def finish(self, run: Run, drive: Drive) -> None:
        """Check that the faults left no trace, wait until the nodes serve, and read their data a last time."""
        # The rate and the timeout have followed the cluster's speed. Store their medians for a replay.
        self.config = self._pace.load.typical(self.config)
        faults = self._faults
        # A run that was stopped before a heal has leftovers for certain.
        if faults is not None and not (run.stop.is_set() and faults.active()):
            await run.briefly(node_checks.compare_conditions(self._cluster, self._conditions, run.recorder))
        if not run.stop.is_set():
            self._require_relays_used()
            with suppress(Interrupted):
                await self._final_phase(run, drive)
                await self._look_for_ttl_limit(run)

    async def _look_for_ttl_limit(self, run: Run) -> None:
        """Measure a hidden limit on the time to live. Only a user's system can declare one."""
        if is_users(self._cluster.system) and not (self._is_disturbed() or run.stop.is_set()):
            has_kept_holds = self._kept_script() is not None
            nodes = self._cluster.names
            looking = control_holds.look_for_ttl_limit(run, self._workload, nodes, has_kept_holds=has_kept_holds)
            await unless(run.stop, looking)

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
            error.family = next(step.kind for step in self.schedule.steps if nemesis.FAMILIES[step.kind].needs_relays)
            raise error

    async def _final_phase(self, run: Run, drive: Drive) -> None:
        """Let the cluster recover, and then look for lasting damage: lost data, stuck or diverged replicas."""
        run.observer.phase("waiting for every node to serve, then doing the final operations")
        patience_s = RECOVER_S + (0.0 if self._faults is None else self._faults.longest_s)
        is_healed = not self._is_disturbed()
        recovering = recovery.recover(self._cluster, run.recorder, patience_s, is_healed, run.observer.phase)
        late_nodes = await unless(run.stop, self._pace.certainty.unless_proved(recovering))
        if late_nodes is None:
            return  # the verdict is certain

        if self._replicas and not late_nodes:
            await unless(run.stop, self._replicas.catch_up())
        await unless(run.stop, self._pace.certainty.unless_proved(self._pace.read_back()))
        can_compare_leaders = self._cluster.has_status and len(self._cluster.names) > 1
        if can_compare_leaders and not late_nodes:
            tests_successor = self.config.workload == LEADERSHIP and self._faults is not None
            wait_for_long_leadership = self._reigns.wait(tests_successor=tests_successor)
            await unless(run.stop, self._pace.certainty.unless_proved(wait_for_long_leadership))
        if self._pace.certainty.has_ended_wait:
            return  # the verdict is certain

        ending = await self._do_final_operations(run, drive, late_nodes)
        if ending is _FinalOperations.STOPPED:
            return

        # Some followers learn of a commit only with the next write, which the final operations have now made.
        must_catch_up = ending is _FinalOperations.COMPLETE and not late_nodes
        if self._replicas and must_catch_up:
            await unless(run.stop, self._replicas.catch_up_after_write())
        await unless(run.stop, node_checks.compare_data(self._cluster, run.recorder, late_nodes))

        seems_recovered = self._faults is not None and is_healed and not late_nodes
        if seems_recovered:
            await self._inspect_recovered_nodes(run, drive, patience_s)

    async def _do_final_operations(self, run: Run, drive: Drive, late_nodes: list[str]) -> _FinalOperations:
        """Let the clients do the workload's last steps, such as reading all keys, between two FINAL events."""
        timeout_s = self._pace.begin_last_phase(drive)
        value = {"late": late_nodes, "nodes": len(self._cluster.names), "timeout_s": timeout_s}
        # A server may hold back an expired lock or task for this long, so operations may rightly fail for longer.
        traits = traits_of(self._workload)
        delay_s = traits.delay_s + (traits.further_delay_s() if traits.further_delay_s else 0.0)
        if delay_s:
            value["delay_s"] = delay_s
        run.recorder.record(RUN, "invoke", FINAL, None, None, value)

        is_cut_off = False
        for step in final_operations(self._workload):
            # A step that was cut off has waited out the delay that the server is allowed.
            bound_s = stuck_after_s(self._workload) + (0 if is_cut_off else delay_s)
            final = drive.last_phase(step, max(FINAL_S, MARGIN * bound_s), bound_s)
            # `clients` keeps these operations from the workers of the nemesis.
            await drive.run(final if self._faults is None else clients(final), run.random, run.stop)
            if final.cut_off:
                is_cut_off = True
            if run.stop.is_set():
                return _FinalOperations.STOPPED

        run.recorder.record(RUN, "ok", FINAL, None, None, {"cut_off": True} if is_cut_off else None)
        return _FinalOperations.CUT_OFF if is_cut_off else _FinalOperations.COMPLETE

    async def _inspect_recovered_nodes(self, run: Run, drive: Drive, patience_s: float) -> None:
        """Look for nodes that say that they are ready, but leak resources, keep crashing, or answer no client."""
        await unless(run.stop, aftermath.watch(self._cluster, run.recorder))
        probe = RecoveryProbe(self._cluster, self.config, drive.routes, self.client, self._workload)
        asking = answers.require(self._cluster, run.recorder, drive.routes, probe, patience_s, run.observer.phase)
        await unless(run.stop, self._pace.certainty.unless_proved(asking))

    def criteria(self, record: RunRecord) -> Criteria:
        """Return the workload's checkers, plus the general checkers that apply to every cluster run."""
        return criteria(record, self._workload)

    def explained(self, summary: Summary, history: History) -> Summary:
        """Add a hint to an invalid verdict of a user's system: `kingslayer try` can rule out a client bug."""
        if summary.verdict != "invalid" or not is_users(self._cluster.system):
            return summary
        node_flags = ["--nodes", "1"] if self.config.nodes == 1 else []  # `try` would start three
        command = f"`kingslayer try {command_line([self.config.system, *node_flags])}`"
        hint = f"clients that misread answers or send a request twice cause anomalies, too: {command} checks yours"
        return msgspec.structs.replace(summary, reasons=(*summary.reasons, hint))

    async def keep_evidence(self, run: Run) -> None:
        """Store the data folders of the nodes."""
        await data_folders.keep(self._cluster, run.folder, run.observer.warn)


def _has_spaced_random_faults(config: RunConfig) -> bool:
    """Return whether the faults are randomly planned, and far enough apart for the cluster to recover."""
    # Any name other than a fault family's stands for a scenario or a schedule file.
    return not config.schedule and nemesis.FAMILIES.keys() >= {*config.nemesis} and config.interval_s >= DENSE_S
