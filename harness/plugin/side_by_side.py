"""Executes the suite's runs in the background, on several clusters at a time. Each test waits for its own run."""

from __future__ import annotations

import signal
import time
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from typing import Final, Self

from kingslayer.api.errors import HarnessError, UsageError, problem_of
from kingslayer.harness.batch.hunt.headroom import Headroom, cpus
from kingslayer.harness.batch.local_executor import LocalExecutor
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.pool import Pool
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig

POLL_S: Final = 0.05
JOBS_MAX: Final = 8
"""The maximum number of parallel clusters. More would save little time, and could exhaust memory at start-up."""


class _Queue:
    """An iterator that can be refilled after it has ended."""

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

    It also records whether a signal such as SIGINT has stopped the session.
    """

    def __init__(self, store: Path, jobs: int | Callable[[], int], parts: frozenset[str]) -> None:
        super().__init__(store, jobs, reuses=True, usual_parts=parts)
        self.has_signal = False
        self.started: list[RunConfig] = []
        self.running: list[tuple[RunConfig, float]] = []
        self.cancelled: list[RunConfig] = []

    def run(self, config: RunConfig) -> Outcome | None:
        if config in self.cancelled:
            return None
        self.started.append(config)
        entry = config, time.monotonic()
        self.running.append(entry)
        try:
            outcome = super().run(config)
        except HarnessError as error:  # its faults cannot be planned
            return Outcome(config, Summary.of_problem(problem_of(error, with_hint=True), config.seed))
        finally:
            self.running.remove(entry)
        return None if self.is_stopped and outcome and not outcome.summary.store else outcome

    def stop(self, number: int = 0) -> None:
        self.has_signal |= bool(number)
        super().stop(number or signal.SIGINT)


class SideBySide:
    """Executes runs in parallel in the background until `close`. Ctrl-C stops them without raising an exception.

    Args:
        jobs: the number of clusters; 0 adapts it to the machine's load.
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
        self._watch = watch
        room = None if jobs else Headroom(cpus())
        self._room = room
        self.executor = _Executor(store, (lambda: min(room.slots(), JOBS_MAX)) if room else jobs, parts)
        self._second_attempt = second_attempt
        self._planned = [*configs]
        self.outcomes: list[Outcome] = []
        self._exit = ExitStack()
        pool = self._exit.enter_context(Pool(self.executor))
        thread = self._exit.enter_context(ThreadPoolExecutor(1))
        self._work = thread.submit(self._run_all, pool, _Queue(self._planned), until_s)

    def _run_all(self, pool: Pool, queue: _Queue, until_s: float) -> None:
        for outcome in pool.as_completed(queue, until_s):
            if self._room and outcome.had_stall():
                self._room.stalled()
            if outcome.summary.cause is Cause.FAULT_MISSED and (again := self._second_attempt(outcome.config)):
                self._planned.append(again)
                queue.waiting.appendleft(again)
            self.outcomes.append(outcome)

    def outcome(self, config: RunConfig) -> Outcome | None:
        """Wait for a run. Return None if a signal, `cancel` or the time budget has kept it from starting."""
        if config not in self._planned:
            raise UsageError("a fixture or plugin has changed this run after it was planned", "give --cluster-jobs=1")
        while True:
            is_over = self._work.done()
            found = [outcome for outcome in self.outcomes if outcome.config == config]
            self._watch(self)
            if found:
                return found[0]
            if config in self.executor.cancelled and config not in self.executor.started:
                return None
            if is_over:
                self._work.result()
                return None
            wait([self._work], POLL_S)

    def cancel(self, config: RunConfig) -> None:
        """End a run early, or keep it from starting."""
        self.executor.cancelled.append(config)
        self.executor.interrupt(config)

    def close(self) -> None:
        """End the remaining runs, and remove the clusters."""
        with self._exit:
            if not self.executor.is_stopped:
                self.executor.stop()
