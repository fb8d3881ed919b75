"""One run on a cluster: boot, run clients and faults, heal, read the final state, fetch logs, check and store."""

from __future__ import annotations

import asyncio
import platform
import time
import warnings
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from random import Random
from typing import Any, Final, Protocol

import msgspec

from kingslayer import nemesis
from kingslayer.checkers import of_every_run
from kingslayer.checkers.every_run.recovery import BOUND_S
from kingslayer.config import RunConfig, RunRecord, Schedule
from kingslayer.errors import ClusterError, ContractError, HarnessError, describe
from kingslayer.generator import Generator, clients, sequence, stagger, time_limit
from kingslayer.generator import nemesis as with_nemesis
from kingslayer.harness.cluster import aftermath, recovery
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.node_checks import (
    compare_conditions,
    compare_data,
    conditions,
    fetch_logs,
    record_ends,
    tell_ends,
)
from kingslayer.harness.run import store as files
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.stalls import record_own_stalls, record_stalls_of_nodes
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.run.worker import Drive
from kingslayer.harness.signals.hooks import END_S, is_users
from kingslayer.harness.signals.interrupt import Interrupted, interruptible, unless
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.signals.watchdog import Watchdog
from kingslayer.history import History, HistoryWarning
from kingslayer.nemesis.schedule.follow import follow, workers_needed
from kingslayer.op import END, FINAL, RUN, STATUS, EventType
from kingslayer.protocols import Client
from kingslayer.reports.words import amount
from kingslayer.verdict import Summary
from kingslayer.workloads import Workload
from kingslayer.workloads.workload import stuck_after_s

STATUS_POLL_S: Final = 0.25
PROGRESS_S: Final = 1.0
RECOVER_S: Final = BOUND_S + 1.0
"""How long nodes may take to serve again, besides the length of the longest fault. The checker needs BOUND_S."""
FINAL_S: Final = 15.0
CLIENT_PROCESSES: Final = 4


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a run is.

    Attributes:
        seconds: since the clients started.
        limit_s: how long the clients run in all.
        clients: number of the clients' events so far, by type.
        faults: kinds of the active faults.
    """

    seconds: float
    limit_s: float
    clients: Mapping[EventType, int]
    faults: Sequence[str]


class Observer(Protocol):
    """Receives the progress of a run, to show it."""

    def phase(self, text: str) -> None:
        """Receive what begins now."""

    def progress(self, progress: Progress) -> None:
        """Receive how far the run is, every PROGRESS_S."""

    def warn(self, text: str) -> None:
        """Receive a problem that does not end the run."""

    def verdict(self, result: Result) -> None:
        """Receive the result as soon as it is known. Report and end of the machines follow."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a run: its folder in the store, its history, the verdict, and what was run."""

    folder: RunFolder
    history: History
    summary: Summary
    record: RunRecord


@dataclass(frozen=True, slots=True)
class Run:
    """One run on a cluster.

    Args:
        cluster: its machines are running.
        config: with all defaults filled in.
        workload: created for this run.
        schedule: of the faults.
        store: folder of all runs.
        observer: receives the progress.
        stop: ends the run early. Faults are still healed, and the history is checked and stored.
        has_report: whether report.html is written.
    """

    cluster: Cluster
    config: RunConfig
    workload: Workload
    schedule: Schedule
    store: Path
    observer: Observer
    stop: Stop
    has_report: bool = True

    async def execute(self) -> Result:
        """Do the run, and check what was recorded, whatever ended the run.

        Raises:
            Exception: the system does not start; or a part of the run failed, and no anomaly was found before.
        """
        config = self.config
        folder = RunFolder.create(self.store, config.name())
        self.observer.phase(f"booting {config.system} {config.version} on {amount(config.nodes, 'node')}")
        try:
            await unless(self.stop, self.cluster.boot())
        except (ClusterError, ContractError):
            await fetch_logs(self.cluster, folder, None, self.observer.warn)
            await tell_ends(self.cluster, self.observer.warn)
            self.observer.warn(f"the boot failed; the logs of the nodes are in {folder.path / files.NODES}")
            await self.cluster.check_programs()
            raise
        recorder = Recorder(folder.path / files.HISTORY)
        record = self._about(folder, recorder)
        if record.settings:
            self.observer.phase(f"settings: {', '.join(f'{name}={value}' for name, value in record.settings.items())}")
        folder.write_json(files.RUN, record)
        folder.write_json(files.SCHEDULE, self.schedule)
        with self.stop.on_error(), closing(recorder):
            await self.record(folder, recorder)
        self.observer.phase("checking the history")
        with Watchdog.computing():
            result = self._judge(folder, record)
            conclude(result, self.stop, self.observer, has_report=self.has_report)
        return result

    async def record(self, folder: RunFolder, recorder: Recorder) -> None:
        """Record all events of the run. The last one says what ended it."""
        with self.stop.on_error():
            await self._drive(recorder)
        with self.stop.on_error():
            await self._soon(record_ends(self.cluster, recorder))
            await self._soon(record_stalls_of_nodes(self.cluster, recorder))
            await self._soon(fetch_logs(self.cluster, folder, recorder, self.observer.warn))
        record_end(recorder, self.stop)

    def _judge(self, folder: RunFolder, record: RunRecord) -> Result:
        """Check the history as it was stored."""
        start = time.perf_counter()
        failure = self.stop.error
        try:
            with warnings.catch_warnings(action="ignore", category=HistoryWarning):  # `failure` says why it is cut off
                history = folder.history()
            summary = judge(
                history,
                (*self.workload.checkers(), *of_every_run()),
                errors=() if failure is None else (_message(failure),),
                interrupted=self.stop.is_set() and failure is None,
                parse_s=time.perf_counter() - start,
                seed=self.config.seed,
                store=folder.path,
                warn=self.observer.warn,
            )
        except HarnessError as error:  # the history may be empty
            raise failure or error from None
        if summary.verdict == "invalid" and is_users(self.cluster.system):
            summary = msgspec.structs.replace(summary, reasons=(*summary.reasons, self._doubt()))
        return Result(folder, history, summary, record)

    def _doubt(self) -> str:
        """Say how to find out whether the user's clients are to blame."""
        command = f"`kingslayer try {self.config.system}`"
        return f"clients that send a request twice can cause anomalies, too: {command} shows whether yours do"

    def _about(self, folder: RunFolder, recorder: Recorder) -> RunRecord:
        cluster = self.cluster
        return RunRecord(
            config=self.config,
            name=folder.path.parent.name,
            started=folder.path.name,
            nodes={node.name: node.ip for node in cluster.nodes.values()},
            versions={
                "kingslayer": version("kingslayer"),
                "python": platform.python_version(),
                "kernel": platform.release(),
                "backend": cluster.backend.describe(),
                cluster.system.name: cluster.system.version,
                **getattr(cluster.system, "builds", {}),
            },
            settings=getattr(cluster.system, "drawn", {}),
            schedule=self.schedule,
            epoch_ns=time.time_ns() - recorder.now_ns(),
        )

    async def _drive(self, recorder: Recorder) -> None:
        config, cluster = self.config, self.cluster
        watcher = nemesis.MomentWatcher(cluster.nodes, cluster.system.logs)
        faults = nemesis.Nemesis(cluster, watcher) if self.schedule.steps else None
        before = await conditions(cluster) if faults is not None else {}
        await recovery.look(cluster, recorder, self.observer.warn)
        await cluster.start_clients(self._client_processes(), config)
        random = Random(config.seed)  # noqa: S311 - reproducible, not secret
        drive = Drive(
            recorder,
            cluster.names,
            self._client,
            faults,
            config.concurrency,
            config.op_timeout_s,
            workers_needed(self.schedule),
        )
        jobs = [self._tell(recorder, faults), record_own_stalls(recorder)]
        if cluster.has_status:
            jobs += [self._watch(name, recorder, watcher) for name in cluster.names]
        jobs += [node.lost() for node in cluster.nodes.values()]
        jobs += [process.lost() for process in cluster.clients.values()]
        background = [asyncio.create_task(self._in_background(job)) for job in jobs]
        try:
            clients = f"{config.concurrency} clients for {config.time_limit_s:g} s"
            self.observer.phase(f"running {clients}, seed {config.seed}; operations per second, by outcome:")
            with self.stop.on_error():
                await drive.run(self._main(), random, self.stop)
            await self._heal(drive, faults, random)
            if faults is not None and not (self.stop.is_set() and faults.active()):
                await self._soon(compare_conditions(cluster, before, recorder))
            if not self.stop.is_set():
                await self._finally(drive, recorder, random, faults)
        except Exception as error:  # after a cancellation the machines are removed, which heals them too
            self.stop.fail(error)
            if faults is not None:
                await self._soon(faults.heal_all())
        finally:
            for task in background:
                task.cancel()
            await asyncio.wait(background, timeout=2 * END_S)
            await drive.close()
            await cluster.end_clients()

    async def _in_background(self, job: Coroutine[Any, Any, None]) -> None:
        """Do a job beside the run. If it fails, the run ends: without it, something would go unnoticed."""
        with self.stop.on_error():
            await job

    def _client_processes(self) -> int:
        """Return the number of client processes. The fault `freeze` needs some, even if none were asked for."""
        frozen = any(step.kind == "freeze" for step in self.schedule.steps)
        return self.config.client_processes or frozen * CLIENT_PROCESSES

    def _main(self) -> Generator:
        config = self.config
        mix = self.workload.generator()
        paced = stagger(1 / config.rate, mix) if config.rate > 0 else mix
        limited = time_limit(config.time_limit_s, paced)
        return with_nemesis(follow(self.schedule), limited) if self.schedule.steps else limited

    async def _heal(self, drive: Drive, faults: nemesis.Nemesis | None, random: Random) -> None:
        """Heal the faults that are still active after an early stop."""
        if faults is not None and (left := faults.active()):
            self.observer.phase("healing")
            await self._soon(drive.run(with_nemesis(sequence(left)), random, asyncio.Event()))

    async def _soon(self, work: Coroutine[Any, Any, object]) -> None:
        """Await `work`. Once the run is stopped, it gets little time."""
        with suppress(Interrupted):
            await unless(self.stop, work, last=True)

    async def _finally(self, drive: Drive, recorder: Recorder, random: Random, faults: nemesis.Nemesis | None) -> None:
        self.observer.phase("waiting for every node to serve, then doing the final operations")
        patience_s = RECOVER_S + (0.0 if faults is None else faults.longest_s)
        healed = faults is None or not faults.active()
        try:
            waiting = recovery.recover(self.cluster, recorder, patience_s, healed, self.observer.phase)
            late = await unless(self.stop, waiting)
        except Interrupted:
            return
        final = drive.last_phase(self.workload.final(), FINAL_S, stuck_after_s(self.workload))
        recorder.record(RUN, "invoke", FINAL, None, None, {"late": late, "nodes": len(self.cluster.names)})
        await drive.run(clients(final) if self.schedule.steps else final, random, self.stop)
        if not self.stop.is_set():
            recorder.record(RUN, "ok", FINAL, None, None, None)
            await compare_data(self.cluster, recorder)
            if faults is not None and healed and not late:
                with suppress(Interrupted):
                    await unless(self.stop, aftermath.watch(self.cluster, recorder))

    def _client(self, node: str) -> Client:
        config = self.config
        names = map(config.facet, self.workload.facets)
        return self.workload.client(*(self.cluster.facet(name, node, config.options) for name in names))

    async def _watch(self, name: str, recorder: Recorder, watcher: nemesis.MomentWatcher) -> None:
        """Record a node's status again and again, and pass it on to faults that wait for a moment."""
        process = f"{STATUS}:{name}"
        while True:
            recorder.record(process, "invoke", STATUS, name, None, None)
            try:
                status = await self.cluster.status(name)
            except Exception as error:  # a node under faults may answer with anything, or not at all
                recorder.record(process, "info", STATUS, name, None, None, error=str(error) or type(error).__name__)
                if is_users(self.cluster.system):
                    recorder.exception(STATUS, name, error)
            else:
                recorder.record(process, "ok", STATUS, name, None, msgspec.to_builtins(status))
                watcher.report(name, status)
            await watcher.pause(STATUS_POLL_S)

    async def _tell(self, recorder: Recorder, faults: nemesis.Nemesis | None) -> None:
        told = 0
        while True:
            await asyncio.sleep(PROGRESS_S)
            for text in recorder.exceptions[told:]:
                self.observer.warn(text)
            told = len(recorder.exceptions)
            active = [] if faults is None else faults.verified()
            seconds = recorder.now_ns() / 1e9
            self.observer.progress(Progress(seconds, self.config.time_limit_s, dict(recorder.clients), active))


def record_end(recorder: Recorder, stop: Stop) -> None:
    """Record the last event of a run, which says what ended it."""
    if stop.error is not None:
        recorder.record(RUN, "fail", END, None, None, None, error=_message(stop.error))
    else:
        recorder.record(RUN, "info" if stop.is_set() else "ok", END, None, None, None)


def conclude(result: Result, stop: Stop, observer: Observer, *, has_report: bool = True) -> None:
    """Tell the verdict, and store it with its report.

    Raises:
        Exception: the failure that ended the run, unless an anomaly was found.
    """
    failure = stop.error if result.summary.verdict != "invalid" else None
    if failure is None:  # nothing that fails from now on hides this verdict
        stop.exit_code = result.summary.exit_code
        observer.verdict(result)
    stored = _store(result, observer, has_report)
    if failure is not None:
        if stored:
            observer.warn(f"the run failed; {result.folder.path / files.REPORT} shows what happened until then")
        raise failure


def _store(result: Result, observer: Observer, has_report: bool) -> bool:
    """Store verdict and report, and return whether that was possible. A signal ends the work on the report."""
    path = result.folder.path
    try:
        result.folder.write_json(files.VERDICT, result.summary)
        if has_report:
            with interruptible():
                write_report(result.folder, result.history, result.summary)
    except KeyboardInterrupt:
        observer.warn(f"stopped before the report was written; write it with `kingslayer report {path}`")
    except Exception as error:
        observer.warn(f"{path} is incomplete: {describe(error)}")
    else:
        return True
    return False


def _message(error: Exception) -> str:
    """Return an error for the history and the verdict, without its hint."""
    return error.message if isinstance(error, HarnessError) else describe(error)


def write_report(folder: RunFolder, history: History, summary: Summary) -> Path:
    """Write the HTML report of a run, and return its path."""
    from kingslayer.reports.html import render  # jinja2 is heavy

    return folder.write(files.REPORT, render(folder.record(), history, summary, folder.logs()))
