"""Executes the suite's runs in the background, on several clusters at a time. Each test waits for its own run.

pytest runs one test after the other, but a run mostly waits for timeouts and faults. So the runs start ahead of their
tests. A background thread hands them to a pool, which executes each in a child process, and appends their outcomes to
a list. In pytest's thread, a test finds its outcome there by the run's configuration.

The threads share only lists and flags. Each change is a single operation on one of them, so there is no lock.
"""

from __future__ import annotations

import signal
import time
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple, Self

from kingslayer.api.errors import HarnessError, UsageError, problem_of
from kingslayer.harness.batch.hunt.headroom import Headroom, cpus
from kingslayer.harness.batch.local_executor import LocalExecutor
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.pool import RunPool
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig

POLL_S: Final = 0.05
"""How often a waiting test looks for its outcome, and updates the progress line."""
ADAPTIVE_JOBS: Final = 0
"""The value of `jobs` that lets the number of clusters follow the machine's load."""
_NO_SIGNAL: Final = 0
"""Stands for a stop that no signal has caused. No signal has this number."""
JOBS_MAX: Final = 8
"""The maximum number of parallel clusters. More would save little time, and could exhaust memory at start-up."""


class BackgroundRun(NamedTuple):
    """A run that is executing, and when it started by `time.monotonic`."""

    config: RunConfig
    started_s: float


class _Queue:
    """The runs that have not started.

    Unlike a generator, this iterator can be refilled after it has ended. Even the last run may need a second
    attempt.
    """

    def __init__(self, configs: Iterable[RunConfig]) -> None:
        self.waiting = deque(configs)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> RunConfig:
        if not self.waiting:
            raise StopIteration
        return self.waiting.popleft()


class _Executor(LocalExecutor):
    """A LocalExecutor that can cancel single runs, and reports a harness error as the run's result.

    Attributes:
        has_signal: whether a signal such as SIGINT has stopped the runs. Then pytest must stop, too.
        started: all runs that have begun, including those that have ended.
        running: the runs that are executing now, for the progress line.
        cancelled: the runs whose tests have timed out.
    """

    def __init__(self, store: Path, jobs: int | Callable[[], int], parts: frozenset[str]) -> None:
        super().__init__(store, jobs, reuses=True, usual_parts=parts)
        self.has_signal = False
        self.started: list[RunConfig] = []
        self.running: list[BackgroundRun] = []
        self.cancelled: list[RunConfig] = []

    def run(self, config: RunConfig) -> Outcome | None:
        """Execute a run in a child process. Return None if it was cancelled or stopped before it stored anything."""
        if config in self.cancelled:
            return None

        self.started.append(config)
        active = BackgroundRun(config, time.monotonic())
        self.running.append(active)
        try:
            outcome = super().run(config)
        except HarnessError as error:
            # The faults cannot be planned. That concerns one test, whereas an exception would end the whole pool.
            return Outcome(config, Summary.of_problem(problem_of(error, with_hint=True), config.seed))
        finally:
            self.running.remove(active)

        # The error of a run that was stopped while it started says nothing about the system.
        has_stored_nothing = outcome is None or not outcome.summary.store
        if self.is_stopped and has_stored_nothing:
            return None
        return outcome

    def stop(self, number: int = _NO_SIGNAL) -> None:
        """End all runs early. The pool's signal handler passes a signal's number; an orderly shutdown passes none."""
        if number == _NO_SIGNAL:
            super().stop(signal.SIGINT)
        else:
            self.has_signal = True
            super().stop(number)


class SideBySide:
    """Executes runs in parallel in the background until `close`. Ctrl-C stops them without raising an exception.

    Args:
        configs: the runs, in the order in which they start.
        parts: the instrumentation that the nodes need for the faults. Runs that need no more can reuse the nodes.
        jobs: the number of clusters, or ADAPTIVE_JOBS.
        until_s: no run begins after this value of `time.monotonic`.
        second_attempt: returns the configuration with which to retry a run whose faults did not have their intended
            effect, or None for no retry.
        watch: is called often while a test waits, to show the progress.
    """

    def __init__(
        self,
        configs: Iterable[RunConfig],
        store: Path,
        parts: frozenset[str],
        jobs: int,
        until_s: float,
        second_attempt: Callable[[RunConfig], RunConfig | None],
        watch: Callable[[SideBySide], None] = lambda runs: None,
    ) -> None:
        self.outcomes: list[Outcome] = []
        self._planned = list(configs)
        self._second_attempt = second_attempt
        self._watch = watch

        self._headroom = Headroom(cpus()) if jobs == ADAPTIVE_JOBS else None
        self.executor = _Executor(store, self._sustainable_jobs if self._headroom else jobs, parts)

        # The pool is entered here, because only the main thread can install its signal handlers.
        self._cleanup = ExitStack()
        pool = self._cleanup.enter_context(RunPool(self.executor))
        thread = self._cleanup.enter_context(ThreadPoolExecutor(max_workers=1))
        self._background = thread.submit(self._run_all, pool, _Queue(self._planned), until_s)

    def _sustainable_jobs(self) -> int:
        """Return how many clusters the machine can run at its present load."""
        assert self._headroom is not None
        return min(self._headroom.slots(), JOBS_MAX)

    def _run_all(self, pool: RunPool, queue: _Queue, until_s: float) -> None:
        """Execute the queue, and publish each outcome. This is the background thread."""
        for outcome in pool.as_completed(queue, until_s):
            if self._headroom and outcome.had_stall():
                self._headroom.stalled()  # a run got no CPU time, so there are too many clusters
            if outcome.summary.cause is Cause.FAULT_MISSED:
                self._plan_second_attempt(outcome.config, queue)

            # This comes last: a test that sees a missed fault asks for its second attempt at once.
            self.outcomes.append(outcome)

    def _plan_second_attempt(self, config: RunConfig, queue: _Queue) -> None:
        """Queue the retry of a run, if it gets one. It goes to the front, because its test holds up all later tests."""
        if retry := self._second_attempt(config):
            self._planned.append(retry)
            queue.waiting.appendleft(retry)

    def outcome(self, config: RunConfig) -> Outcome | None:
        """Wait for a run. Return None if a signal, `cancel` or the time budget has kept it from starting."""
        if config not in self._planned:
            raise UsageError("a fixture or plugin has changed this run after it was planned", "give --cluster-jobs=1")

        while True:
            # Read this before the outcomes. Otherwise the last run could end in between, and seem never to have run.
            have_all_ended = self._background.done()
            outcome = next((outcome for outcome in self.outcomes if outcome.config == config), None)
            self._watch(self)
            if outcome is not None:
                return outcome

            # A run that is cancelled after its start still checks its partial history, so its test waits for that.
            if config in self.executor.cancelled and config not in self.executor.started:
                return None
            if have_all_ended:
                self._background.result()  # raises the exception that ended the thread, if any
                return None
            wait([self._background], POLL_S)

    def cancel(self, config: RunConfig) -> None:
        """End a run early, or keep it from starting."""
        self.executor.cancelled.append(config)
        self.executor.interrupt(config)

    def close(self) -> None:
        """End the remaining runs, and remove the clusters."""
        with self._cleanup:
            # A second signal would keep the runs from healing their faults.
            if not self.executor.is_stopped:
                self.executor.stop()
