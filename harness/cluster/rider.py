"""Runs several workloads on one cluster, under the same faults.

The first run is the *host*: it boots the cluster, injects the faults, and inspects the nodes. Each other run is a
*rider*. It has its own clients, keys, history and verdict, and copies the host's events about faults and nodes. So each
folder is that of an ordinary run, which is checked alone. Its `beside` names the other workloads, which a replay needs,
because their requests may have caused its failure.

- Each test plans the same faults when it is selected alone. A fault that waits for an acknowledged write waits for one
  of each workload, but only its own write counts for a test.
- A crash or a diverged replica fails all tests on the cluster. `shrink` drops the workloads that the bug does not need,
  even the run's own.
- The runs finish together, because the nodes are inspected once. If the session is killed, none has a verdict, and a
  resumed session repeats them all.
- The servers see each key with a suffix for its primitive, such as "xl" for locks. Tasks keep their ids.
- The workloads divide twice the rate of one run, unless the user sets a rate. Each lowers its share if the server is
  slow, and while scripts play between two faults.
- A run that ends as unknown or as an error is replaced by one on a cluster of its own, if the budget has time for that.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.generator import Generator, clients
from kingslayer.harness.cluster.boot_crashes import CrashedAtBoot
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.barrier import Stage
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.cluster.workload_subject import WorkloadSubject
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.observer import Observer, Quiet, Result
from kingslayer.harness.run.runner import Job, Run, Started
from kingslayer.harness.run.signals.interrupt import Interrupted, unless
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.store import HISTORY, NODES
from kingslayer.harness.run.worker import Drive
from kingslayer.history.history import History
from kingslayer.history.op import CANARY, END, EXCEPTION, FINAL, INJECT, READY, SCRIPT, STALL, TTL_LIMIT, WAIT, Op
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunRecord

_OF_WORKLOAD: Final = frozenset((CANARY, END, EXCEPTION, FINAL, SCRIPT, TTL_LIMIT, WAIT))
"""Each run records these events for itself."""


class Rider(WorkloadSubject):
    """A workload on the cluster of another run."""

    injects_faults = False

    def __init__(self, cluster: Cluster, draft: Draft, host: ClusterSubject, host_run: Run) -> None:
        super().__init__(cluster, draft, host.barrier)
        self._host = host
        self._host_run = host_run

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Wait until the host has planned its faults, and share them. Afterwards, copy its logs."""
        host = self._host
        try:
            await self._set_up_workload(run)
            await self._reach(Stage.HAS_SCHEDULE)
        except CrashedAtBoot as crash:
            with suppress(OSError):  # the host may have got no logs
                shutil.copytree(crash.logs, run.folder.path / NODES)
            yield self._record_crash(run, crash)
            return
        self.shared = host.shared

        run.recorder = self._host_run.recorder.branch(run.folder.path / HISTORY)
        self._recorder = run.recorder
        self._host_run.recorder.listeners.append(self._copy)
        await self._reach(Stage.HAS_HISTORY)
        yield self._started()

        await self._reach(Stage.COLLECTED)
        logs = self._host_run.folder.path / NODES
        if logs.exists():  # a stopped run may have had no time for them
            with run.stop.on_error():
                shutil.copytree(logs, run.folder.path / NODES)

    def _copy(self, op: Op) -> None:
        """Record an event of the host, unless it is about the host's own clients."""
        # Each run notices the stalls of the harness, and ends by probing the nodes with its own operations.
        is_of_probe = op.f == READY and self._host.is_inspected
        if op.f in _OF_WORKLOAD or op.process == STALL or is_of_probe:
            return
        if op.f == INJECT:
            self._routes.is_disturbed = True
        self._recorder.record(op.process, op.type, op.f, op.node, op.key, op.value, op.observed, op.error)

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Connect the clients, and return their jobs."""
        self._routes = drive.routes
        return await super().connect(run, drive)

    def generator(self, run: Run) -> Generator:
        """Return the operations of the workload. The workers of the nemesis stay idle."""
        operations = super().generator(run)
        return clients(operations) if self.faults else operations

    def shortened(self, run: Run, faults_done: int) -> float | None:
        """Follow the host."""
        return self._host.shortened(self._host_run, faults_done)

    async def finish(self, run: Run, drive: Drive) -> None:
        """Do the final operations and the probes at the same time as the host."""
        self._typical_load = self._pace.load.typical()
        if run.stop.is_set():
            return
        with suppress(Interrupted):
            await unless(run.stop, self._pace.certainty.unless_proved(self._pace.read_back()))
            await self._reach(Stage.SERVING)
            if not (run.stop.is_set() or self._pace.certainty.has_ended_wait):
                await self._final_phase(run, drive)

    async def _final_phase(self, run: Run, drive: Drive) -> None:
        late_nodes = self._host.late_nodes
        if late_nodes is None:  # the host's verdict is certain, so it has stopped waiting for the nodes
            self._pace.withhold_valid()
            return

        await self._do_final_operations(run, drive, late_nodes)
        await self._reach(Stage.INSPECTED)
        if self._seems_recovered(late_nodes):
            await self._probe_nodes(run, drive)
        await self._look_for_ttl_limit(run)

    def explained(self, summary: Summary, history: History, record: RunRecord) -> Summary:
        """Mark the summary as that of a rider."""
        return replace(super().explained(summary, history, record), is_rider=True)


class Host(ClusterSubject):
    """A run with the workloads of its option `beside`. They only add load, so their histories are not kept."""

    def __init__(self, cluster: Cluster, draft: Draft, others: Sequence[Draft]) -> None:
        super().__init__(cluster, draft)
        self._others = others
        cluster.separates_keys = True

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Boot the system, and record the riders' runs for as long as the block lasts."""
        self.riders = [Rider(self._cluster, other, self, run) for other in self._others]
        with TemporaryDirectory(prefix="kingslayer-") as scratch:
            try:
                async with asyncio.TaskGroup() as group:
                    for rider in self.riders:
                        group.create_task(Run(rider, Path(scratch), Quiet(), run.stop, report=None).record())
                    async with super().running(run) as started:
                        yield started
            except ExceptionGroup as failures:
                raise failures.exceptions[0] from None


async def run_together(
    cluster: Cluster, drafts: Sequence[Draft], store: Path, observer: Observer, stop: Stop
) -> list[Result | Exception]:
    """Execute runs on one cluster. Return the result of each, or the failure that ended it before any anomaly.

    Raises:
        UsageError: the runs have planned different faults.
        Exception: the cluster does not start.
    """
    first, *others = (draft.among(drafts) for draft in drafts)
    if any(other.schedule != first.schedule for other in others):
        raise UsageError("runs with different faults cannot share a cluster")

    cluster.separates_keys = True
    host = ClusterSubject(cluster, first)
    host_run = Run(host, store, observer, stop, report=write_report)
    host.riders = [Rider(cluster, other, host, host_run) for other in others]
    runs = [host_run, *(Run(rider, store, observer, stop, report=write_report) for rider in host.riders)]
    try:
        async with asyncio.TaskGroup() as group:
            recordings = [group.create_task(run.record()) for run in runs]
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None

    results: list[Result | Exception] = []
    for run, recording in zip(runs, recordings, strict=True):
        try:
            results.append(await run.check(recording.result()))
        except Exception as failure:  # another run may still have an anomaly to report
            results.append(failure)
    return results
