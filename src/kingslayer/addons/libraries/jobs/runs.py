"""The other end of `run_job`: each job connects when it begins, and runs for as long as this module lets it."""

from __future__ import annotations

import asyncio
import itertools
import re
import reprlib
import secrets
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from random import Random
from typing import Final

from msgspec import UNSET

from kingslayer.addons.libraries.job import HOST, WORKER
from kingslayer.addons.libraries.job_checkers.periods import DUE
from kingslayer.addons.libraries.job_checkers.runs import ALIVE, RUN
from kingslayer.addons.libraries.jobs.ledger import JobLedger
from kingslayer.addons.libraries.jobs.workers import WorkerProcess
from kingslayer.api.errors import ContractError
from kingslayer.harness.run.runner import Run
from kingslayer.nemesis.workers import Side, WorkerGroup

ASK_S: Final = 0.05
"""The time between two questions to a job. An overlap that is shorter may go unnoticed."""
LENGTHS: Final = {(0.0, 0.0): 0.4, (0.0, 0.2): 0.5, (0.5, 1.0): 0.1}
"""Lengths of runs as parts of the longest, and their shares. Short runs let faults hit the time between two jobs."""
PLACES: Final = {"take": "its beginning", "give": "its end"}
"""Where a job reaches a breakpoint. After its end, the worker is about to tell the queue."""
WARM_UP: Final = "first"
"""How the names of the jobs begin that show that the workers have started. They are not in the history."""
FIRST_PROCESS: Final = 1001
"""Each run is a process of its own, since a worker may have several at once. Lower numbers submit jobs."""


class JobRuns:
    """Records the runs of jobs, and decides how long each one lasts.

    Args:
        ledger: is told of each run.
        longest_s: how long a run lasts at most, unless a fault holds it up.

    Attributes:
        workers: as faults see them. The holder is the one that began a job last, and so is likely to be inside it.
    """

    def __init__(self, run: Run, ledger: JobLedger, longest_s: float) -> None:
        self._run = run
        self._ledger = ledger
        self._longest_s = longest_s
        self._latest: str | None = None
        self.workers = WorkerGroup[WorkerProcess](lambda: self._latest, reach_s=1 + longest_s)
        self._warm_ups = 0
        self._processes = itertools.count(FIRST_PROCESS)
        self._counts = Counter[str]()
        self._tasks: set[asyncio.Task[None]] = set()
        self._suffix = ""

    def full_name(self, job: str) -> str:
        """Return what `submit` gets for a job. It differs from the names of other runs, and ends with the port."""
        return f"{job}-{self._suffix}"

    async def warmed_up(self, count: int) -> None:
        """Wait until this many warm-up jobs have begun."""
        while self._warm_ups < count:
            await asyncio.sleep(ASK_S)

    @asynccontextmanager
    async def listening(self) -> AsyncIterator[None]:
        """Accept the connections of jobs inside the block. A job that outlasts the block gets no completion event."""
        server = await asyncio.start_server(self._connected, HOST, 0)
        self._suffix = f"{secrets.token_hex(3)}-{server.sockets[0].getsockname()[1]}"
        try:
            yield
        finally:
            server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve the connection of one job, which first sends the line "JOB-SUFFIX WORKER [DUE_TIME]"."""
        try:
            line = await reader.readuntil()
        except (OSError, EOFError, asyncio.LimitOverrunError):
            return
        name, _, worker = line.decode(errors="replace").strip().partition(" ")
        worker, _, due = worker.partition(" ")
        job, _, suffix = name.partition("-")
        if suffix != self._suffix:  # the job belongs to an earlier run that had the same port
            return
        with self._run.stop.on_error():
            self._require_known(job, worker)
            if job.startswith(WARM_UP):
                self._warm_ups += 1
                self._ledger.ready.add(worker)
                await asyncio.sleep(2 * ASK_S)  # otherwise the fastest worker might get all warm-up jobs
                return
            await self._record_execution(job, job + self._due_suffix(due), worker, reader, writer)

    def _due_suffix(self, due: str) -> str:
        """Validate the due time that a job reported. Return it as a suffix for a periodic job's name, or else ""."""
        if due and not re.fullmatch(r"\d{1,15}(\.\d+)?", due):
            raise ContractError(
                f"a periodic job reported {reprlib.repr(due)} as the time at which it was due: give run_job that time "
                "as a number of seconds, such as 1700000000.5"
            )
        return f"{DUE}{due}" if due and self._ledger.is_periodic else ""

    def _require_known(self, job: str, worker: str) -> None:
        if worker not in self._ledger.workers:
            message = "a job ran in a process that is not one of the workers that kingslayer started"
            raise ContractError(
                message,
                "stop any other workers of this queue, and make sure that jobs inherit the "
                f"environment variable ${WORKER}",
            )
        if not job.startswith(WARM_UP) and not self._ledger.knows(job):
            raise ContractError(
                f"run_job got {reprlib.repr(job)}, which is not a job of this run: pass run_job the unchanged string "
                "that your submit function received"
            )

    async def _record_execution(
        self, job: str, history_key: str, worker: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Record one execution of a job, and keep the job running for a random time.

        The job returns when its connection is closed, so only after its end was recorded.
        """
        recorder = self._run.recorder
        process = next(self._processes)
        end_ns = recorder.record(process, "invoke", RUN, worker, history_key, history_key) + int(
            self._length_s(job) * 1e9
        )
        self._ledger.began(job, worker)
        self._latest = worker
        await self._reached(worker, job, "take")

        alive_ns = None
        answers_after_end = 0
        with suppress(OSError, EOFError):
            # Ping the job. A pause may delay the first answer after the end; the second shows that the job went on.
            while answers_after_end < 2:
                asked_ns = recorder.now_ns()
                writer.write(b"?")
                await reader.readexactly(1)
                alive_ns = asked_ns
                answers_after_end += asked_ns >= end_ns
                await asyncio.sleep(min(ASK_S, (end_ns - recorder.now_ns()) / 1e9))

        at_end = answers_after_end == 2
        observed = UNSET if alive_ns is None else {ALIVE: alive_ns}
        error = None if at_end else "the job was cut short"
        recorder.record(process, "ok" if at_end else "fail", RUN, worker, history_key, history_key, observed, error)
        self._ledger.stopped(job, at_end=at_end)
        if at_end:
            with suppress(OSError):
                writer.write_eof()  # at once, unlike `close`
            await self._reached(worker, job, "give")

    async def _reached(self, worker: str, job: str, side: Side) -> None:
        """Trigger the fault, if any, whose breakpoint is at this side of a job: its beginning or its end."""
        if (armed := self.workers.breakpoint) is not None and armed.point.call == side:
            await armed.reached(worker, f"the job {job}", PLACES[side])

    def _length_s(self, job: str) -> float:
        """Draw how long this run of a job lasts. A probe takes no time once all workers are ready."""
        if self._ledger.is_probe(job):
            return 0.0 if len(self._ledger.ready) == len(self._ledger.workers) else 2 * ASK_S
        self._counts[job] += 1
        random = Random(f"{self._run.subject.config.seed} {job} {self._counts[job]}")  # noqa: S311 - not secret
        fraction_range = random.choices([*LENGTHS], [*LENGTHS.values()])[0]
        return self._longest_s * random.uniform(*fraction_range)
