"""Paces a cluster run: faults wait until the cluster has made progress, instead of starting at fixed times.

    baseline → [ make state → faults → heal → recover → test that state ]* → enough evidence

Scripts make and test the state, or else `SpareState` does. The clients keep working throughout. Each step waits
for its condition during the schedule's gaps between faults, so a healthy cluster on a fast machine causes no delay. A
longer wait postpones the later faults and the end of the run by the same amount. The faults and their order do not
change.

A fault waits at a closed *gate* until `Pace.lead` opens it. If several runs share the cluster, each has its own Pace,
and a gate opens when all are ready.

The baseline lasts until the clients have stored something, and each operation whose liveness is judged has succeeded
once. Each episode, and each fault of the families in `--nemesis`, then waits until restarted servers serve and clients
have stored something new. The phases and fixed faults of a TOML file without episodes wait only for the baseline. So do
faults with an `--interval` below 2 s, which are meant to hit a recovering cluster. If a slow heal pushes such a fault
past the time limit, the clients go on until it has come. Without `--op-timeout`, clients get a longer timeout while a
wait has lasted for more than 3 s.

Without `--time-limit`, a run goes on until 100 operations have succeeded, with one of each kind that it tries often.
With a low `--rate` that is fewer, but at least the 10 that a verdict needs. Any run whose rate and time limit allow 10
operations goes on for as long again, but at most 20 s, if only 1 to 9 of fewer than 100 have succeeded. Exact runs and
replays of a schedule or a script do not.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.checkers.every_run.progress import GaveUp
from kingslayer.checkers.every_run.stats import OK_MIN
from kingslayer.generator import Generator, stagger
from kingslayer.generator.base import FOREVER_NS, Context, Source, Wait, shared_wait
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.barrier import Barrier, Stage
from kingslayer.harness.cluster.driving.load import Load, Meter
from kingslayer.harness.cluster.driving.need import BEFORE_FAULT_S, Need, probe_rate
from kingslayer.harness.cluster.driving.scripts import strike_of
from kingslayer.harness.cluster.driving.steering import RequestSteering
from kingslayer.harness.cluster.driving.throttle import Throttle
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.evidence.certainty import Certainty
from kingslayer.harness.cluster.evidence.spare_state import SpareState
from kingslayer.harness.cluster.planning.plan import Plan
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.worker import Drive
from kingslayer.history.op import CATCH_UP, RUN, WAIT, Call, EventType
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.follow import Gates
from kingslayer.options.config import Step
from kingslayer.units import SECOND_NS
from kingslayer.workloads.growth import Growing, Growth
from kingslayer.workloads.scripts.faults import SharedFaults
from kingslayer.workloads.scripts.options import ACROSS_FAULTS, AWAITED
from kingslayer.workloads.scripts.player import Player
from kingslayer.workloads.scripts.sides import Sides
from kingslayer.workloads.scripts.times import until
from kingslayer.workloads.workload import Workload, must_recover, stuck_after_s, traits_of

POLL_S: Final = 0.02
"""How often a wait looks at the harness's own state, which costs little."""
READY_POLL_S: Final = 0.1
"""The period of slower waits, such as those that send a request to a node."""
STOPPED_POLL_S: Final = 0.5
"""Client 0 wakes the stopped clients. They also look by themselves this often, since it may be in a long operation."""
PATIENCE_S: Final = 20.0
"""The shortest wait for progress. The workload's liveness bound is added, and overload extends it."""
RESTART_S: Final = 60.0
"""A restarted server gets this much longer to serve than the serving clock allows."""
STRETCH_S: Final = 300.0
STRETCH_FACTOR: Final = 5
"""A run stops waiting for the cluster once its total delay exceeds `STRETCH_FACTOR * time limit + STRETCH_S`."""
RELAX_S: Final = 3.0
"""After this long without a success, clients get a generous timeout, unless the user has set one."""
COLD_TIMEOUT_S: Final = 5.0
"""The timeout of client programs until the cluster is measured. Each timeout would cost the start of a program."""
LEAD_S: Final = 0.5
"""How long before its fault short-lived state is stored, so that storing it does not delay the fault."""
OK_WANTED: Final = 100
"""A run is extended until this many operations have succeeded, unless the user has set a time limit.

The extension is limited, and fewer operations suffice if the user has set a low rate.
"""
OK_SHARE: Final = 0.25
"""At a rate that the user has set, this share of the planned operations suffices. Many fail under faults."""
EXPOSED_S: Final = 0.5
"""Clients only add data for this long before a power cut is due, and then stop for as long, since it may be late."""
REST_AFTER_S: Final = 1.0
"""The load stays full for at least this long after the baseline, and after each recovery."""
FINAL_TIMEOUT_S: Final = 3.0
FINAL_TIMEOUT_FACTOR: Final = 20
"""The operation timeout in the final phase, as a multiple of the healthy latency. FINAL_TIMEOUT_S is the minimum."""


class Pace:
    """Decides when each fault may begin, and when the clients stop.

    Args:
        boot_s: how long the cluster took to start.
        acknowledged: called after each successful write, with the seconds that it took and its node.
        is_disturbed: returns whether a fault is active.
        successions: returns how often another node was seen to lead.
        recovery_s: returns how long the serving clock needs to prove that a healed cluster is stuck.
        lease_s: how long an old leader's lease may keep a healed cluster from serving.

    Attributes:
        has_given_up: a wait has timed out, so the run skips later ones. It cannot be valid, but may find an anomaly.
        load: the current rate and timeout.
        time_limit_s: that of the plan, until the remaining faults are skipped.
        is_holding: the clients must go on, even after the time limit.
        need: says when the usual load rests.
        silent_clocks: those of the restarted nodes that never served. No fault follows, since it might cure them.
    """

    def __init__(
        self,
        run: Run,
        cluster: Cluster,
        plan: Plan,
        workload: Workload,
        spare: SpareState | None,
        player: Player | None,
        boot_s: float,
        acknowledged: Callable[[float, str], None],
        is_disturbed: Callable[[], bool],
        has_failed_heal: Callable[[], bool],
        gates: Gates,
        barrier: Barrier,
        successions: Callable[[], int],
        recovery_s: Callable[[], float],
        lease_s: float = 0.0,
    ) -> None:
        config = plan.config
        schedule = plan.schedule
        self.plan = plan
        self._recovery_s = recovery_s
        self._has_failed_heal = has_failed_heal
        self._barrier = barrier
        self._reach = partial(barrier.reach, config.workload)
        self._acknowledged = acknowledged
        self._is_write = traits_of(workload).is_write
        self._only_probes = traits_of(workload).only_probes
        self.config = config
        self.time_limit_s = config.time_limit_s
        self.gates = gates
        self.traffic = cluster.traffic
        self.player = player
        self.need = Need(gates, lambda: successions() + sum(node.starts for node in cluster.nodes.values()))
        self.silent_clocks: dict[str, recovery.NodeClock] = {}
        self.growth: Growth | None = None
        self.steering: RequestSteering | None = None
        self._scripts = SharedFaults(player, boot_s) if player and player.source.mode in ACROSS_FAULTS else None
        self.is_holding = bool(self.gates.closed) or plan.adapts.time_limit or player is not None

        self._run = run
        self._cluster = cluster
        self._workload = workload
        self._spare = spare
        self._steps = sorted(schedule.steps, key=lambda step: step.start_s)
        # If the run waits for recovery between its faults, it also does so after the last one.
        self._waits_at_end = bool(schedule.waits) or any(step.episode for step in self._steps)

        self._meter = Meter(traits_of(workload).untimed, run.recorder.now_ns, is_disturbed)
        self.load = Load(config, self._meter, adapts_rate=plan.adapts.rate, adapts_timeout=plan.adapts.op_timeout)
        self.certainty = Certainty(run, cluster, is_virtual=recovery.is_virtual(config))
        self._has_settled = asyncio.Event()
        self._is_disturbed = is_disturbed
        self._is_relaxed = False
        self._is_slowed = False
        self._lacks_evidence = False

        # A correct system may refuse operations for all of these times, for example until an old lock has expired.
        self._patience_s = PATIENCE_S + stuck_after_s(workload) + traits_of(workload).delay_s + lease_s
        self._starts = {name: node.starts for name, node in cluster.nodes.items() if run.subject.injects_faults}
        self.has_given_up = False
        self._may_be_stuck = False
        self._is_read_back = False
        self._is_last_phase = False
        self._faults_over = asyncio.Event()

    def clients(self) -> Generator:
        """Return the workload's generator, limited to the run's current rate and duration."""
        return _Paced(self, self._workload.generator())

    def begin_last_phase(self, drive: Drive) -> float:
        """Raise the operation timeout for the final phase, so that a slow cluster can answer. Return the timeout."""
        timeout_s = self._generous_timeout_s()
        self._is_last_phase = True
        drive.set_timeout(timeout_s)
        return timeout_s

    async def play_scripts(self, drive: Drive) -> None:
        """Keep the workload's scripts going, if it has any."""
        if self.player:
            if self.player.asks_sides:
                self.player.sides = Sides(self._cluster.names, drive)
            has_faults = bool(self._steps)
            await self.player.run(drive.wake_one, self.config.nodes, lambda: self.load.rate, has_faults=has_faults)

    async def follow_cluster(self) -> None:
        """Adapt the load for the rest of the run, once `lead` has measured the healthy cluster."""
        await self._has_settled.wait()
        await self.load.follow(self._apply_load)

    async def lead(
        self, drive: Drive, shortened: Callable[[int], float | None], direct: Callable[[Drive, Pace], Awaitable[None]]
    ) -> None:
        """Measure the healthy cluster, then let each fault start once the cluster has recovered from earlier ones.

        Args:
            shortened: called with the number of finished faults. It returns a new time limit to skip the rest.
            direct: see FaultSource.
        """
        begin_s = self._now_s()
        self._drive = drive
        drive.observe(self._on_operation_end)
        if not recovery.is_virtual(self.config):
            await self._settle_load()

        await self._release_faults(begin_s, shortened)
        await direct(drive, self)

        await self._gather_evidence()
        await self._await_late_faults()
        if self.player:
            await self._finish_scripts(self.player, begin_s)
        self.is_holding = False

        await self._await_healed(self._steps)
        self._is_read_back = await self._renew_spare()  # now, because its time to live may be short
        self._faults_over.set()

    async def _settle_load(self) -> None:
        """Find a rate and a timeout that the healthy cluster sustains."""
        if getattr(self._cluster.system, "has_client_program", False) and self.plan.adapts.op_timeout:
            self._drive.set_timeout(COLD_TIMEOUT_S)
        await self.load.settle(self._apply_load)
        self._has_settled.set()

    async def _release_faults(self, begin_s: float, shortened: Callable[[int], float | None]) -> None:
        """Open each gate when the cluster is ready for its fault, or cancel the remaining faults; see `lead`."""
        for position, step in enumerate(self._steps):
            # A fault without a gate, such as one that overlaps an earlier fault, starts by the clock.
            if step.fault not in self.gates.closed:
                continue
            if position == 0:
                await self.await_baseline()
                self._rest_after(begin_s + step.start_s - self._now_s())
            else:
                await self._await_recovery(self._steps[:position])

            # A further fault could repair a stuck cluster, and hide the bug.
            if self._may_be_stuck:
                self._barrier.is_cut_short = True
            await self._reach(Stage.RECOVERED, position)
            if self._barrier.is_cut_short:
                self.withhold_valid()

            new_limit_s = shortened(position)
            if new_limit_s:
                self.time_limit_s = new_limit_s
            skips_remaining_faults = new_limit_s or self._barrier.is_cut_short or self.gates.is_abandoned
            if skips_remaining_faults:
                self.gates.cancel(self._steps[position:])
                self._steps = self._steps[:position]
                return

            planned_s = begin_s + step.start_s
            await self._store_spare_before(planned_s + self.gates.delay_s)
            await self._open_gate(position, planned_s + self.gates.delay_s)

        # A fault that outlasts the time limit is not waited for: the clients stop before its heal.
        ends_in_time = all(step.stop_s <= self.time_limit_s for step in self._steps)
        awaits_last_recovery = self._steps and (self._scripts or (self._waits_at_end and ends_in_time))
        if awaits_last_recovery:
            await self._await_recovery(self._steps)

    async def _open_gate(self, position: int, due_s: float) -> None:
        """Let the fault at this position begin, once the scripts have played up to it."""
        step = self._steps[position]
        scripts = None if self.has_given_up else self._scripts
        if scripts:
            # The scripts treat this fault and the ungated ones that follow it as a single strike.
            later = self._steps[position + 1 :]
            ungated = [*itertools.takewhile(lambda other: other.fault not in self.gates.closed, later)]
            await asyncio.sleep(due_s - self._now_s() - LEAD_S)
            if self.player and self.player.sides:
                self.player.sides.expect_fault(await self._cluster.leader())
            strike = strike_of([step, *ungated], is_last=ungated == later)
            await scripts.prepare(strike, partial(self._end_rest, position))
        else:
            await self._end_rest(position)
        if not (self.player and self.player.is_quiet):
            await self._expose_last_write(step, due_s)

        await self._reach(Stage.AWAITS_FAULT, position)
        self.gates.closed.discard(step.fault)
        # A fault that waits for a moment or a failpoint may need the scripts' requests to get there, so the scripts go
        # on at once. For any other fault, they wait for the injection.
        if scripts and (step.when or FAMILIES[step.kind].waits):
            scripts.began()
        elif scripts:
            await until(lambda: step.fault in self.gates.injected | self.gates.over)
            scripts.began()

    async def _end_rest(self, faults_done: int) -> None:
        """Resume the full load when all scripts on the cluster are ready for their last steps before a fault."""
        await self._reach(Stage.AT_CUE, faults_done)
        if self._only_probes:
            return
        was_resting = self.is_resting(self._now_s())
        self.need.waits_from_s = math.inf
        if was_resting and not (self.player and self.player.is_quiet):
            await asyncio.sleep(BEFORE_FAULT_S)

    def _rest_after(self, planned_s: float) -> None:
        """Let the load rest after its planned time, if scripts hold up the next fault."""
        if self._only_probes:
            self.need.waits_from_s = min(self.need.waits_from_s, self._now_s() + REST_AFTER_S)
        elif (self._scripts or self._barrier.is_shared) and not self.has_given_up:
            self.need.waits_from_s = self._now_s() + max(REST_AFTER_S, planned_s)

    def is_resting(self, now_s: float) -> bool:
        """Return whether the usual load only probes now. A rate that the user has set holds throughout."""
        return self.plan.adapts.rate and not self._lacks_evidence and self.need.is_resting(now_s)

    def rate_at(self, now_s: float) -> float:
        """Return the rate of the usual load."""
        if not self.is_resting(now_s):
            return self.load.rate
        return probe_rate(self.load.rate, only_probes=self._only_probes)

    def wake_clients(self) -> None:
        """Let all waiting clients ask for their next call."""
        for worker in range(self.config.concurrency):
            self._drive.wake_one(worker)

    async def read_back(self) -> None:
        """Read back the canary or kept hold from before the last fault, unless `lead` has done so.

        After a restart, a correct server may grant nothing until its longest TTL has expired. A kept hold has the
        longest TTL, so this method allows for that time before liveness is judged.
        """
        if spare := self._spare:
            await self._faults_over.wait()
            if not self._is_read_back:
                await spare.renew(PATIENCE_S + spare.ttl_s, self._meter.node)

    def _on_operation_end(self, call: Call, node: str, began_ns: int, outcome: EventType) -> None:
        """Measure a finished operation, and report a successful write to the faults that wait for one."""
        self._meter.note(call, node, began_ns, outcome)
        if outcome != "ok":
            return

        if self.steering:
            self.steering.note_success(call)
        took_s = self._now_s() - began_ns / SECOND_NS
        if self.player and self.player.sides:
            if call.f in self.player.source.takes:
                self.player.sides.note_grant(node, took_s)
            if call.f == self.player.source.renewal:
                return  # a cut-off leader may rightly renew for a while, so this shows no successor
        if self._is_write(call):
            self.traffic.writes[node] += 1
            self._acknowledged(took_s, node)

    def _apply_load(self) -> None:
        """Give the clients the current timeout, and say once that the rate has fallen.

        The clients read the rate themselves. The final phase keeps its own timeout.
        """
        if self._is_last_phase:
            return
        self._drive.set_timeout(self._generous_timeout_s() if self._is_relaxed else self.load.timeout_s)

        if self.load.rate < self.config.rate and not self._is_slowed:
            self._is_slowed = True
            what = f"the cluster is slow here, so the rate falls to {self.load.rate:.0f}, and then follows its answers"
            self._run.observer.phase(what)

    def _generous_timeout_s(self) -> float:
        """Return a timeout that a slow but working cluster meets, so that it is not mistaken for a stuck one."""
        generous_s = max(FINAL_TIMEOUT_S * self._slowdown(), FINAL_TIMEOUT_FACTOR * self.load.latency_s)
        return max(self.load.timeout_s, round(min(generous_s, RESTART_S), 1))

    async def await_baseline(self) -> None:
        """Wait until clients have stored data, and each operation with a liveness check has succeeded once."""
        wanted = [traits_of(self._workload).stores, *([f] for f in must_recover(self._workload))]
        await self._unless_certain(self._await_successes(wanted, 0, "before the first fault", PATIENCE_S))

    async def await_service(self, after: str) -> None:
        """Wait until restarted servers are back, and clients have stored something new. `after` is for a message."""
        await self._unless_certain(self._await_service(0, self._run.recorder.now_ns(), after))

    async def _await_recovery(self, earlier: Sequence[Step]) -> None:
        """Wait until these faults are healed, restarted servers are back, and clients have stored something new."""
        await self._await_healed(earlier)
        since_ns = self._run.recorder.now_ns()
        after = f"after fault {earlier[-1].fault} ({earlier[-1].kind})"

        # Scripts delay the faults on purpose, for as long as the service's holds last, so their delay has no limit.
        delay_max_s = STRETCH_S + STRETCH_FACTOR * self.time_limit_s
        may_have_scripts = self._scripts or self._barrier.is_shared
        if not may_have_scripts and self.gates.delay_s > delay_max_s:
            machine = await recovery.why_machine_is_slow(self._cluster, self.config)
            self._give_up("the cluster to keep up with the faults", self.gates.delay_s, machine)
        if not self.has_given_up:
            await self._unless_certain(self._await_service(len(earlier), since_ns, after))
            # Only a timeout of this wait suggests a stuck cluster. A long total delay means only that it is slow.
            self._may_be_stuck = self.has_given_up
        if self.growth and not self.has_given_up and any(step.params.get("asks") for step in earlier):
            await self.growth.ask_again()
        healed_s = max(step.stop_s for step in earlier)
        self._rest_after(min((step.start_s for step in self._steps[len(earlier) :]), default=healed_s) - healed_s)
        if self._scripts and not self.has_given_up:
            await self._end_strike(self._scripts, after)

    async def _end_strike(self, scripts: SharedFaults, after: str) -> None:
        """Let the scripts ask what the faults have left. If a task stays away, leave it to the final phase."""
        begin_s = self._now_s()
        await self._unless_certain(scripts.ended(), is_usual=True)
        if scripts.missing:
            self._give_up(f"the task {scripts.missing[0]} to be handed out {after}", self._now_s() - begin_s)
            self._may_be_stuck = True

    async def _await_service(self, faults_done: int, since_ns: int, after: str) -> None:
        """Wait for restarted servers, and then for a new write. `after` names the fault, for the message."""
        await asyncio.gather(*map(self._await_restart, [*self._starts]))
        await self._reach(Stage.RESTARTED, faults_done)
        if self._has_failed_heal():  # the fault goes on, so no write need succeed
            return
        wanted = [traits_of(self._workload).stores, *([self._scripts.recovered_by] if self._scripts else [])]
        await self._await_successes(wanted, since_ns, after, self._recovery_s())

    async def _unless_certain(self, wait: Coroutine[Any, Any, object], *, is_usual: bool = False) -> None:
        """Wait, but give up on the cluster if the verdict becomes certain meanwhile."""
        begin_s = self._now_s()
        await self.certainty.unless_proved(wait, is_usual=is_usual)
        if self.certainty.has_ended_wait:
            self._give_up("the cluster to recover, until the verdict was certain", self._now_s() - begin_s)
            self._may_be_stuck = True

    async def _await_late_faults(self) -> None:
        """Wait for each fault that was planned within the time limit. A slow heal may have pushed it past the limit."""
        planned = {step.fault for step in self._steps if step.stop_s <= self.time_limit_s}
        while planned - self.gates.injected - self.gates.over:
            await asyncio.sleep(POLL_S)

    async def _await_healed(self, steps: Sequence[Step]) -> None:
        """Wait until these faults are over, and the clients are no longer stopped for replicas to catch up."""
        for step in steps:
            while step.fault not in self.gates.over:
                await asyncio.sleep(POLL_S)
        while CATCH_UP in self.traffic.stops:
            await asyncio.sleep(POLL_S)

    async def _await_restart(self, name: str) -> None:
        """If a node's server has restarted since the last look, wait until it serves, and record that it does."""
        if name not in self._cluster.serving:
            return

        node = self._cluster.nodes[name]
        with suppress(HarnessError):
            # A server may notice the loss of its database late, and exit only after the heal.
            if self._cluster.services and await node.state() == "dead":
                await self._cluster.restart(name)

        # The node's entry is put back at the end. A node without an entry is not waited for again.
        has_restarted = self._starts.pop(name) != node.starts
        if has_restarted:
            with suppress(HarnessError):  # the run notices by itself when a machine is gone
                if not await self._await_ready(name):
                    return
                if await node.state() == "running":
                    recovery.record(self._cluster, self._run.recorder, name, None)
        self._starts[name] = node.starts

    async def _await_ready(self, name: str) -> bool:
        """Return whether a restarted server gets ready or exits in time. Give up if it answers no client either."""
        clock = recovery.NodeClock()
        answers = self._drive.routes.served
        earlier_answers = answers[name]
        for bound_s in (RESTART_S, RESTART_S + self._recovery_s()):
            if await recovery.await_restarted(self._cluster, name, clock, bound_s):
                return True
            if answers[name] > earlier_answers:
                return False  # an answer is better evidence than `ready`

        self.silent_clocks[name] = clock
        self._give_up(f"{name} to serve after its restart", clock.counted_s)
        return False

    async def _store_spare_before(self, due_s: float) -> None:
        """Store the canary or kept hold that must survive the fault due at `due_s`.

        If more than half of its TTL would be spent by then, store a fresh one just before the fault.
        """
        spare = self._spare
        if spare is None:
            return
        begin_s = self._now_s()
        if not await self._renew_spare():
            self._give_up(f"a {spare.what} to be stored and read back ({spare.last_error})", self._now_s() - begin_s)
            return

        left_s = due_s - self._now_s()
        if 0 < spare.ttl_s / 2 < left_s:  # state with the TTL 0 never expires
            await asyncio.sleep(left_s - LEAD_S)
            await self._renew_spare()

    async def _expose_last_write(self, step: Step, due_s: float) -> None:
        """Let clients only add new data just before every other power cut, if the workload can do that.

        A server may lose only its very last change, and any later change would flush it.

        The other power cuts meet the usual mix of operations.
        """
        only_add = traits_of(self._workload).only_add
        power_cuts = [other for other in self._steps if other.kind == "power"]
        if only_add is None or step not in power_cuts[::2]:
            return
        await asyncio.sleep(max(0.0, due_s - self._now_s() - EXPOSED_S))
        only_add(self._run.recorder.now_ns() + int(2 * EXPOSED_S * SECOND_NS))
        await asyncio.sleep(EXPOSED_S)

        # Open requests would flush the last acknowledged write, too.
        await self.stop_clients(step.kind, self.config.op_timeout_s)
        asyncio.get_running_loop().call_later(EXPOSED_S, self.traffic.stops.discard, step.kind)

    async def stop_clients(self, reason: str, within_s: float) -> None:
        """Stop the clients until `reason` is taken out of `traffic.stops`, and wait for their open requests."""
        self.traffic.stops.add(reason)
        counts = self._run.recorder.clients
        end_s = self._now_s() + within_s
        while counts["invoke"] > counts["ok"] + counts["fail"] + counts["info"]:
            if self._now_s() >= end_s:
                break
            await asyncio.sleep(POLL_S)

    async def _renew_spare(self) -> bool:
        """Store a new canary or kept hold, and read the last one back. Return whether both were done."""
        if self._spare is None or self.has_given_up:
            return False
        return await self._spare.renew(self._patience_s * self._slowdown(), self._meter.node)

    async def _gather_evidence(self) -> None:
        """Unless the user has set a time limit, extend the run until it has enough successes; see OK_WANTED."""
        if not self.plan.adapts.time_limit:
            return

        wanted: float = OK_WANTED
        if not self.plan.adapts.rate:
            wanted = max(OK_MIN, min(OK_WANTED, self.config.rate * self.time_limit_s * OK_SHARE))

        counts = self._run.recorder.clients
        end_s = self._now_s() + self.time_limit_s + self._patience_s
        while counts["ok"] < wanted or self._meter.lacks_a_success():
            if self._now_s() >= end_s or self.has_given_up:
                break
            self._lacks_evidence = not self._is_disturbed()
            await asyncio.sleep(POLL_S)
        self._lacks_evidence = False

    def needs_overtime(self, overtime_s: float) -> bool:
        """Return whether the clients go on after the time limit, because only chance has left too few successes."""
        could_suffice = self.config.rate * self.time_limit_s >= OK_MIN
        # If many requests have failed, the server is the cause.
        is_short = 0 < self._run.recorder.clients["ok"] < OK_MIN and self.traffic.calls < OK_WANTED
        has_time = overtime_s < min(PATIENCE_S, self.time_limit_s)
        may_go_on = self.plan.may_go_overtime and not self.has_given_up
        return is_short and could_suffice and has_time and may_go_on

    async def _finish_scripts(self, player: Player, begin_s: float) -> None:
        """Let the scripts play until the time limit. A run without faults may go on until each has been played."""
        may_overrun = self.plan.adapts.time_limit or player.source.mode in AWAITED
        end_s = begin_s + self.time_limit_s + self.gates.delay_s
        await asyncio.sleep(end_s - self._now_s())
        if may_overrun and not self._steps and not self._scripts:
            await until(lambda: player.is_played or player.why_slow())
            if not player.is_played:
                self._run.observer.phase(f"the life cycles take longer than the time limit: {player.why_slow()}")
            await self._unless_certain(until(lambda: player.is_played), is_usual=True)
        await player.finish()

    async def _await_successes(
        self, wanted: Sequence[Collection[str]], since_ns: int, when: str, bound_s: float
    ) -> None:
        """Wait until one operation of each group has succeeded since a time. An empty group accepts any operation.

        After `bound_s`, the history may prove that the cluster is stuck, and the run then ends. Otherwise the wait goes
        on for as long as the machine's load calls for.
        """
        begin_s = self._now_s()
        succeeded_ns = self._meter.succeeded_ns
        has_looked = False

        while not (self.has_given_up or self.certainty.has_ended_wait):
            missing = [fs for fs in wanted if all(succeeded_ns.get(f, -1) < since_ns for f in fs or succeeded_ns)]
            if not missing:
                break
            waited_s = self._now_s() - begin_s
            adapts = self.plan.adapts.op_timeout or recovery.is_virtual(self.config)
            may_relax = adapts and not self._is_relaxed
            if waited_s >= RELAX_S and self.gates.is_abandoned:
                # A case leaves the server of its own crash dead, so a single server would never answer.
                self._give_up(f"the cluster to serve {when}, with no fault left to inject", waited_s)
            elif waited_s >= bound_s and not has_looked:
                has_looked = True
                await self.certainty.end_wait_if_proved(waited_s)
            elif waited_s >= max(bound_s, PATIENCE_S + self._grace_s, self._patience_s * self._slowdown()):
                what = f"a successful {' or '.join(missing[0]) or 'operation'} {when}"
                machine = await recovery.why_machine_is_slow(self._cluster, self.config)
                self._give_up(what, waited_s, machine)
            elif waited_s >= RELAX_S and may_relax:
                # Lengthen the clients' timeout, because requests that time out can keep a queue full for ever.
                self._is_relaxed = True
                self._apply_load()
            await asyncio.sleep(POLL_S)

        if self._is_relaxed:
            self._is_relaxed = False
            self._apply_load()

    @property
    def _grace_s(self) -> float:
        """After a restart, a correct server may grant nothing until its longest hold has expired."""
        return max(self._spare.ttl_s if self._spare else 0.0, self.player.longest_hold_s if self.player else 0.0)

    def withhold_valid(self) -> None:
        """Record that another run on the cluster has cut this one short, unless this one has given up itself."""
        self._give_up("the other workloads on its cluster", 0)

    def _give_up(self, what: str, waited_s: float, machine: str = "") -> None:
        """Record that a wait timed out. `machine` is the measurement that shows a slow machine, if there is one."""
        if self.has_given_up:
            return
        self.has_given_up = True
        value = GaveUp(what, round(waited_s, 1), machine)
        self._run.recorder.record(RUN, "info", WAIT, None, None, msgspec.to_builtins(value))

    def _slowdown(self) -> float:
        """Return the factor by which this machine's overload extends waits. Virtual time ignores the load."""
        return 1.0 if recovery.is_virtual(self.config) else recovery.slowdown()

    def _now_s(self) -> float:
        return self._run.recorder.now_ns() / SECOND_NS


@dataclass
class _Continued(Generator):
    """Wraps a generator so that a second `start` resumes it instead of restarting it."""

    inner: Generator
    source: Source | None = None

    def start(self, random: Random) -> Source:
        self.source = self.source or self.inner.start(random)
        return self.source


@dataclass(frozen=True)
class _Paced(Generator):
    """A workload's generator under the control of a Pace."""

    pace: Pace
    inner: Generator

    def start(self, random: Random) -> Source:
        return _PacedSource(self.pace, _Continued(self.inner), random)


class _PacedSource(Source):
    """Emits a workload's operations at the run's current rate, which may change during the run."""

    def __init__(self, pace: Pace, inner: Generator, random: Random) -> None:
        self._pace = pace
        self._start_ns = -1
        self._has_ended = False
        self._is_stopped = False
        config = pace.config
        # Both sources draw from one stream of operations, because `inner` resumes. So `next` may switch at any time.
        limited = stagger(1 / config.rate, inner, config.burst_s) if config.rate else inner
        self._at_full_rate = limited.start(random)
        self._throttle = Throttle(inner.start(random), config.rate)
        # At less than one call per client and second, leases would expire while their holders wait for a turn. The
        # throttle lets holders go first. The replay of a slowed run has such a rate from its start.
        is_sparse = 0 < config.rate < config.concurrency and not config.burst_s
        self._is_always_throttled = is_sparse and not recovery.is_virtual(config)

    def next(self, context: Context) -> Call | Wait | None:
        """Return a client's next call, how long it must wait, or None when the run is over."""
        pace = self._pace
        config = self._pace.config
        now_ns = context.time_ns
        if self._start_ns < 0:
            self._start_ns = now_ns
        end_ns = self._start_ns + int((pace.time_limit_s + pace.gates.delay_s) * SECOND_NS)
        # While the run is extended, its end stays just ahead, so that the clients stop soon after the extension.
        # `gates.ahead` has the gated faults that have not begun.
        is_overtime = now_ns >= end_ns and pace.needs_overtime((now_ns - end_ns) / SECOND_NS)
        if pace.is_holding or pace.gates.ahead or is_overtime:
            end_ns = max(end_ns, now_ns + int(READY_POLL_S * SECOND_NS))
        is_cut_short = pace.certainty.has_ended_wait or (pace.gates.is_abandoned and not pace.is_holding)
        if now_ns >= end_ns or is_cut_short:
            if not self._has_ended:
                self._has_ended = True
                pace.wake_clients()
            return None
        if pace.traffic.stops:  # a fault or a check has paused the clients
            self._is_stopped = True
            if context.worker == 0:
                return Wait(min(end_ns, now_ns + int(POLL_S * SECOND_NS)))
            return Wait(now_ns + int(STOPPED_POLL_S * SECOND_NS))

        rate = pace.rate_at(now_ns / SECOND_NS)
        if self._is_stopped or rate > self._throttle.rate:  # the other clients sleep, and know nothing of this
            self._is_stopped = False
            pace.wake_clients()
        self._throttle.rate = rate
        source = self._throttle if self._is_always_throttled or rate < config.rate else self._at_full_rate
        if pace.growth and pace.growth.has_calls:
            source = Growing(pace.growth, source)
        if pace.player:
            action = pace.player.next(context, source)
        elif pace.steering:
            action = pace.steering.next(context, source.next)
        else:
            action = source.next(context)
        if type(action) is Call:
            pace.traffic.calls += 1
        elif type(action) is Wait and action.until_ns > end_ns and _watches_for_end(context, action):
            return shared_wait(end_ns, action.early)
        return action


def _watches_for_end(context: Context, wait: Wait) -> bool:
    """Return whether a wait is cut off at the run's present end. The first client does that, and wakes the others."""
    return context.worker == 0 or wait.until_ns >= FOREVER_NS
