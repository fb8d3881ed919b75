"""Boots the cluster of a run, and measures what its plan depends on. It plans nothing.

A measurement that leaves traces is followed by a new boot, so that the history can explain all that the nodes show.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from kingslayer.api.errors import ClusterError, ContractError
from kingslayer.api.protocols import Client
from kingslayer.harness.cluster.boot_crashes import CrashedAtBoot, crashes_in_boot
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving import lease_key, rounds, takeover
from kingslayer.harness.cluster.driving.aim import Aim
from kingslayer.harness.cluster.driving.capacity import CapacityProbe
from kingslayer.harness.cluster.driving.failover import measure_failover
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.evidence import logs, node_checks, recovery
from kingslayer.harness.cluster.planning.measurements import Holds, Measurements, Setup, Survey
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.run.signals.interrupt import unless
from kingslayer.harness.run.store import NODES
from kingslayer.history.effects import GROW, Effect
from kingslayer.nemesis import FAMILIES, parts_for
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER
from kingslayer.nemesis.scenarios.over_store import Round
from kingslayer.options.config import RunConfig
from kingslayer.reports.words import amount
from kingslayer.workloads import Workload
from kingslayer.workloads.growth import Capacity, Growth
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import traits_of


class ScratchWorkload(NamedTuple):
    """A workload whose operations are not recorded, and the function that makes its client for a node."""

    workload: Workload
    client: Callable[[str], Client]


class Measuring:
    """The start of one run's cluster. Call `boot`, and then `probe_capacity` and `measure`.

    Args:
        facets: those that the run's workloads use.
        families: those of the faults that the run may inject.

    Attributes:
        aim: knows the leader after `measure`, as far as anybody does.
    """

    aim: Aim

    def __init__(
        self,
        run: Run,
        cluster: Cluster,
        config: RunConfig,
        setup: Setup,
        survey: Survey,
        facets: Sequence[str],
        families: Collection[str],
    ) -> None:
        self._run = run
        self._cluster = cluster
        self._config = config
        self._setup = setup
        self._survey = survey
        self._facets = facets
        self._families = families
        self._boot_s = 0.0

    async def boot(self) -> None:
        """Boot the system. If that fails, save the logs and say how the servers ended."""
        begin_s = now_s()
        await self._boot_anew()
        self._boot_s = now_s() - begin_s

    async def probe_capacity(self, make_scratch: Callable[[], ScratchWorkload], workload: Workload) -> Growth | None:
        """If the state is to grow, find the server's limits. Return None if it is not to grow, or cannot."""
        run = self._run
        steps = [step for step in self._setup.drafted.steps if step.kind == GROW]
        bulk = traits_of(workload).bulk
        if not steps or bulk is None:
            return None

        if item_bytes := getattr(self._cluster.system, "accepts_bytes", 0):
            return Growth(bulk, Capacity(bulk.parts[0], item_bytes), self._config.seed)

        scratch = make_scratch()
        probe = CapacityProbe(self._cluster, scratch.workload, scratch.client, self._boot_anew)
        capacity = await unless(run.stop, probe.capacity(steps))
        run.observer.phase(str(capacity or "the server takes no large keys or values, so its state cannot grow"))
        await self._boot_anew()
        return Growth(bulk, capacity, self._config.seed) if capacity else None

    async def measure(self, holds: Holds) -> Measurements:
        """Find the leader, and measure how long its replacement takes if the run's faults depend on that."""
        await self._find_leader()
        if self._cluster.watches_lease:
            await unless(self._run.stop, lease_key.show_matches(self._cluster, self._run.observer.phase))
        if self._cluster.topology.is_orchestrator:
            found_takeover = await self._find_takeover()
            failover_s = None
        else:
            found_takeover = None
            failover_s = await self._measure_failover()

        work_period_s = getattr(self._cluster.system, "work_period_s", 1.0)
        return Measurements(
            setup=self._setup,
            boot_s=self._boot_s,
            failover_s=failover_s,
            takeover=found_takeover,
            work_period_s=work_period_s,
            work_round=await self._measure_round(work_period_s),
            is_leader_unknown=self.aim.is_blind,
            holds=holds,
        )

    async def _find_leader(self) -> None:
        # Faults that repeat in episodes name nodes by role. Other faults use a guess only if the user gave patterns.
        has_episodes = any(step.episode for step in self._setup.drafted.steps)
        wants_leader = has_episodes or bool(self._families and self._cluster.info.leader_lines)
        self.aim = Aim(self._run, self._cluster, self._survey.aimed_scenario, wants_leader=wants_leader)
        await self.aim.look()

    async def _find_takeover(self) -> Takeover:
        """Return an orchestrator's declared takeover time, or else measure it."""
        run = self._run
        cluster = self._cluster
        found = Takeover(cluster.info.failover_s)
        awaits_takeover = any(step.successor and step.kind == "kill" for step in self._setup.drafted.steps)
        if len(cluster.serving) == 1 or not (self._survey.takeover or awaits_takeover):
            return found

        async def measure() -> Takeover:
            run.observer.phase("measuring how long a takeover takes")
            measured = await takeover.measure(cluster, self.aim.guess, run.folder.path, self._setup.omitted)
            if sentence := measured.sentence(cluster.info.lease):
                run.observer.phase(sentence)
            return measured

        if not found.seconds:
            found = await unless(run.stop, takeover.once_in_session(self._config, cluster, measure))
        if found.waited_in_vain_s:
            await logs.fetch_logs(cluster, run.folder, None, run.observer.warn)
            run.observer.warn(f"the logs of the nodes are in {run.folder.path / NODES}")
            raise takeover.NoTakeover(found.waited_in_vain_s, cluster.info.lease)
        if (run.folder.path / takeover.HISTORY).exists():
            await self._boot_anew()
            await self._find_leader()
        if found.settle_s:
            run.observer.phase(f"waiting {found.settle_s:g} s, until a standby can take over")
            await unless(run.stop, asyncio.sleep(found.settle_s))
        if found.advice:
            run.observer.warn(found.advice)
        return found

    async def _measure_round(self, work_period_s: float) -> Round | None:
        """Return the leader's round of queries if the run tests the fencing of nodes without clients."""
        holds_queries = self._survey.work_round and "query-pause" in self._families
        if not (holds_queries and self._cluster.info.fencing):
            return None
        leader = await self._cluster.leader()
        return await unless(self._run.stop, rounds.measure(self._cluster, leader, work_period_s)) if leader else None

    async def _measure_failover(self) -> float | None:
        """Return the result of `measure_failover` if the run has a scenario that counts in failovers."""
        if not self._survey.failover:
            return None

        failover_s = await unless(self._run.stop, measure_failover(self._cluster, self.aim.guess))
        # A server may distrust itself after a pause, as Sentinel does for 30 s. That must not be blamed on a name.
        scenario = self._survey.aimed_scenario
        if self._may_exit_after_pause() or (scenario and scenario.facts.addresses_change):
            await self._boot_anew()
            await self._find_leader()
        return failover_s

    def _may_exit_after_pause(self) -> bool:
        """Return whether a server may exit because it was paused to measure the failover time.

        Many electors exit when they find that they have lost the leadership. The history could not explain that exit.
        """
        cluster = self._cluster
        config = self._config
        was_paused = len(cluster.serving) >= NODES_FOR_FAILOVER
        may_exit = config.workload == LEADERSHIP or (cluster.info.stops_by_design and is_users(cluster.system))
        return was_paused and bool(may_exit) and not recovery.is_virtual(config)

    async def _boot_anew(self) -> None:
        """Boot the system without data. The suite's first run first tries the operations that later tests will need."""
        run = self._run
        cluster = self._cluster
        config = self._config
        folder = run.folder
        warn = run.observer.warn
        run.observer.phase(f"booting {config.system} {config.version} on {amount(config.nodes, 'node')}")
        begin_s = now_s()
        try:
            trial_only_facets = {*config.trial_facets} - {*self._facets}
            if trial_only_facets:  # facets may share keys, so the run needs a new boot
                await unless(run.stop, cluster.boot(facets=config.trial_facets, spares=config.spare))
            boot = cluster.boot(
                replaces_nodes=any(Effect.REPLACES_NODE in FAMILIES[name].effects for name in self._families),
                facets=self._facets,
                spares=config.spare,
                relays_statements="statement" in self._families,
                delays_flushes="flush_delay" in parts_for(self._families, lacks=()),
            )
            await unless(run.stop, boot)
        except (ClusterError, ContractError) as error:
            await logs.fetch_logs(cluster, folder, None, warn)
            await node_checks.tell_ends(cluster, warn)
            warn(f"the boot failed; the logs of the nodes are in {folder.path / NODES}")
            await cluster.check_programs()
            if crashes := await crashes_in_boot(cluster, begin_s):
                raise CrashedAtBoot(error, crashes, folder.path / NODES) from error
            raise
