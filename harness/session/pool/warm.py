"""A reusable worker process, which executes runs one after another.

It saves Python's start-up time for simulated runs, and lets real runs of one system reuse their machines.
"""

from __future__ import annotations

import gc
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Final, NoReturn

from msgspec.structs import replace

from kingslayer.api.errors import UsageError, problem_of
from kingslayer.clusters.processes.trees import die_with
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.registry import find_faults, is_simulated
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.run.observer import Quiet, Result
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.children import processor_s
from kingslayer.harness.session.pool.heartbeat import Beating, Heartbeat
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import parts_for
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import RunConfig
from kingslayer.platforms.processes import family

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
_CODE: Final = f"import sys; sys.path[:] = sys.argv[4:]; from {__name__} import serve; serve(*map(int, sys.argv[1:4]))"
CLOSE_S: Final = 30.0

Machines = tuple[int, frozenset[str]]


def machines_for(config: RunConfig, usual_parts: frozenset[str] | None = None) -> Machines | None:
    """Return the cluster that a run needs as (node count, fault-injection features), or None if it is simulated."""
    if is_simulated(config):
        return None
    find_faults(config.system)
    return config.nodes, parts_for(families_of(plan_run(config)), lacks=()).union(usual_parts or ())


class Warm:
    """A handle to a reusable worker process. It inherits `sys.path`, so it can import a user's system.

    The process exits when the thread that created it ends, even if the parent is killed with SIGKILL.

    Args:
        machines: the node count and fault-injection features of its last run; see `machines_for`.

    Attributes:
        of_riders: the outcomes of the last run's riders, once that run has its own.
    """

    def __init__(self, machines: Machines | None = None) -> None:
        self.machines = machines
        self.of_riders: list[Outcome] = []
        self._connection, child_end = Pipe()
        self._heartbeat = Heartbeat()
        descriptors = [child_end.fileno(), self._heartbeat.descriptor]
        argv = [sys.executable, "-c", _CODE, *map(str, (*descriptors, os.getpid(), *sys.path))]
        # The child starts with SIGINT blocked, so that Ctrl-C during its imports prints no traceback.
        old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
        try:
            with child_end:
                self.process = subprocess.Popen(  # noqa: S603
                    argv,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL if machines else None,
                    pass_fds=descriptors,
                    start_new_session=True,
                )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)

    def start(
        self,
        config: RunConfig,
        store: Path | None,
        usual_parts: frozenset[str] | None = None,
        riders: Sequence[RunConfig] = (),
    ) -> None:
        """Begin a run, and its riders. Without a store, it keeps no files and writes no report."""
        self.of_riders = [Outcome.of_error(rider, "the run whose cluster it shared gave no result") for rider in riders]
        self._config = config
        with suppress(OSError):  # `outcome` tells that the process has died
            self._connection.send(([config, *riders], store, usual_parts))

    def outcome(self, timeout_s: float) -> Outcome:
        """Wait for the end of the run, and return its outcome.

        Raises:
            TimeoutError: the run is still active.
        """
        if not self._connection.poll(timeout_s):
            raise TimeoutError
        try:
            outcomes: list[Outcome] = self._connection.recv()
        except (EOFError, OSError):
            return Outcome.of_error(self._config, f"the process of the run ended with code {self.process.wait()}")
        self.of_riders = outcomes[1:]
        return replace(outcomes[0], config=self._config)

    def has_progressed(self) -> bool:
        """Return whether the run has gone on by its plan since the last call."""
        return self._heartbeat.has_beaten()

    def close(self) -> None:
        """Stop the process, after giving it time to remove its machines."""
        with closing(self._heartbeat), self.process:
            self._connection.close()
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(CLOSE_S if self.machines else 0)  # simulated runs have no machines
            self.process.kill()


def serve(descriptor: int, heartbeat: int, parent_pid: int) -> None:
    """The main loop of the worker process: execute runs until the parent closes the connection."""
    gc.freeze()  # modules live as long as the process, so the collector need never visit them
    runs = _Runs(heartbeat)

    def end(*_: object) -> NoReturn:
        for number in _SIGNALS:  # ignore further signals: a parent that dies sends one for each of its threads
            signal.signal(number, lambda *_: None)
        try:
            runs.close()
        finally:
            os._exit(0)

    # A run installs its own handlers. Between runs, a KeyboardInterrupt could hang the event loop.
    for number in _SIGNALS:
        signal.signal(number, end)
    connection = Connection(descriptor)
    with suppress(EOFError, OSError, KeyboardInterrupt):
        die_with(parent_pid, signal.SIGTERM)  # then the run ends early, and removes its files
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])
        cpu_before_s = 0.0
        while True:
            outcomes = runs.run(*connection.recv())
            # With a real cluster, the CPU time includes that of the descendant processes.
            cpu_now_s = sum(map(processor_s, family("", os.getpid()))) if runs.cluster else time.process_time()
            cpu_s = round((cpu_now_s - cpu_before_s) / len(outcomes), 2)
            connection.send([replace(outcome, processor_s=cpu_s) for outcome in outcomes])
            cpu_before_s = cpu_now_s
    end()


class _Runs:
    """The state that a worker process keeps between runs: a temporary store, and a reusable cluster."""

    def __init__(self, heartbeat: int) -> None:
        self._scratch = Path(tempfile.gettempdir(), f"kingslayer-{secrets.token_hex(8)}")
        self.cluster: StandingCluster | None = None
        self.warnings: list[str] = []
        self._observer = Beating(Quiet(self.warnings.append), heartbeat)

    def run(self, configs: Sequence[RunConfig], store: Path | None, parts: frozenset[str] | None) -> list[Outcome]:
        """Execute a run and its riders."""
        self.warnings.clear()
        try:
            results = self._execute(configs, store, parts)
        except Exception as error:  # the replay line shows it in full
            results = [error for _ in configs]
        finally:
            shutil.rmtree(self._scratch, ignore_errors=True)
        return [*map(self._outcome, configs, results)]

    def _execute(
        self, configs: Sequence[RunConfig], store: Path | None, parts: frozenset[str] | None
    ) -> list[Result | Exception]:
        config, *riders = configs
        if store is None:
            self._scratch.mkdir(0o700)
        folder = store or self._scratch
        if is_simulated(config):
            assert not riders
            return [testbeds.run(config, folder, Quiet(), has_report=store is not None)]

        if self.cluster is None:
            observer = self._observer
            self.cluster = StandingCluster(testbeds.Testbed.open(config, observer), config, folder, observer, parts)
        return self.cluster.run_together(configs) if riders else [self.cluster.run(config, erases=True)]

    def _outcome(self, config: RunConfig, result: Result | Exception) -> Outcome:
        if not isinstance(result, Exception):
            return Outcome(config, result.summary)
        summary = Summary.of_problem(problem_of(result, with_hint=True), config.seed)
        return Outcome(config, summary, is_refused=isinstance(result, UsageError), warnings=tuple(self.warnings))

    def close(self) -> None:
        """Remove the temporary store, and shut down the reusable cluster."""
        shutil.rmtree(self._scratch, ignore_errors=True)
        if self.cluster:
            self.cluster.close()
