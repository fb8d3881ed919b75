"""Starts the run of an experiment, lends it to a test's block, and judges it afterwards."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Protocol, TypeVar

from kingslayer.api.errors import ContractError, FaultError, describe
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.runner import Run
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.harness.subjects.cluster.experiment import loops
from kingslayer.harness.subjects.cluster.experiment.api import Experiment, RunEnded
from kingslayer.harness.subjects.cluster.experiment.subject import ExperimentSubject
from kingslayer.options.config import RunRecord

T = TypeVar("T")


class _TestRaised(ContractError):
    """The test has raised an exception of its own."""


class Loop(Protocol):
    """The event loop of a cluster, for a caller that has none."""

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The loop itself. It is not running."""

    def wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine."""

    def wait_stoppably(self, work: Callable[[], Coroutine[Any, Any, T]], stop: Stop) -> T:
        """Run a coroutine. A signal or a test's timeout sets `stop`."""


class DirectedRun:
    """One run of an ExperimentSubject. Enter `block`, and then call `judge`, however the block has ended.

    Args:
        is_failure: whether an exception fails the test as an `assert` does.
    """

    def __init__(
        self, run: Run, subject: ExperimentSubject, cluster: Loop, is_failure: Callable[[BaseException], bool]
    ) -> None:
        self._run = run
        self._subject = subject
        self._cluster = cluster
        self._is_failure = is_failure
        self._recording: asyncio.Task[RunRecord] | None = None

    @property
    def folder(self) -> Path:
        """The folder of the run."""
        return self._run.folder.path

    def start(self) -> bool:
        """Boot the cluster and start the load. Return False if the run has ended before the test could begin."""
        return self._cluster.wait_stoppably(self._until_begun, self._run.stop)

    @contextmanager
    def block(self, *, has_load: bool) -> Iterator[Experiment]:
        """Lend the run to a test. An exception that is no failed assertion stops the run, and is raised again."""
        __tracebackhide__ = True
        is_simulated = is_virtual(self._subject.config)
        sharing = loops.in_turns(self._cluster.wait) if is_simulated else loops.in_background(self._cluster.loop)
        with sharing as wait:
            experiment = Experiment(self._run, self._subject, wait, self._is_failure)
            try:
                experiment.begin(has_load=has_load)
                yield experiment
            except BaseException as error:
                if self._is_failure(error):
                    self._end(experiment, error, wait)
                else:
                    experiment.abandon()
                    wait(self._stop(error))
                raise
            self._end(experiment, None, wait)

    def judge(self) -> Result:
        """Let the run end, and return its result. If it has no verdict, raise as `Run.execute` does."""
        try:
            return self._cluster.wait_stoppably(self._judged, self._run.stop)
        except (FaultError, _TestRaised):
            folder = self._run.folder
            summary = folder.summary()
            record = folder.record()
            if not (summary and record):
                raise
            return Result(folder, folder.history(), summary, record)

    def _end(self, experiment: Experiment, failure: BaseException | None, wait: loops.Wait) -> None:
        try:
            with suppress(FaultError, RunEnded):  # the history has it, and so will the verdict
                experiment.end(failure)
        except BaseException as error:
            wait(self._stop(error))
            raise

    async def _until_begun(self) -> bool:
        self._recording = asyncio.create_task(self._run.record())
        begun = asyncio.create_task(self._subject.has_begun.wait())
        await asyncio.wait([self._recording, begun], return_when=asyncio.FIRST_COMPLETED)
        begun.cancel()
        return not self._recording.done()

    async def _stop(self, error: BaseException) -> None:
        stop = self._run.stop
        if stop.is_set():
            return
        if isinstance(error, FaultError):
            stop.fail(error)
        elif isinstance(error, Exception):
            stop.fail(_TestRaised(f"the test raised {describe(error)}"))
        else:
            stop.set()

    async def _judged(self) -> Result:
        assert self._recording is not None
        return await self._run.check(await self._recording)
