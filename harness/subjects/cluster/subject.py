"""The cluster-specific steps of a run: boot, monitor the nodes, wait for their recovery, and fetch their logs.

Once the run is stopped, `unless(run.stop, …)` cancels a step and raises Interrupted, whereas `run.briefly` gives the
step a short grace period.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer import nemesis
from kingslayer.api.errors import ClusterError, ContractError
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.runner import Job, Run, Started
from kingslayer.harness.run.store import NODES
from kingslayer.harness.run.worker import Drive
from kingslayer.harness.signals.hooks import is_users
from kingslayer.harness.signals.interrupt import Interrupted, unless
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.driving import takeover
from kingslayer.harness.subjects.cluster.driving.aim import Aim
from kingslayer.harness.subjects.cluster.driving.barrier import Barrier, Stage
from kingslayer.harness.subjects.cluster.driving.capacity import CapacityProbe
from kingslayer.harness.subjects.cluster.driving.scenario import (
    END_MARGIN_S,
    MARGIN,
    for_each_node,
    has_walked_enough,
    is_orchestrator,
    old_holds_s,
    timed,
    with_patience,
)
from kingslayer.harness.subjects.cluster.driving.spent_growth import SpentGrowth
from kingslayer.harness.subjects.cluster.driving.steering import RequestSteering
from kingslayer.harness.subjects.cluster.driving.takeover import Takeover
from kingslayer.harness.subjects.cluster.evidence import (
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
from kingslayer.harness.subjects.cluster.evidence.certainty import LONG_S
from kingslayer.harness.subjects.cluster.evidence.reigns import Reigns
from kingslayer.harness.subjects.cluster.evidence.replicas.watch import ReplicaWatch
from kingslayer.harness.subjects.cluster.judging.alarms import Alarms
from kingslayer.harness.subjects.cluster.workload_subject import FinalOperations, WorkloadSubject
from kingslayer.history.effects import GROW, Effect
from kingslayer.history.op import DOUBT, RUN, SCRIPT, STATUS
from kingslayer.history.timeline import SERVICE_CUT
from kingslayer.nemesis.families.idle import IDLE
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER, Scenario, scenario_of
from kingslayer.nemesis.scenarios.drawn import Units
from kingslayer.nemesis.scenarios.episodes import USUAL_FAILOVER_S
from kingslayer.nemesis.scenarios.over_store import BRIEF_S, Topology
from kingslayer.nemesis.scenarios.walk import Walk
from kingslayer.nemesis.schedule import language, zones
from kingslayer.nemesis.schedule.follow import Gates
from kingslayer.nemesis.schedule.run_plan import check_servers, families_of, plan_run
from kingslayer.options.config import RunConfig, Schedule
from kingslayer.reports.words import amount
from kingslayer.workloads import Workload
from kingslayer.workloads.growth import Growth
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.between_strikes import take_fresh_hold
from kingslayer.workloads.scripts.options import ACROSS_FAULTS
from kingslayer.workloads.scripts.player import Player
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import traits_of

STATUS_POLL_S: Final = 0.25
"""The pause between two requests for a node's status. Each poll loads the node, and adds two events."""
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


class ClusterSubject(WorkloadSubject):
    """Implements a run's steps for a cluster of servers: boots it, supplies clients and faults, and inspects it.

    Args:
        cluster: a cluster whose machines are already running.
        config, workload, schedule: the result of Session.prepare.

    Attributes:
        riders: the subjects of the other runs that use this cluster and its faults; see rider.py.
        late_nodes: the nodes that do not serve after the last heal; None until the final operations may begin.
        is_inspected: the nodes' data was compared after the final operations.
    """

    def __init__(self, cluster: Cluster, config: RunConfig, workload: Workload, schedule: Schedule) -> None:
        super().__init__(cluster, config, workload, schedule, Barrier())
        self.riders: list[WorkloadSubject] = []
        self.late_nodes: list[str] | None = None
        self.is_inspected = False
        self._have_clients_stopped = False
        self._replicas: ReplicaWatch | None = None
        self._limits_s: dict[int, float | None] = {}
        self._length_if_aimed: _Length | None = None
        self._open_ended_walk: Walk | None = None

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Boot the system. After the block, record how its servers ended, and fetch their logs."""
        cluster = self._cluster
        Alarms(cluster.system)  # report an invalid log pattern before the run
        earlier_starts = {name: node.starts for name, node in cluster.nodes.items()}
        begin_s = now_s()
        await self._boot(run)
        self.boot_s = now_s() - begin_s
        await self._set_up_workload(run)
        await self._reach(Stage.HAS_WORKLOAD)
        self._growth = await self._probe_capacity(run)
        self._spent_growth = SpentGrowth(self._growth, run.observer.warn) if self._growth else None
        await self._prepare_faults(run, scenario_of(self.config))

        started = self._started()
        if started.settings:
            run.observer.phase(f"settings: {', '.join(f'{name}={value}' for name, value in started.settings.items())}")

        needs_relays = any(nemesis.FAMILIES[step.kind].needs_relays for step in self.schedule.steps)
        async with cluster.relayed() if needs_relays else nullcontext():
            try:
                await self._reach(Stage.HAS_HISTORY)
                yield started
            finally:
                with run.stop.on_error():
                    await cluster.end_clients()

        if self.faults is not None:
            self.schedule = self.faults.followed(self.schedule)  # a replay needs the faults as they happened
        with run.stop.on_error():
            await self._collect_from_nodes(run, earlier_starts)
        await self._reach(Stage.COLLECTED)

    async def _probe_capacity(self, run: Run) -> Growth | None:
        """If the state is to grow, find the server's limits, and boot it anew. Return None if it cannot grow."""
        steps = [step for step in self.schedule.steps if step.kind == GROW]
        bulk = traits_of(self.workload).bulk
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
        has_leases = is_orchestrator(cluster.system)
        if has_leases:
            await self._find_takeover(run, scenario)

        if scenario and scenario.facts.plays:
            self._plan_plays(run, scenario)
        elif scenario:  # also with a stored schedule, so that a replay is exact
            await self._scale_scenario(run, scenario)
            has_scripts = any(player.source.mode in ACROSS_FAULTS for player in self._players)
            if scenario.facts.waits and has_scripts and not self.config.schedule:
                self.schedule = replace(self.schedule, waits=True)
        elif self.schedule.steps and (SCRIPT in self.config.options or _has_spaced_random_faults(self.config)):
            # Each fault will wait until the cluster has recovered from the one before.
            self.schedule = replace(self.schedule, waits=True)
        self._play_partitions_both_ways(run)
        if recovery.is_virtual(self.config):  # from here on, options adapt only to the speed of a real machine
            self.config = replace(self.config, adapts=())

        await check_servers(self.schedule, cluster)
        await node_checks.warn_of_unseen_sites(cluster, self.schedule, run.observer.warn)
        self.watcher = nemesis.MomentWatcher(cluster.nodes, cluster.system.logs, self.barrier.workloads)
        must_repeat = bool(self.config.schedule) or recovery.is_virtual(self.config)
        faults = nemesis.Nemesis(
            cluster,
            self.watcher,
            fallback=self._aim,
            uses_new_defaults=not must_repeat,
            has_leases=has_leases,
        )
        self.faults = faults if self.schedule.steps else None
        self.gates = Gates.of(self.schedule, self.config.time_limit_s)

    def _play_partitions_both_ways(self, run: Run) -> None:
        """Give nodes without peers partitions that spare their links to the store, and others that cut them."""
        config = self.config
        system = self._cluster.system
        # Peers may split while all of them reach the store, so their partitions spare it.
        spares_store = getattr(system, "has_peers", True) or SERVICE_CUT in self._omitted_faults()
        if spares_store or config.schedule or recovery.is_virtual(config) or not zones.open_partitions(self.schedule):
            return

        run.observer.phase(zones.HOW_TO_CHOOSE)
        last_heal_s = max(step.stop_s for step in self.schedule.steps)
        is_users_file = any(name.endswith(language.SUFFIX) for name in config.nemesis)
        play = zones.played_twice if is_users_file else zones.played_in_turn
        self.schedule = play(self.schedule, config.time_limit_s)
        added_s = max(step.stop_s for step in self.schedule.steps) - last_heal_s
        if added_s:
            time_limit_s = round(config.time_limit_s + added_s, 3)
            self.config = replace(config, time_limit_s=time_limit_s, first_pass_s=config.time_limit_s)

    async def _find_takeover(self, run: Run, scenario: Scenario | None) -> None:
        """Take an orchestrator's declared takeover time, or measure it if the run's faults depend on it."""
        cluster = self._cluster
        self.takeover = Takeover(cluster.info.failover_s)
        awaits_takeover = any(step.successor and step.kind == "kill" for step in self.schedule.steps)
        if len(cluster.names) == 1 or not (scenario or awaits_takeover):
            return

        async def measure() -> Takeover:
            run.observer.phase("measuring how long a takeover takes")
            return await takeover.measure(cluster, self._aim.guess, run.folder.path, self._omitted_faults())

        if not self.takeover.seconds:
            self.takeover = await unless(run.stop, takeover.once_in_session(self.config, cluster, measure))
            if self.takeover.seconds:
                self.failover_s = max(round(MARGIN * self.takeover.seconds, 2), USUAL_FAILOVER_S)
        if (run.folder.path / takeover.HISTORY).exists():
            await self._boot(run)
            self._aim = Aim(run, cluster, scenario, self.schedule)
            await self._aim.look()
        if self.takeover.advice:
            run.observer.warn(self.takeover.advice)

    def _topology(self) -> Topology:
        known = self.takeover or Takeover()
        return takeover.timed_topology(self._cluster.system, known, self.hold_s, old_holds_s(self.workload))

    def _plan_plays(self, run: Run, scenario: Scenario) -> None:
        """Plan the episodes of a scenario for nodes over a store. Each comes once, whatever the time limit."""
        run.observer.phase(f"looking for this mistake: {scenario.facts.mistake}")
        if self.config.schedule:
            return
        topology = self._topology()
        self.schedule = plan_run(self.config, self._omitted_faults(), topology=topology)
        has_no_old_leader = self.schedule.steps[-1].kind == "kill" or not topology.has_leader
        self._watch_after_last_heal(BRIEF_S if has_no_old_leader else topology.watch_s)

    def _watch_after_last_heal(self, watch_s: float) -> None:
        """Extend the run, because its end could hide what an old leader does when it returns."""
        end_s = round(max(step.stop_s for step in self.schedule.steps) + watch_s, 1)
        is_open = "time_limit" in self.config.adapts
        self.config = replace(self.config, time_limit_s=end_s if is_open else max(end_s, self.config.time_limit_s))

    async def _collect_from_nodes(self, run: Run, earlier_starts: Mapping[str, int]) -> None:
        """Fetch what only the nodes know, because the checkers see nothing but the history.

        `earlier_starts` says how often each node's server was started by earlier runs on these machines.
        """
        cluster = self._cluster
        if self._replicas:
            await run.briefly(self._replicas.close())
        await run.briefly(self._store_sites(run))
        await run.briefly(node_checks.tell_of_spared_sites(cluster, run.observer.phase))
        await run.briefly(node_checks.record_ends(cluster, run.recorder))
        await run.briefly(node_checks.record_stalls(cluster, run.recorder))
        if "statement" in families_of(self.schedule):
            await run.briefly(statement_hits.record(cluster, run.recorder))

        sizes = self.faults.log_sizes if self.faults else ()
        await run.briefly(logs.fetch_logs(cluster, run.folder, run.recorder, run.observer.warn, sizes))
        hidden_files.record(cluster, run.folder, run.recorder)
        refused_writes.record(cluster, run.folder, run.recorder, families_of(self.schedule))
        await run.briefly(antithesis.record(cluster, earlier_starts, run.folder, run.recorder))

    async def _store_sites(self, run: Run) -> None:
        self.site_hits = await node_checks.store_sites(self._cluster, run.folder)

    async def _scale_scenario(self, run: Run, scenario: Scenario) -> None:
        """Scale a scenario's fault times to this cluster's measured failover time.

        If the faults target the leader and it is unknown, repeat them once for each node.
        """
        # A walk without a fixed length may end early; see `_shorten`.
        self._open_ended_walk = (
            scenario.walk if "time_limit" in self.config.adapts and not self.config.schedule else None
        )
        hold_s = max(subject.hold_s for subject in (self, *self.riders))
        takeover_s = None
        if self.takeover:
            takeover_s = math.inf if self.takeover.waited_in_vain_s else self.takeover.seconds
        planned = timed(self.config, self.schedule, scenario.facts, self._cluster, self._aim.guess, hold_s, takeover_s)
        self.config, self.schedule, failover_s, self.no_successor_s = await unless(run.stop, planned)
        if self._may_exit_after_measurement(scenario):
            await self._boot(run)
            self._aim = Aim(run, self._cluster, scenario, self.schedule)
            await self._aim.look()

        self.failover_s = max(self.failover_s * (1 if self.takeover else STATED_SHARE), failover_s)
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
            self.schedule = with_patience(self.schedule, self.failover_s, self.workload)
        if self.takeover and scenario.facts.new_leaders:
            self._watch_after_last_heal(self._topology().watch_s)

    def _may_exit_after_measurement(self, scenario: Scenario) -> bool:
        """Return whether a server may exit because it was paused to measure the failover time.

        Many electors exit when they find that they have lost the leadership. The history could not explain that exit.
        """
        cluster = self._cluster
        was_paused = not (scenario.facts.services or self.takeover) and len(cluster.names) >= NODES_FOR_FAILOVER
        may_exit = self.config.workload == LEADERSHIP or (cluster.info.stops_by_design and is_users(cluster.system))
        return was_paused and bool(may_exit) and not recovery.is_virtual(self.config)

    def shortened(self, run: Run, faults_done: int) -> float | None:
        """Decide once for each fault, so that all runs on the cluster get the same answer."""
        if faults_done not in self._limits_s:
            self._limits_s[faults_done] = self._shorten(run, faults_done)
        return self._limits_s[faults_done]

    def _shorten(self, run: Run, faults_done: int) -> float | None:
        """Return the run's new time limit if the remaining faults should be skipped, and otherwise None.

        They are skipped if a replica is stuck, if they were only added to hit an unknown leader that is now known, if
        a walk has gone far enough, or if the state can grow no further.
        """
        # A further fault could repair the stuck replica. The run keeps its time limit.
        if self._replicas and self._replicas.has_found:
            return self.config.time_limit_s
        past_steps = self.schedule.steps[:faults_done]
        if (
            self._open_ended_walk
            and past_steps
            and has_walked_enough(self._open_ended_walk, past_steps[-1].episode, self.watcher)
        ):
            limit_s = round(max(step.stop_s for step in past_steps) + END_MARGIN_S, 1)
        elif self._length_if_aimed and self._length_if_aimed.faults == faults_done and not self._aim.has_taken_turns:
            limit_s = self._length_if_aimed.time_limit_s
        elif self._spent_growth and self._spent_growth.ends_run(self.config, self.schedule.steps, faults_done):
            limit_s = round(max(step.stop_s for step in past_steps) + END_MARGIN_S, 1)
        else:
            return None
        self.config = replace(self.config, time_limit_s=limit_s)
        self.schedule = replace(self.schedule, steps=past_steps)
        run.update_record()
        return self.config.time_limit_s

    async def _boot(self, run: Run) -> None:
        """Boot the system. If that fails, save the logs and say how the servers ended.

        The suite's first run has `trial_facets`: it first tries the operations that the later tests will need.
        """
        config = self.config
        folder = run.folder
        warn = run.observer.warn
        run.observer.phase(f"booting {config.system} {config.version} on {amount(config.nodes, 'node')}")
        replaces_nodes = self._may_have(Effect.REPLACES_NODE)
        facets = [facet for subject in (self, *self.riders) for facet in subject.workload.facets]
        try:
            trial_only_facets = {*config.trial_facets} - {*facets}
            if trial_only_facets:  # facets may share keys, so the run needs a new boot
                await unless(run.stop, self._cluster.boot(facets=config.trial_facets))
            boot = self._cluster.boot(
                replaces_nodes=replaces_nodes,
                facets=facets,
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
        self._conditions = await node_checks.conditions(cluster) if self.faults is not None else {}
        await recovery.look(cluster, run.recorder, run.observer.warn)

        needs_processes = any(nemesis.FAMILIES[step.kind].needs_client_processes for step in self.schedule.steps)
        default_processes = CLIENT_PROCESSES if needs_processes else 0
        await cluster.start_clients(self.config.client_processes or default_processes, self.config)

        self._replicas = ReplicaWatch(run, cluster, self.config, self.faults, self.workload, self.client)
        jobs = await self._replicas.jobs(has_idle=any(step.kind == IDLE for step in self.schedule.steps))
        self._reigns = Reigns(cluster)
        jobs += [self._poll_status(name, run.recorder) for name in cluster.names if cluster.has_status]
        if cluster.info.work_lines:
            jobs += [work.follow(cluster, name, log, run.recorder) for name, log in cluster.log_ends]
        if self.faults and self.takeover:
            jobs.append(self.faults.supervise(lambda: self._have_clients_stopped))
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
                self.watcher.report(name, status)
                self._reigns.note(name, status)
            await self.watcher.pause(STATUS_POLL_S)

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Connect the clients. Return their jobs, and those that end the faults early and guess the leader."""
        self._cluster.traffic.grow = self._growth.grow if self._growth else None
        self._cluster.traffic.burst = self._growth.burst if self._growth else None
        if self._players:
            self.watcher.while_serving = self._take_fresh_holds
        jobs = [*await super().connect(run, drive)]
        self._pace.growth = self._growth
        if self._cluster.services and self.config.workload != LEADERSHIP:
            stores = traits_of(self.workload).stores
            has_registers = self.config.workload == "register"
            steering = RequestSteering(
                drive.node_of, self.watcher.may_have_successor, stores, has_registers=has_registers
            )
            self._pace.steering = steering
            self._cluster.traffic.steering = steering
        # Riders need the remaining faults, whatever this run has found.
        if not (recovery.is_virtual(self.config) or self.riders):
            jobs.append(self._end_faults_when_certain())
        return [*jobs, *self._aim.jobs(drive.routes, self.watcher)]

    async def _take_fresh_holds(self) -> None:
        for player in self._players:
            await take_fresh_hold(player)

    @property
    def _players(self) -> list[Player]:
        return [subject.player for subject in (self, *self.riders) if subject.player]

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

    async def finish(self, run: Run, drive: Drive) -> None:
        """Check that the faults left no trace, wait until the nodes serve, and read their data a last time."""
        self._have_clients_stopped = True
        # The rate and the timeout have followed the cluster's speed. Store their medians for a replay.
        self.config = self._pace.load.typical(self.config)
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
            error.family = next(step.kind for step in self.schedule.steps if nemesis.FAMILIES[step.kind].needs_relays)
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
        can_compare_leaders = self._cluster.has_status and len(self._cluster.names) > 1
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


def _has_spaced_random_faults(config: RunConfig) -> bool:
    """Return whether the faults are randomly planned, and far enough apart for the cluster to recover."""
    # Any name other than a fault family's stands for a scenario or a schedule file.
    return not config.schedule and nemesis.FAMILIES.keys() >= {*config.nemesis} and config.interval_s >= DENSE_S
