"""The background jobs that check during a run that replicas agree and catch up."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from typing import Final

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.protocols import Client
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.evidence.canaries import opened
from kingslayer.harness.cluster.evidence.replicas.catch_up import NUDGE_S, POLL_S, CatchUpWait
from kingslayer.harness.cluster.evidence.replicas.evidence import ReplicaRecorder, index_in
from kingslayer.harness.cluster.evidence.replicas.logs import ReplicaLogs
from kingslayer.harness.cluster.evidence.replicas.polling import DigestPoller
from kingslayer.harness.cluster.evidence.spare_state import CALL_S
from kingslayer.harness.run.runner import Job, Run
from kingslayer.harness.run.signals.hooks import limited
from kingslayer.history.op import CATCH_UP
from kingslayer.nemesis.nemesis import Nemesis
from kingslayer.options.config import RunConfig
from kingslayer.workloads.data.canaries import VALUE
from kingslayer.workloads.holds.kept import kept_script_of, spare_hold
from kingslayer.workloads.workload import Workload, traits_of

BOUND_S: Final = 25.0
"""How long a lagging replica may make no progress. The duration of the longest fault is added to it.

The bound is generous, because leaders may back off for ten seconds or more.
"""
BOUND_FAILOVERS: Final = 10
"""The bound is at least this many failover times, because a system with slow elections also retries slowly."""
_ALLOW_SPARE_REGISTER: Final = ("set", "append", "task-claim", "queue")
"""The workloads during which the harness may write a spare register, to make a lagging replica catch up.

The list matters only for workloads that have neither a canary nor spare holds.
"""


class ReplicaWatch:
    """Compares the replicas throughout a run, and checks that they catch up while the clients are stopped.

    Args:
        client: returns an unopened client of the workload for a node.

    Attributes:
        has_found: whether a replica was found to be stuck.
    """

    def __init__(
        self,
        run: Run,
        cluster: Cluster,
        config: RunConfig,
        faults: Nemesis | None,
        workload: Workload,
        client: Callable[[str], Client],
    ) -> None:
        self._run = run
        self._cluster = cluster
        self._config = config
        self._faults = faults
        self._workload = workload
        self._client = client
        canary = traits_of(workload).canary
        may_write_register = config.workload in _ALLOW_SPARE_REGISTER and VALUE.facet in cluster.system.facets
        self._canary = VALUE if canary is None and may_write_register else canary
        self._evidence = ReplicaRecorder(run.recorder)
        self._poller = DigestPoller(cluster, self._evidence, self._slowdown)
        self._logs = ReplicaLogs(cluster, self._evidence)
        self._waiting = asyncio.Lock()
        self._numbers = itertools.count()
        self._has_indexes = False
        self.has_found = False
        self._unfinished: CatchUpWait | None = None
        self._unproved_revision: int | None = None

    async def jobs(self, *, has_idle: bool) -> list[Job]:
        """Return the background jobs that monitor the replicas.

        `has_idle` says whether the schedule pauses the clients with the fault `idle`, which adds a catch-up check.
        """
        jobs: list[Job] = []
        if len(self._cluster.names) > 1:
            await self._find_index_source()
            if self._cluster.has_digest:
                jobs.append(self._poller.run())
            if self._reads_logs():
                jobs.append(self._logs.run())
        if has_idle:
            jobs.append(self._after_idle())
        return jobs

    async def _find_index_source(self) -> None:
        """Find out whether the nodes report applied indexes: in their statuses, or else in their digests."""
        if self._cluster.has_status:
            initial = await self._status_indexes()
            self._evidence.has_indexes = bool(initial)
            if not (self._cluster.has_digest or self._cluster.info.is_described):
                # This system's `revision` may be any counter. `_are_comparable` later tests it against this value.
                self._unproved_revision = max(initial.values(), default=None)
        self._has_indexes = self._evidence.has_indexes or bool(await self._indexes())

    async def catch_up(self) -> None:
        """Wait until every replica has caught up. The clients must be stopped."""
        longest_fault_s = self._faults.longest_s if self._faults else 0
        bound_s = max(BOUND_S, BOUND_FAILOVERS * self._cluster.info.failover_s) + longest_fault_s
        bound_s *= self._slowdown()

        async with self._waiting:
            is_needed = self._has_indexes and not self.has_found  # one stuck replica decides the verdict
            if not (is_needed and await self._are_comparable()):
                return

            # The harness can make an extra write only as a canary or as a hold.
            nudge = self._nudge if self._canary or kept_script_of(self._workload) else None
            names = tuple(self._cluster.serving)
            wait = CatchUpWait(names, self._run.recorder, self._logs, self._indexes, nudge, self._is_disturbed, bound_s)
            behind = await wait.run()
            self.has_found = any(lag.is_stuck for lag in behind)
            # A replica that is behind but not proved stuck may only need one more write; see `catch_up_after_write`.
            self._unfinished = wait if behind and not self.has_found else None

    async def catch_up_after_write(self) -> None:
        """Wait again for the replicas that `catch_up` left behind, now that clients have made the final change."""
        if self._unfinished:
            await self._unfinished.run(was_written=True)

    async def begin_anew(self) -> None:
        """Process the log lines so far, and compare nothing later with what came before. A restore begins or ends."""
        if self._reads_logs():
            await self._logs.read()
        self._logs.forget()
        self._poller.forget()

    async def close(self) -> None:
        """Process the remaining log lines, and record how many checksums matched between the replicas."""
        if self._reads_logs():
            await self._logs.read()
        self._evidence.close()

    async def _are_comparable(self) -> bool:
        """Return whether the indexes of different nodes count the same thing.

        The `revision` of a Python system without digests may be any counter. It is taken for an applied index once it
        has grown, and two nodes have the same highest one.
        """
        for _ in range(round(NUDGE_S / POLL_S)):
            if self._unproved_revision is None:
                break
            top_two = sorted((await self._status_indexes()).values())[-2:]
            if len(top_two) == 2 and top_two[0] == top_two[1] > self._unproved_revision:
                self._unproved_revision = None
            else:
                await asyncio.sleep(POLL_S)
        return self._unproved_revision is None

    def _reads_logs(self) -> bool:
        """Return whether the logs have anything of use: snapshots of lagging replicas, digests or elections."""
        return bool(self._has_indexes or self._cluster.info.digest_lines or self._cluster.info.leader_lines)

    async def _after_idle(self) -> None:
        """Whenever the fault `idle` has left the clients stopped, check that replicas catch up, and resume them."""
        stops = self._cluster.traffic.stops
        while True:
            await asyncio.sleep(POLL_S)
            if self._faults and self._faults.has_failed_heal():  # no undisturbed time will come
                stops.discard(CATCH_UP)
            if CATCH_UP in stops and not self._is_disturbed():
                await self.catch_up()
                stops.discard(CATCH_UP)

    def _is_disturbed(self) -> bool:
        return bool(self._faults and self._faults.active())

    def _slowdown(self) -> float:
        """Return the factor by which this machine's overload extends waits. Virtual time ignores the load."""
        return 1.0 if recovery.is_virtual(self._config) else recovery.slowdown()

    async def _status_indexes(self) -> dict[str, int]:
        """Return the revision in each node's status. Nodes that fail or report none are left out."""
        names = self._cluster.serving
        answers = zip(
            names, await asyncio.gather(*map(self._cluster.status, names), return_exceptions=True), strict=True
        )
        return {
            name: status.revision
            for name, status in answers
            if isinstance(status, NodeStatus) and status.revision is not None
        }

    async def _indexes(self) -> dict[str, int]:
        """Return each node's applied index, from its status or else its digest.

        Logs and sparse digests are not used, because they may lag behind the node.
        """
        if self._evidence.has_indexes:
            return await self._status_indexes()
        if not self._cluster.has_digest or self._cluster.info.sparse_digests:
            return {}
        digests = await self._poller.ask(self._cluster.serving)
        indexes = {name: index_in(digest.at) for name, digest in digests.items()}
        return {name: index for name, index in indexes.items() if index is not None}

    async def _nudge(self) -> bool:
        """Write once, because some followers learn of a commit only with the next entry. Return whether it worked."""
        cluster = self._cluster
        config = self._config
        number = next(self._numbers)
        leader = await cluster.leader() if cluster.has_status else None
        # If no leader is known, each attempt tries the next node.
        node = leader or cluster.serving[number % len(cluster.serving)]
        key = f"nudge{number}"
        try:
            if canary := self._canary:
                async with opened(cluster.facet(config.facet(canary.facet), node, config.options)) as facet:
                    await limited(CALL_S, canary.store, facet, key)
            else:
                async with opened(self._client(node)) as client:
                    await limited(CALL_S, client.invoke, spare_hold(self._workload, key))
        except Exception:  # a client may raise anything; the wait tries again
            return False
        return True
