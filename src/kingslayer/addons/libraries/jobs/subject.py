"""A whole job queue as the subject of a run."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.libraries.job import WORKER
from kingslayer.addons.libraries.job_checkers.runs import SUBMIT
from kingslayer.addons.libraries.jobs.criteria import Settings, criteria
from kingslayer.addons.libraries.jobs.ledger import OVERDUE_S, JobLedger
from kingslayer.addons.libraries.jobs.runs import ASK_S, WARM_UP, JobRuns
from kingslayer.addons.libraries.jobs.submitter import Submitter
from kingslayer.addons.libraries.jobs.workers import WorkerProcess
from kingslayer.addons.libraries.shared.checks import current_test
from kingslayer.addons.libraries.shared.commands import SERVER, last_words
from kingslayer.addons.libraries.shared.faults import chosen, planned, traffic_of, worker_faults
from kingslayer.addons.libraries.shared.scripts import ScriptPerWorker
from kingslayer.addons.libraries.shared.served import FolderOf, Served, nemesis_of, server_faults, serving
from kingslayer.addons.libraries.shared.server import Address, Server, addressed
from kingslayer.addons.libraries.shared.server_cluster import cluster_of
from kingslayer.api.errors import ContractError, UsageError, describe
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.processes.daemon import Daemon
from kingslayer.generator import Generator, Script, clients
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.runner import Job, Run, Started, Subject
from kingslayer.harness.run.signals.hooks import TookTooLong, limited
from kingslayer.harness.run.signals.interrupt import unless
from kingslayer.harness.run.store import NODES
from kingslayer.harness.run.worker import Drive
from kingslayer.history.op import CLIENT, ENDED, Call
from kingslayer.nemesis.roles import CANCEL, STOP_WORKER
from kingslayer.options.config import RunConfig, RunRecord
from kingslayer.platforms.needs import require_linux

START_S: Final = 45.0
"""How long a worker may take from its start to its first job."""
FAULT_SHARE: Final = 0.6
"""The part of the interval for which a fault lasts at least."""


@dataclass
class QueueSubject(Subject):
    """One client that submits jobs, and the queue's own worker processes.

    Args:
        submit: the user's function.
        command: the command line of a worker.
        config: its `nemesis` has the user's names of faults.
        settings: what else the user gave.
        server: the server of the queue; None if it has none.
        may_go_on: whether the time limit grows until each fault has had its turns.
        cwd: the folder in which the workers run; by default the current one.
    """

    submit: Callable[..., Any]
    command: Sequence[str]
    config: RunConfig
    settings: Settings
    server: Server | None
    may_go_on: bool = False
    cwd: Path | None = None
    has_workers = True

    def __post_init__(self) -> None:
        require_linux("a test of a job queue")
        self.test = current_test()
        self._cluster = cluster_of(self.server, self.config.seed)

    def name(self) -> str:
        """Return the name of the queue, and what is checked."""
        return f"{self.config.system}-{self.config.workload}"

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Plan the faults, start the server and the workers, and wait until they run jobs."""
        names = self.settings.workers
        fault_duration_s = FAULT_SHARE * self.config.interval_s
        self._plan([CLIENT, *names], fault_duration_s)
        path = self._path()
        self._run = run
        self._has_begun = False
        self._served: Served | None = None
        self._ledger = JobLedger(names, lambda: run.recorder.now_ns() / 1e9, self.settings.patience)
        self._runs = JobRuns(run, self._ledger, self.settings.longest_job)
        workers = self._runs.workers
        workers.pause_s = fault_duration_s

        async with AsyncExitStack() as stack:
            if self.server:
                serve = serving(self.server, [CLIENT, *names], FolderOf(run), self._cluster)
                self._served = await unless(run.stop, stack.enter_async_context(serve))
                workers.relays = self._served.relays
                self._ledger.traffic = traffic_of(self.schedule, self._served.relays)

            # The stack unwinds in reverse, so the workers are stopped only after the recording of jobs has ended.
            daemons = await stack.enter_async_context(AsyncExitStack())
            await stack.enter_async_context(self._runs.listening())
            await unless(run.stop, self._begin())
            for name in names:
                daemon = Daemon(self._command_of(name, path), self._log(name), cwd=self.cwd)
                daemons.push_async_callback(daemon.close)
                workers.nodes[name] = WorkerProcess(name, daemon)
                stack.callback(asyncio.create_task(self._keep(workers.nodes[name])).cancel)

            await unless(run.stop, self._warm_up())
            self._has_begun = True
            yield Started(
                {CLIENT: "submits jobs"} | dict.fromkeys(names, "a worker"),
                nemesis_of(workers, self._served) if self.schedule.steps else None,
                versions=self._cluster.versions if self._cluster else {},
                settings=msgspec.to_builtins(self.settings),
            )

    def _plan(self, slots: Sequence[str], fault_duration_s: float) -> None:
        """Plan the faults, and set `config` and `schedule`. An empty reason marks a fault family as possible."""
        why_impossible = worker_faults(in_processes=True, is_async=False) | server_faults(self.server)
        why_impossible |= {
            STOP_WORKER: "",
            CANCEL: "kingslayer cannot cancel a job, because the queue is what calls it",
        }
        config = replace(self.config, nemesis=tuple(chosen(self.config.nemesis, why_impossible)))
        self.config, self.schedule = planned(
            config, slots, fault_duration_s, may_go_on=self.may_go_on, server=self.server
        )

    def _path(self) -> str:
        """Return the workers' PATH, and check that their program exists.

        The PATH begins with the folder of this Python, as in an activated virtual environment.
        """
        path = os.pathsep.join((str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)))
        program = self.command[0]
        executable = Path(self.cwd or "").absolute() / program if "/" in program else program
        if not shutil.which(executable, path=path):
            raise UsageError(f"the workers cannot start: there is no program {program!r}")
        return path

    def _address(self, slot: str) -> list[Address]:
        """Return the slot's address of the server as a list of one; an empty list if there is no server."""
        return [self._served.address(slot)] if self._served else []

    def _command_of(self, name: str, path: str) -> list[str]:
        words = self.command
        variables = [f"PATH={path}", f"{WORKER}={name}"]
        for address in self._address(name):
            words = addressed(words, address)
            variables.append(f"{SERVER}={address}")
        return ["env", *variables, *words]

    def _log(self, name: str) -> Path:
        return self._run.folder.path / NODES / name / "worker.log"

    async def _keep(self, worker: WorkerProcess) -> None:
        """Keep a worker running. An error in doing so ends the run."""
        with self._run.stop.on_error():
            await worker.keep(self._ended)

    def _ended(self, name: str, code: int) -> None:
        """Record that a worker has ended by itself. Before its first job, that ends the run."""
        if self._has_begun:
            value = {"time_ns": self._run.recorder.now_ns(), "code": code}
            self._run.recorder.record(f"{ENDED}:{name}", "ok", ENDED, name, None, value)
            self._ledger.disturbed([name])
        elif name not in self._ledger.ready:
            raise ContractError(f"the worker {name} {how_ended(code)} before its first job{self._last_words(name)}")

    def _last_words(self, name: str) -> str:
        """Return the end of a worker's log and the log's path, for an error message; "" if the log is empty."""
        log_tail = last_words(self._log(name).read_bytes())
        return log_tail and f"{log_tail} (see {self._log(name)})"

    async def _begin(self) -> None:
        """Do what must come before the start of the workers."""

    async def _warm_up(self) -> None:
        """Submit jobs until each worker has run one.

        Some workers may be on standby, so the wait ends at most `patience` after the first worker is ready.

        Raises:
            ContractError: no job runs, `submit` fails, or the client or a worker bypasses its relay.
        """
        names = self.settings.workers
        ready = self._ledger.ready
        client = self.client(CLIENT)
        end_s = time.monotonic() + START_S
        number = 0
        await client.open()
        try:
            while len(ready) < len(names) and time.monotonic() < end_s:
                number += 1
                await self._submit_first(client, f"{WARM_UP}{number}")
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._runs.warmed_up(number - 1), OVERDUE_S)
                await asyncio.sleep(ASK_S)
                end_s = min(end_s, time.monotonic() + self.settings.patience) if ready else end_s
        finally:
            await client.close()
        if not ready:
            what = f"no worker called run_job within {START_S:g} s{self._last_words(names[0])}"
            raise ContractError(
                what,
                "make the job call kingslayer.run_job, and check that submit sends it to the "
                "queue that the workers read",
            )
        if self._served:
            for slot in (CLIENT, *sorted(ready)):
                self._served.require_used(slot)

    async def _submit_first(self, client: Submitter, job: str) -> None:
        """Submit a job before any fault. A failure is then a mistake in the user's function, and ends the run."""
        try:
            await limited(START_S, client.invoke, Call(SUBMIT, job, job))
        except Exception as error:
            what = error if isinstance(error, TookTooLong) else f"raised {describe(error)}"
            raise ContractError(f"before any fault was injected, your submit function {what}") from error

    async def prepare(self, run: Run) -> Sequence[Job]:
        """Return the background coroutine that ends the run if the server crashes."""
        return [self._served.lost()] if self._served else []

    def client(self, node: str) -> Submitter:
        """Return a client that submits jobs."""
        return Submitter(self.submit, lambda job: [self._runs.full_name(job), *self._address(CLIENT)])

    def generator(self, run: Run) -> Generator:
        """Return the submissions."""
        return self._of_client(partial(self._ledger.work, self.config.time_limit_s))

    async def finish(self, run: Run, drive: Drive) -> None:
        """Submit probe jobs while the queue gets time to redeliver its unfinished jobs."""
        if run.stop.is_set():
            return
        self._ledger.disturbed(self.settings.workers if self.schedule.steps else ())
        until_s = self._ledger.now_s() + START_S + 3 * self.settings.patience
        wait = partial(self._ledger.wait, until_s, for_repeats="at most once" in self.settings.promises)
        probes = self._of_client(wait)
        await drive.run(clients(probes) if self.schedule.steps else probes, run.random, run.stop)

    def _of_client(self, steps: Callable[[], Script]) -> Generator:
        """Return a generator that runs `steps` on the submitting client. The queue's workers get no steps."""

        def steps_of(slot: str, _: object) -> Script:
            yield from steps() if slot == CLIENT else ()

        return ScriptPerWorker([CLIENT, *self.settings.workers], steps_of)

    def criteria(self, record: RunRecord) -> Criteria:
        """Return the checker of each promise."""
        return criteria(record)
