"""Executes the suite's runs in the background, on several clusters at a time. Each test waits for its own run.

pytest runs one test after the other, but a run mostly waits for timeouts and faults. So the runs start ahead of their
tests. A background thread hands them to a pool, which executes each in a child process or on a dask worker, and
publishes their outcomes. In pytest's thread, a test waits for the outcome of its planned run.

The threads share only collections and flags. Each change is a single operation, so there is no lock.
"""

from __future__ import annotations

import signal
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple, Self

from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HarnessError, UsageError, problem_of
from kingslayer.harness.plugin import scheduler
from kingslayer.harness.plugin.suite_journal import SuiteJournal, key_of
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.driver import drive
from kingslayer.harness.session.pool.headroom import Headroom, cpus
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.place import ExecutorConfig, Fleet, RunExecutor
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.session.suite.entry import SuiteTest
from kingslayer.harness.session.suite.planned_run import PlannedRun
from kingslayer.harness.session.suite.sharing import grouped, needs_own_cluster, with_shared_rate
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
    riders: int = 0


class _Queue:
    """The runs that have not started.

    Unlike a generator, this iterator can be refilled after it has ended. Even the last run may need a second
    attempt.
    """

    def __init__(self, further: Iterable[PlannedRun], is_late: Callable[[], bool]) -> None:
        self.waiting: deque[PlannedRun] = deque()
        self.planned: dict[bytes, PlannedRun] = {}  # the pool knows only configurations
        self._further = iter(further)
        self._is_late = is_late

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> RunConfig:
        if self._is_late():
            raise StopIteration
        run = self.waiting.popleft() if self.waiting else next(self._further)
        self.planned[key_of(run.config)] = run
        return run.config


class _Executor:
    """Wraps an executor. It can cancel single runs, and reports a harness error as the run's result.

    Attributes:
        has_signal: whether a signal such as SIGINT has stopped the runs. Then pytest must stop, too.
        started: all runs that have begun, including those that have ended.
        running: the runs that are executing now, for the progress line.
        cancelled: the runs whose tests have timed out.
        riders: by the key of a run that has not begun, the runs that will share its cluster.
    """

    def __init__(self, inner: RunExecutor) -> None:
        self._inner = inner
        self.is_stopped = False
        self.has_signal = False
        self.started: list[RunConfig] = []
        self.running: list[BackgroundRun] = []
        self.cancelled: list[RunConfig] = []
        self.riders: dict[bytes, list[RunConfig]] = {}

    def slots(self) -> int:
        """Return how many runs may execute concurrently."""
        return self._inner.slots()

    def interrupt(self, config: RunConfig) -> None:
        """End a local run early. A dask worker finishes its run."""
        if isinstance(self._inner, LocalExecutor):
            self._inner.interrupt(config)

    def close(self) -> None:
        """Remove the clusters, or disconnect from the scheduler."""
        self._inner.close()

    def run(self, config: RunConfig) -> list[Outcome]:
        """Execute a run and its riders. One that was cancelled or stopped before it stored anything has no outcome."""
        configs = [run for run in (config, *self.riders.pop(key_of(config), ())) if run not in self.cancelled]
        if not configs or self.is_stopped:
            return []

        self.started += configs
        active = BackgroundRun(configs[0], time.monotonic(), riders=len(configs) - 1)
        self.running.append(active)
        try:
            outcomes = self._execute(configs)
        except HarnessError as error:
            if isinstance(error, ClusterError) and not isinstance(self._inner, LocalExecutor):
                raise  # the scheduler is lost
            # The faults cannot be planned. That concerns these tests, whereas an exception would end the whole pool.
            return [Outcome(run, Summary.of_problem(problem_of(error, with_hint=True), run.seed)) for run in configs]
        finally:
            self.running.remove(active)

        # The error of a run that was stopped while it started says nothing about the system.
        return [outcome for outcome in outcomes if outcome.summary.store or not self.is_stopped]

    def _execute(self, configs: list[RunConfig]) -> list[Outcome]:
        if len(configs) == 1:
            outcome = self._inner.run(configs[0])
            return [outcome] if outcome else []

        assert isinstance(self._inner, LocalExecutor)
        host, *riders = with_shared_rate(configs)
        outcomes = self._inner.run_with_riders(host, riders)
        # The journal and the tests know a run by its planned configuration.
        return [replace(outcome, config=config) for outcome, config in zip(outcomes, configs, strict=True)]

    def stop(self, number: int = _NO_SIGNAL) -> None:
        """End all runs early. The pool's signal handler passes a signal's number; an orderly shutdown passes none."""
        self.is_stopped = True
        if number == _NO_SIGNAL:
            self._inner.stop(signal.SIGINT)
        else:
            self.has_signal = True
            self._inner.stop(number)


class SideBySide:
    """Executes runs in parallel in the background until `close`. Ctrl-C stops them without raising an exception.

    Args:
        runs: in the order in which they start. Those of one group start with its first, and share its cluster.
        parts: the instrumentation that the nodes need for the faults. Runs that need no more can reuse the nodes.
        jobs: the number of clusters, or ADAPTIVE_JOBS.
        until_s: no run begins after this value of `time.monotonic`.
        watch: is called often while a test waits, to show the progress.
        fleet: the dask workers that do the runs.
        journal: records the runs. Those that it has already are not done again.
        further: more runs. The background thread takes one whenever a cluster is free.
        is_late: no run begins while it returns true.
    """

    def __init__(
        self,
        runs: Iterable[PlannedRun],
        store: Path,
        parts: frozenset[str],
        jobs: int,
        until_s: float,
        watch: Callable[[SideBySide], None] = lambda runs: None,
        *,
        fleet: Fleet | None = None,
        journal: SuiteJournal | None = None,
        further: Iterable[PlannedRun] = (),
        is_late: Callable[[], bool] = lambda: False,
    ) -> None:
        self.outcomes: list[Outcome] = []
        self._by_key: dict[bytes, Outcome] = {}
        self._address = fleet.address if fleet else ""
        self._journal = journal or SuiteJournal()
        self._watch = watch

        self._queue = _Queue(further, is_late)
        unfinished: list[PlannedRun] = []
        for run in runs:
            self._plan(run, unfinished.append)

        self._headroom = Headroom(cpus()) if jobs == ADAPTIVE_JOBS and not fleet else None
        slots = self._sustainable_jobs if self._headroom else None
        place = ExecutorConfig(jobs, self._address, fleet)
        inner = place.executor(store, scheduler.log, slots, reuses=True, usual_parts=parts)
        self.executor = _Executor(inner)

        self._shared: set[bytes] = set()
        self._set_aside: list[Outcome] = []
        for host, *riders in grouped(unfinished):
            self._queue.waiting.append(host)
            if riders:
                self.executor.riders[key_of(host.config)] = [rider.config for rider in riders]
                self._shared.update(key_of(run.config) for run in (host, *riders))

        # The pool is entered here, because only the main thread can install its signal handlers.
        self._cleanup = ExitStack()
        pool = self._cleanup.enter_context(RunPool(self.executor))
        thread = self._cleanup.enter_context(ThreadPoolExecutor(max_workers=1))
        self._background = thread.submit(self._run_all, pool, until_s)

    def _sustainable_jobs(self) -> int:
        """Return how many clusters the machine can run at its present load."""
        assert self._headroom is not None
        return min(self._headroom.slots(), JOBS_MAX)

    def _run_all(self, pool: RunPool, until_s: float) -> None:
        """Execute the queue, and publish each outcome. This is the background thread."""
        for outcome in drive(
            pool, self._queue, self._record, until_s=until_s, accept=self._accept, yields_unrecorded=True
        ):
            # A shared cluster needs the CPU time of several, so its stall says little about the runs after it.
            if self._headroom and key_of(outcome.config) not in self._shared and outcome.had_stall():
                self._headroom.stalled(outcome.seconds)
            self._publish(outcome)

        # A shared run without a verdict stands if the budget has left no time to replace it.
        for outcome in self._set_aside:
            if key_of(outcome.config) not in self._by_key and not pool.is_stopped:
                self._record(outcome)
                self._publish(outcome)

        # Fail if dask has run nothing. Otherwise each test of the suite would be skipped, and the user's own tests
        # alone would make the session green.
        has_done_nothing = not self.executor.started and self._journal.is_empty
        if self._address and has_done_nothing and not (pool.is_stopped or self.executor.cancelled):
            raise ClusterError("no dask worker took a run before the budget was over", "start the workers first")

    def _accept(self, outcome: Outcome) -> Outcome | None:
        """Return the outcome, unless it is that of a shared run which now gets a cluster of its own."""
        key = key_of(outcome.config)
        if key not in self._shared or self.executor.is_stopped or not needs_own_cluster(outcome):
            return outcome

        self._shared.remove(key)
        self._set_aside.append(outcome)
        run = self._run_of(outcome)
        why = outcome.why().partition("\n")[0]
        scheduler.log(f"{run.test.name} gets a cluster of its own, because it got no verdict on a shared one: {why}")
        if outcome.summary.store:
            scheduler.log(f"its run on the shared cluster stays in {outcome.summary.store}")
        self._queue.waiting.appendleft(run)
        return None

    @property
    def waiting(self) -> list[PlannedRun]:
        """The runs that wait for a cluster, in the order in which they will start."""
        return [*self._queue.waiting]

    def test_of(self, config: RunConfig) -> SuiteTest:
        """Return the test to which one of these runs belongs."""
        return self._queue.planned[key_of(config)].test

    def _run_of(self, outcome: Outcome) -> PlannedRun:
        return self._queue.planned[key_of(outcome.config)]

    def _record(self, outcome: Outcome) -> None:
        self._journal.add(self._run_of(outcome), outcome)

    def _plan(self, run: PlannedRun, enqueue: Callable[[PlannedRun], None]) -> None:
        """Queue a run, or publish its outcome if the journal has it."""
        self._queue.planned[key_of(run.config)] = run
        if earlier := self._journal.finished(run.config):
            self._publish(earlier)
        else:
            enqueue(run)

    def _publish(self, outcome: Outcome) -> None:
        """Hand an outcome to its test, and plan the second attempt if it gets one."""
        if outcome.summary.cause is Cause.FAULT_MISSED and (retry := self._run_of(outcome).second_attempt()):
            # The retry goes first, because its test holds up all later tests.
            self._plan(retry, self._queue.waiting.appendleft)

        # This comes last: a test that sees a missed fault asks for its second attempt at once.
        self._by_key[key_of(outcome.config)] = outcome
        self.outcomes.append(outcome)

    def _raise_failure(self) -> None:
        """Raise the exception that ended the background thread, if any."""
        with scheduler.exit_if_lost(self._address):
            self._background.result()

    def as_completed(self) -> Iterator[PlannedRun]:
        """Yield the runs as they end, and remove each from `outcomes`."""
        while not self._background.done() or self.outcomes:
            self._watch(self)
            for _ in range(len(self.outcomes)):
                yield self._run_of(self.outcomes.pop(0))
            wait([self._background], POLL_S)
        self._raise_failure()

    def outcome_of(self, run: PlannedRun) -> Outcome | None:
        """Wait for a run. Return None if a signal, `cancel` or the time budget has kept it from starting."""
        config = run.config
        if key_of(config) not in self._queue.planned:
            raise UsageError("a fixture or plugin has changed this run after it was planned", "give --cluster-jobs=1")

        while True:
            # Read this before the outcomes. Otherwise the last run could end in between, and seem never to have run.
            have_all_ended = self._background.done()
            outcome = self._by_key.get(key_of(config))
            self._watch(self)
            if outcome is not None:
                return outcome

            # A run that is cancelled after its start still checks its partial history, so its test waits for that.
            if config in self.executor.cancelled and config not in self.executor.started:
                return None
            if have_all_ended:
                self._raise_failure()
                return None
            wait([self._background], POLL_S)

    def cancel(self, run: PlannedRun) -> None:
        """End a run early, or keep it from starting."""
        self.executor.cancelled.append(run.config)
        self.executor.interrupt(run.config)

    def close(self) -> None:
        """End the remaining runs, and remove the clusters."""
        with self._cleanup:
            # A second signal would keep the runs from healing their faults.
            if not self.executor.is_stopped:
                self.executor.stop()
