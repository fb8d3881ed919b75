"""The run loop: start a subject, drive clients and faults, heal, read the final state, judge and store.

A subject only starts and stops the system under test, and provides its clients and its nemesis.
"""

from __future__ import annotations

import asyncio
import os
import platform
import time
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, Protocol

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, booting, describe, problem_of
from kingslayer.api.injector import FaultCalls, Injector
from kingslayer.api.protocols import Client
from kingslayer.generator import Generator, nemesis, sequence, stagger, time_limit
from kingslayer.harness.run import store as files
from kingslayer.harness.run.commits import commit_of
from kingslayer.harness.run.observer import PROGRESS_S, Observer, Progress, Result
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.signals import interrupt
from kingslayer.harness.run.signals.computing import computing, interruptible
from kingslayer.harness.run.signals.hooks import END_S
from kingslayer.harness.run.signals.interrupt import Interrupted, unless
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.stalls import record_own_stalls
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.run.worker import Drive
from kingslayer.history.causes import Problem
from kingslayer.history.history import History, HistoryWarning
from kingslayer.history.op import END, RUN, WORKERS
from kingslayer.history.verdict import Summary
from kingslayer.options.config import Expected, RunConfig, RunRecord, Schedule
from kingslayer.platforms.clock import now_ns
from kingslayer.release import VERSION
from kingslayer.text.quoting import command_line

Job = Coroutine[Any, Any, None]
ReportWriter = Callable[[RunFolder, History, Summary], Path]


class Started(NamedTuple):
    """The nodes, nemesis and metadata of a started system under test. RunRecord documents the metadata fields.

    With a `failure`, the system has crashed while it started. The history has that crash, and no client begins.
    """

    nodes: Mapping[str, str]
    faults: Injector | None = None
    versions: Mapping[str, str] = {}
    settings: Mapping[str, Any] = {}
    expected: Expected | None = None
    shared_with: tuple[str, ...] = ()
    failure: HarnessError | None = None


class Played(NamedTuple):
    """The settings and the faults with which a run can be replayed. They follow what the run has really done."""

    config: RunConfig
    schedule: Schedule


class Judge(Protocol):
    """Turns the history of a run into its summary. judge.Criteria is one, and explains the arguments."""

    def judge(
        self,
        history: History,
        *,
        errors: Sequence[Problem],
        interrupted: bool,
        parse_s: float,
        seed: int,
        store: Path,
        warn: Callable[[str], None],
    ) -> Summary:
        """Check the history, and decide on the verdict."""


class Subject(ABC):
    """The system under test, as a run sees it. The run calls these methods in the order of their definition.

    Attributes:
        config: the run's configuration as it was asked for, with all defaults filled in.
        schedule: the faults that were asked for.
        injects_faults: False if another run on the same cluster does.
        has_workers: whether the system under test is a library. Reports then say "worker" instead of "node".
        test: the name of the test that does the run, for reports.
    """

    config: RunConfig
    schedule: Schedule = Schedule()
    injects_faults = True
    has_workers = False
    test = ""

    def name(self) -> str:
        """Return the name of the folder in the results store under which this kind of run is saved."""
        return self.config.name()

    def new_loop(self) -> asyncio.AbstractEventLoop:
        """Return the event loop of the run. Its time may be virtual."""
        return asyncio.new_event_loop()

    @abstractmethod
    def running(self, run: Run) -> AbstractAsyncContextManager[Started]:
        """Return a context manager that starts the system under test on entry, and stops it on exit."""

    def played(self) -> Played:
        """Return what the run records about itself. This is called once it has started, and again at its end."""
        return Played(self.config, self.schedule)

    def fault_calls(self, faults: Injector) -> FaultCalls:
        """Return the calls of the nemesis. By default they follow the schedule by the clock."""
        return faults.calls(self.schedule)

    async def prepare(self, run: Run) -> Sequence[Job]:
        """Record the initial state, and return the background jobs that run alongside the clients."""
        return ()

    @abstractmethod
    def client(self, node: str) -> Client:
        """Return a new client of a node."""

    async def connect(self, run: Run, drive: Drive) -> Sequence[Job]:
        """Connect the clients, and return the background jobs that control their load."""
        return ()

    @abstractmethod
    def generator(self, run: Run) -> Generator:
        """Return the generator of client operations, which must end at the run's time limit."""

    async def finish(self, run: Run, drive: Drive) -> None:  # noqa: B027 - not every subject has a final phase
        """Run the final operations after the last fault is healed. This is called even if the run was stopped early."""

    @abstractmethod
    def criteria(self, record: RunRecord) -> Judge:
        """Return the checkers and thresholds with which the run's history is judged."""

    def explained(self, summary: Summary, history: History, record: RunRecord) -> Summary:
        """Return the summary with explanations specific to this kind of system added. The verdict must not change."""
        return summary

    async def keep_evidence(self, run: Run) -> None:  # noqa: B027 - not every subject has any
        """Store large debugging data, such as data folders. Called only for invalid runs."""


def paced(config: RunConfig, generator: Generator) -> Generator:
    """Wrap a generator so that it obeys the run's operation rate and time limit."""
    # The rate 0 means no limit. With `burst_s`, the operations of each period of that length start together.
    staggered = stagger(1 / config.rate, generator, config.burst_s) if config.rate else generator
    return time_limit(config.time_limit_s, staggered)


@dataclass
class Run:
    """Executes one test run: starts the system under test, drives clients and faults, and checks the history.

    Args:
        store: folder of all runs.
        observer: receives the progress.
        stop: ends the run early. Faults are still healed, and the history is checked and stored.
        report: writes report.html; None if the run gets none.
        clock_ns: the clock of the history.
    """

    subject: Subject
    store: Path
    observer: Observer
    stop: Stop = field(default_factory=Stop)
    report: ReportWriter | None = field(kw_only=True)
    clock_ns: Callable[[], int] = now_ns
    _record: RunRecord = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        self._commit = commit_of(self.subject.config)
        self._started_in = ""
        with suppress(OSError):  # it may have been deleted
            self._started_in = os.getcwd()

    @cached_property
    def folder(self) -> RunFolder:
        """The folder of the run. The first use creates it."""
        return RunFolder.create(self.store, self.subject.name())

    @cached_property
    def recorder(self) -> Recorder:
        """The recorder of the history. It is created on first use, which defines time 0."""
        return Recorder(self.folder.path / files.HISTORY, self.clock_ns)

    @cached_property
    def random(self) -> Random:
        """The source of all random choices of the clients."""
        return Random(self.subject.config.seed)  # noqa: S311 - reproducible, not secret

    def complete(self, blocked_s: float) -> Result:
        """Run the test to its end on a new event loop, and return the result.

        A signal stops the run early, and so does an event loop that is blocked for `blocked_s` seconds.
        """

        async def guarded() -> Result:
            with (
                # SIGALRM is how pytest-timeout ends a test.
                interrupt.alarms_end(self.stop.set),
                interrupt.stopped_by_signals(self.stop, self.observer.warn, blocked_s),
            ):
                return await self.execute()

        return interrupt.run(guarded(), self.subject.new_loop())

    async def execute(self) -> Result:
        """Record the run and check its history, even if the run ended early.

        Raises:
            Exception: the subject does not start; or a part of the run failed, and no anomaly was found before.
        """
        return await self.check(await self.record())

    async def check(self, record: RunRecord) -> Result:
        """Judge what `record` has recorded, and store the result. Raises as `execute` does."""
        # Checking blocks the event loop on purpose. `computing` keeps that from counting as a hang.
        self.observer.phase("checking the history")
        with computing():
            result = self._judge(record)
        await self.keep_evidence(is_invalid=result.summary.verdict == "invalid")
        with computing():
            self._conclude(result)
        return result

    async def record(self) -> RunRecord:
        """Record all events of the run, and return the content of run.json. The last event says what ended the run.

        Once the subject has started, `stop.on_error` keeps an exception in `stop.error` instead of raising it, so that
        the history so far is still checked.
        """
        try:
            async with AsyncExitStack() as stack:
                with booting():
                    started = await stack.enter_async_context(self.subject.running(self))
                self.store_record(self._describe(started))
                with self.stop.on_error():
                    if started.failure:
                        raise started.failure
                    await self._drive(started)
            with self.stop.on_error():
                self._record_end()
                self.update_record()
        finally:
            if "recorder" in vars(self):  # asking for the cached property would create a history
                with self.stop.on_error():
                    self.recorder.close()
        return self._record

    async def keep_evidence(self, *, is_invalid: bool) -> None:
        """If the run is invalid, save debugging data from the system under test, such as its data folders."""
        if is_invalid:
            with self.stop.on_error():
                await self.briefly(self.subject.keep_evidence(self))

    async def briefly(self, work: Coroutine[Any, Any, object]) -> None:
        """Await `work`, but only for a short grace period once the run is stopped."""
        with suppress(Interrupted):
            await unless(self.stop, work, last=True)

    def store_record(self, record: RunRecord) -> RunRecord:
        """Write run.json and schedule.json, and return the record."""
        record = replace(record, commit=self._commit, folder=self._started_in)
        self.folder.write_json(files.RUN, record)
        self.folder.write_json(files.SCHEDULE, record.schedule)
        self._record = record
        return record

    def update_record(self) -> None:
        """Rewrite run.json if the run's configuration or fault schedule has changed since it was saved."""
        played = self.subject.played()
        record = replace(self._record, config=played.config, schedule=played.schedule)
        if record != self._record:
            self.store_record(record)

    def _describe(self, started: Started) -> RunRecord:
        """Return the content of run.json: what is needed to check the run again, and to replay it."""
        versions = {"kingslayer": VERSION, "python": platform.python_version(), "kernel": platform.release()}
        played = self.subject.played()
        return RunRecord(
            subject=self.subject.config.subject,
            config=played.config,
            name=self.folder.path.parent.name,
            started=self.folder.path.name,
            test=self.subject.test,
            nodes=dict(started.nodes),
            versions={**versions, **started.versions},
            settings=dict(started.settings),
            schedule=played.schedule,
            # The wall-clock time at which the history has its time 0.
            epoch_ns=time.time_ns() - self.recorder.now_ns(),
            expected=started.expected,
            shared_with=started.shared_with,
        )

    async def _drive(self, started: Started) -> None:
        """Run the clients and the nemesis with the subject's background jobs, heal, and do the final operations."""
        subject = self.subject
        config = self._record.config
        faults = started.faults if subject.injects_faults else None
        if subject.has_workers:
            # This event tells readers of the history that its "nodes" are the workers of a library.
            self.recorder.record(RUN, "info", WORKERS, None, None, config.subject)
        jobs = await subject.prepare(self)
        calls = None if started.faults is None else subject.fault_calls(started.faults)

        drive = Drive(
            self.recorder,
            nodes=[*started.nodes],
            client=subject.client,
            nemesis=started.faults,
            concurrency=config.concurrency,
            timeout_s=config.op_timeout_s,
            nemesis_workers=calls.workers if calls else 1,
        )
        background = self._start_jobs([self._report_progress(faults), record_own_stalls(self.recorder), *jobs])
        try:
            background += self._start_jobs(await subject.connect(self, drive))
            what = f"{config.concurrency} clients for {config.time_limit_s:g} s, seed {config.seed}"
            self.observer.phase(f"running {what}; operations per second, by outcome:")
            with self.stop.on_error():
                operations = subject.generator(self)
                # `nemesis` keeps the faults from the clients' workers.
                generator = nemesis(calls.generator, operations) if calls and faults else operations
                await drive.run(generator, self.random, self.stop)

            heals = () if faults is None else faults.active()
            if heals:  # the run was stopped early
                self.observer.phase("healing")
                # The heals get an event that is never set, because `self.stop` would end them at once.
                await self.briefly(drive.run(nemesis(sequence(heals)), self.random, asyncio.Event()))
            await subject.finish(self, drive)
        except Exception as error:  # after a cancellation the subject is removed, which heals it too
            self.stop.fail(error)
            if faults is not None:
                await self.briefly(faults.heal_all())
        finally:
            for task in background:
                task.cancel()
            await asyncio.wait(background, timeout=2 * END_S)  # the user's code may ignore its cancellation
            await drive.close()

    def _start_jobs(self, jobs: Sequence[Job]) -> list[asyncio.Task[None]]:
        return [asyncio.create_task(self._in_background(job)) for job in jobs]

    async def _in_background(self, job: Job) -> None:
        """Run a background job, and stop the run if the job fails."""
        with self.stop.on_error():
            await job

    async def _report_progress(self, faults: Injector | None) -> None:
        """Keep telling the observer the clients' counts and new exceptions, and the active faults."""
        recorder = self.recorder
        limit_s = self._record.config.time_limit_s
        warned_count = 0
        while True:
            await asyncio.sleep(PROGRESS_S)
            for text in recorder.exceptions[warned_count:]:
                self.observer.warn(text)
            warned_count = len(recorder.exceptions)
            active = [] if faults is None else faults.verified()
            self.observer.progress(Progress(recorder.now_ns() / 1e9, limit_s, dict(recorder.clients), active))

    def _record_end(self) -> None:
        """Record whether the run completed (ok), was stopped (info) or failed. Only a complete run can be valid."""
        if self.stop.error is not None:
            problem = problem_of(self.stop.error)
            self.recorder.record(RUN, "fail", END, None, None, {"cause": problem.cause.value}, error=problem.message)
        else:
            self.recorder.record(RUN, "info" if self.stop.is_set() else "ok", END, None, None, {})

    def _judge(self, record: RunRecord) -> Result:
        """Read the history back from its file, run the checkers on it, and return the result."""
        start = time.perf_counter()
        failure = self.stop.error
        criteria = self.subject.criteria(record)
        try:
            with warnings.catch_warnings(action="ignore", category=HistoryWarning):  # `failure` says why it is cut off
                history = self.folder.history()
            summary = criteria.judge(
                history,
                errors=() if failure is None else (problem_of(failure),),
                interrupted=self.stop.is_set() and failure is None,
                parse_s=time.perf_counter() - start,
                seed=record.config.seed,
                store=self.folder.path,
                warn=self.observer.warn,
            )
        except HarnessError as error:  # the history may be empty
            raise failure or error from None
        return Result(self.folder, history, self.subject.explained(summary, history, record), record)

    def _conclude(self, result: Result) -> None:
        """Report the verdict to the observer, and store it with the HTML report.

        Raises:
            Exception: the failure that ended the run, unless an anomaly was found.
        """
        failure = self.stop.error if result.summary.verdict != "invalid" else None
        if failure is None:  # nothing that fails from now on hides this verdict
            self.stop.exit_code = result.summary.exit_code
            self.observer.verdict(result)
        stored = _store(result, self.observer, self.report)
        if failure is not None:
            if stored and self.report:
                self.observer.warn(f"the run failed; {self.folder.path / files.REPORT} shows what happened until then")
            raise failure


def _store(result: Result, observer: Observer, report: ReportWriter | None) -> bool:
    """Write verdict.json and the HTML report, and return whether that succeeded. Ctrl-C aborts the report."""
    path = result.folder.path
    try:
        result.folder.write_json(files.VERDICT, result.summary)
        if report:
            with interruptible():
                report(result.folder, result.history, result.summary)
    except KeyboardInterrupt:
        command = command_line(["kingslayer", "report", path])
        observer.warn(f"stopped before the report was written; write it with `{command}`")
    except Exception as error:
        observer.warn(f"{path} is incomplete: {describe(error)}")
    else:
        return True
    return False
