"""An executor for this machine. Each run has a child process, which may go on to further runs."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, Protocol

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.border import ByName
from kingslayer.harness.sandboxes.exact.choice import guests_max
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.forker import Forker
from kingslayer.harness.session.pool.headroom import Headroom
from kingslayer.harness.session.pool.heartbeat import OVERTIME_FACTOR
from kingslayer.harness.session.pool.pool import POLL_S
from kingslayer.harness.session.pool.warm import MODULES, Machines, Order, Warm, machines_for
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.history.causes import Cause, Problem
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.platforms import cpu_count

OUTER_S: Final = 900.0
OUTER_FACTOR: Final = OVERTIME_FACTOR
"""A run is stopped after `OUTER_FACTOR * time limit + OUTER_S`, unless it has gone by its plan in the last OUTER_S.

OUTER_S covers downloads and the boot, or the checks. An `--exact` run uses EXACT_FACTOR instead.
"""
EXACT_FACTOR: Final = 100
"""Replaces OUTER_FACTOR for `--exact` runs, whose emulated time passes much more slowly than real time."""
GRACE_S: Final = 60.0
"""The grace period for a stopped or timed-out run to heal and check its history, before it is killed."""
IDLE_MAX: Final = 4
"""The maximum number of idle clusters that are kept for reuse."""


class Signalled(Protocol):
    """A process of the operating system."""

    def send_signal(self, number: int, /) -> None:
        """Send a signal, unless the process has ended."""


class RunProcess(Protocol):
    """A process that does a run."""

    @property
    def process(self) -> Signalled:
        """The process, to which the executor sends signals."""

    def outcome(self, timeout_s: float) -> Outcome:
        """Wait for the end of the run, and return its outcome. Raise TimeoutError if the run is still active."""

    def has_progressed(self) -> bool:
        """Return whether the run has gone on by its plan since the last call."""

    def close(self) -> None:
        """End the process, and remove its files."""


class Launcher(Protocol):
    """Starts a new process for one run."""

    def __call__(self, config: RunConfig, store: Path | None, *, shows_progress: bool) -> RunProcess:
        """Start the run, which is saved in `store`. With `shows_progress`, it may write its progress to stderr."""


LAUNCHERS: Final = ByName[Launcher](
    {"command": "kingslayer.harness.session.pool.children:Child", "test": "kingslayer.addons.libraries.reruns:Rerun"}
)
"""For other subjects than a cluster, by `SubjectKind.launch`."""


def usual_jobs(configs: Iterable[RunConfig]) -> int:
    """Return the default number of concurrent runs: one per CPU in virtual time, and otherwise 1."""
    try:
        configs = list(configs)
        if configs and all(config.exact for config in configs):
            return min(cpu_count(), guests_max())
        return cpu_count() if all(map(is_simulated, configs)) else 1
    except UsageError:  # the check of the campaign says which run is not possible
        return 1


def hard_timeout_s(config: RunConfig) -> float:
    """Return the time after which a run is stopped, unless it still makes progress."""
    factor = EXACT_FACTOR if config.exact else OUTER_FACTOR
    return OUTER_S + factor * config.time_limit_s


def without_valid_files(outcome: Outcome) -> Outcome:
    """Delete the folder of a run if it is valid, and return the outcome as it is then."""
    is_valid = outcome.summary.verdict == "valid" and not outcome.others
    return outcome.without_files() if is_valid else outcome


class LocalExecutor:
    """Executes runs in processes on this machine; see pool.Executor.

    Args:
        store: the folder in which the runs are saved; None saves nothing.
        jobs: the number of runs at a time, or what adapts that number to the machine's load.
        shows_progress: the children of other subjects than a cluster write their progress to stderr.
        reuses: whether real runs reuse running nodes. This needs a store, and one system, version and backend for all
            runs.
        usual_parts: the node instrumentation that every reused cluster gets, so that more runs can share it.
        keeps_valid: whether the folders of valid runs stay in the store.
    """

    def __init__(
        self,
        store: Path | None,
        jobs: int | Headroom,
        *,
        shows_progress: bool = False,
        reuses: bool = False,
        usual_parts: frozenset[str] | None = None,
        keeps_valid: bool = True,
    ) -> None:
        self.is_stopped = False
        self._store = store
        self._jobs = jobs
        self._shows_progress = shows_progress
        self._busy: dict[Signalled, RunConfig] = {}
        self._reuses = reuses
        self._usual_parts = usual_parts
        self._keeps_valid = keeps_valid
        self._forker = Forker(MODULES)
        self._idle: list[Warm] = []
        self._choosing = threading.Lock()

    def slots(self) -> int:
        """Return how many runs may execute concurrently."""
        return self._jobs.slots() if isinstance(self._jobs, Headroom) else self._jobs

    def run(self, config: RunConfig) -> Outcome | None:
        """Execute a run under a hard timeout."""
        if self.is_stopped:
            return None
        if config.subject == CLUSTER and (self._reuses or is_simulated(config)):
            outcome = self.run_with_riders(config, ())[0]
        else:
            try:
                child = self._process_for(config)
            except HarnessError as error:
                return Outcome.of_exception(config, error)
            with closing(child):
                outcome = self._await(config, child)

        # Only here, because a shared cluster needs the CPU time of several: its stall says little about later runs.
        if isinstance(self._jobs, Headroom) and outcome.had_stall():
            self._jobs.stalled(outcome.seconds)
        return outcome if self._keeps_valid else without_valid_files(outcome)

    def _process_for(self, config: RunConfig) -> RunProcess:
        """Start a process for this run alone."""
        if config.subject != CLUSTER:
            launch = LAUNCHERS[kind_of(config).launch(config)]
            return launch(config, self._store, shows_progress=self._shows_progress)
        process = Warm(self._forker, (config.nodes, frozenset()))
        process.start(Order([config], self._store, keeps_cluster=False))
        return process

    def run_with_riders(self, config: RunConfig, riders: Sequence[RunConfig]) -> list[Outcome]:
        """Execute a run in a warm process, together with others that share its cluster. Its outcome comes first."""
        try:
            warm = self._warm(machines_for(config, self._usual_parts))
        except HarnessError as error:  # its faults cannot be planned, which concerns only these runs
            return [Outcome.of_exception(run, error) for run in (config, *riders)]
        warm.start(Order([config, *riders], self._store, self._usual_parts))
        outcome = self._await(config, warm)
        outcomes = [outcome, *(replace(of_rider, seconds=outcome.seconds) for of_rider in warm.of_riders)]
        if any(ended.summary.verdict == "error" for ended in outcomes):
            warm.close()  # the user's code may have left threads or tasks in the process
        else:
            self._idle.append(warm)
        return outcomes

    def _warm(self, machines: Machines | None) -> Warm:
        """Return an idle worker process whose cluster matches `machines`, or start a new process.

        If none matches and IDLE_MAX processes are idle, reassign the oldest one instead.
        """
        with self._choosing:
            fitting = [process for process in self._idle if process.machines == machines]
            if fitting or len(self._idle) >= IDLE_MAX:
                warm = fitting[-1] if fitting else self._idle[0]
                self._idle.remove(warm)
                warm.machines = machines
                return warm
        return Warm(self._forker, machines)

    def _await(self, config: RunConfig, runner: RunProcess) -> Outcome:
        """Wait for a run until its hard timeout, and return its outcome with its duration."""
        start_s = time.monotonic()
        self._busy[runner.process] = config
        try:
            if self.is_stopped:  # `stop` came after the check in `run`, and may have missed this process
                runner.process.send_signal(signal.SIGINT)
            outcome = self._outcome(config, runner, start_s + hard_timeout_s(config))
        except TimeoutError:
            outcome = _ended(config, runner, f"the run did not end within {time.monotonic() - start_s:.0f} s")
        finally:
            del self._busy[runner.process]
        return replace(outcome, seconds=round(time.monotonic() - start_s, 1))

    def _outcome(self, config: RunConfig, runner: RunProcess, end_s: float) -> Outcome:
        """Wait for a run's outcome. If the run ignores `stop`, its outcome is an error.

        Raises:
            TimeoutError: the run is still active at `end_s`, and has made no progress for OUTER_S.
        """
        while not self.is_stopped:
            try:
                return runner.outcome(POLL_S)
            except TimeoutError:
                if runner.has_progressed():
                    end_s = max(end_s, time.monotonic() + OUTER_S)
                if time.monotonic() >= end_s:
                    raise
        with suppress(TimeoutError):
            return runner.outcome(GRACE_S)
        return Outcome.of_error(config, f"the run did not end within {GRACE_S:g} s after it was stopped")

    def stop(self, number: int = signal.SIGINT) -> None:
        """Signal all active runs to heal their faults and check their partial histories."""
        self.is_stopped = True
        for process in tuple(self._busy):
            process.send_signal(number)

    def interrupt(self, config: RunConfig) -> None:
        """End one run early, as Ctrl-C would."""
        for process, running in tuple(self._busy.items()):
            if running == config:
                process.send_signal(signal.SIGINT)

    def close(self) -> None:
        """Stop the idle worker processes that were kept for reuse."""
        with ThreadPoolExecutor() as threads:
            [*threads.map(Warm.close, self._idle)]
        self._idle.clear()
        self._forker.close()


def _ended(config: RunConfig, runner: RunProcess, why: str) -> Outcome:
    """Interrupt a run that exceeded its hard timeout. Return an error outcome, unless the run found an anomaly."""
    runner.process.send_signal(signal.SIGINT)
    with suppress(TimeoutError):
        outcome = runner.outcome(GRACE_S)
        if outcome.summary.anomalies:
            return outcome
        summary = replace(outcome.summary, verdict="error", cause=Cause.HARNESS_FAILED, proved=(), interrupted=False)
        return Outcome(config, summary.with_problems([Problem(Cause.HARNESS_FAILED, why)]))
    return Outcome.of_error(config, why)
