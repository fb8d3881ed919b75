"""Starts the run of an experiment, lends it to a test's block, and judges it afterwards."""

# ruff: noqa: SLF001 - an Experiment hides from tests the methods that begin and end it

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from pathlib import Path
from typing import Any, Final, Protocol, TypeVar

from kingslayer.api.errors import ContractError, FaultError, describe
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.cluster.experiment import loops
from kingslayer.harness.cluster.experiment.api import Experiment, RunEnded
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.options.config import RunRecord
from kingslayer.text.printable import visible

T = TypeVar("T")

AFTER_FAILURE_S: Final = 5.0
"""How long the run of a failed test may go on, for its heals and its final operations."""


class _TestRaised(ContractError):
    """The test has raised an exception of its own, or its failure has ended the run."""


def _raised(error: BaseException) -> _TestRaised:
    return _TestRaised(visible(f"the test raised {describe(error)}"))


class Ending(Enum):
    """What an exception of a test means."""

    SKIPPED = auto()
    ASSERTION_FAILED = auto()
    RAISED = auto()
    STOPPED = auto()
    """There is no time to finish the run, as after Ctrl-C."""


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
        ending_of: classifies an exception of the test.

    Attributes:
        has_test_failed: whether the run has recorded a failure of its test.
    """

    def __init__(
        self, run: Run, subject: ExperimentSubject, cluster: Loop, ending_of: Callable[[BaseException], Ending]
    ) -> None:
        self._run = run
        self._subject = subject
        self._cluster = cluster
        self._ending_of = ending_of
        self._experiment: Experiment | None = None
        self.has_test_failed = False
        self._recording: asyncio.Task[RunRecord] | None = None
        self._is_covered: Callable[[BaseException], bool] = lambda error: True
        self._uncovered: BaseException | None = None

    @property
    def folder(self) -> Path:
        """The folder of the run."""
        return self._run.folder.path

    def start(self) -> bool:
        """Boot the cluster and start the load. Return False if the run has ended before the test could begin."""
        return self._cluster.wait_stoppably(self._until_begun, self._run.stop)

    @contextmanager
    def block(self, *, has_load: bool, is_covered: Callable[[BaseException], bool]) -> Iterator[Experiment]:
        """Lend the run to a test. However the block ends, the run goes on to its end, unless it must stop at once.

        After a failure, it has only AFTER_FAILURE_S for that. But if a mark covers the failure, as `is_covered` tells,
        only the rest of the run can still fail the test, so it takes the time that it needs.
        """
        __tracebackhide__ = True
        self._is_covered = is_covered
        is_simulated = is_virtual(self._subject.config)
        sharing = loops.in_turns(self._cluster.wait) if is_simulated else loops.in_background(self._cluster.loop)
        with sharing as wait:
            experiment = Experiment(self._run, self._subject, wait, self._is_failure)
            self._experiment = experiment
            try:
                experiment._begin(has_load=has_load)
                yield experiment
            except BaseException as error:
                if isinstance(error, FaultError | RunEnded) or self._ending_of(error) is Ending.STOPPED:
                    experiment._abandon()
                    wait(self._stop(error))
                else:
                    self.note(error)
                    experiment._call_off_failpoints()
                    self._end(experiment, wait)
                raise
            self._end(experiment, wait)

    def note(self, error: BaseException) -> None:
        """Record an exception of the test, while it is in the block. The run goes on."""
        assert self._experiment is not None
        ending = self._ending_of(error)
        if ending is Ending.ASSERTION_FAILED:
            self._experiment._record_failure(error)
        elif ending is not Ending.SKIPPED:
            # Only the final operations can show lost data, so the run fails after them.
            self._subject.at_end.callback(self._run.stop.fail, _raised(error))
        if ending is not Ending.SKIPPED:
            self.has_test_failed = True
            if self._uncovered is None and not self._is_covered(error):
                self._uncovered = error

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

    def _is_failure(self, error: BaseException) -> bool:
        return self._ending_of(error) is Ending.ASSERTION_FAILED

    def _end(self, experiment: Experiment, wait: loops.Wait) -> None:
        try:
            if self._uncovered is not None:
                wait(self._limit_rest(self._uncovered))
            with suppress(FaultError, RunEnded):  # the history has it, and so will the verdict
                experiment._end()
        except BaseException as error:
            wait(self._stop(error))
            raise

    async def _limit_rest(self, failure: BaseException) -> None:
        """Stop the run soon. It still fetches the servers' logs and exits, and judges all that it has seen."""
        if self._is_failure(failure):
            why = _TestRaised(f"the test had failed, so its run was ended {AFTER_FAILURE_S:g} s later")
        else:
            why = _raised(failure)
        timer = asyncio.get_running_loop().call_later(AFTER_FAILURE_S, self._run.stop.fail, why)
        self._subject.at_end.callback(timer.cancel)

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
            stop.fail(_raised(error))
        else:
            stop.set()

    async def _judged(self) -> Result:
        assert self._recording is not None
        return await self._run.check(await self._recording)
