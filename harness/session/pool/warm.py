"""The child process that does runs on clusters. It gets each request as data, and returns the outcome as data.

It may do many runs. That saves Python's start-up time for simulated runs, and lets real runs reuse their machines.
"""

from __future__ import annotations

import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from msgspec.structs import replace

from kingslayer.harness.bugs.tickets import store_published
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.registry import find_faults, is_simulated
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.run.observer import Quiet, Result
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.children import processor_s
from kingslayer.harness.session.pool.forker import Forker
from kingslayer.harness.session.pool.heartbeat import Beating, Heartbeat
from kingslayer.nemesis import parts_for
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import RunConfig
from kingslayer.platforms.processes import family

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
MODULES: Final = (__name__, "kingslayer.reports.html")
"""What each run imports, and the forker therefore imports for all."""
CLOSE_S: Final = 30.0

Machines = tuple[int, frozenset[str]]


class Order(NamedTuple):
    """What the process is to do next.

    Attributes:
        configs: a run, and the riders that share its cluster.
        store: without one, the runs keep no files and write no report.
        parts: the instrumentation that the nodes get in any case, so that later runs can use them.
        keeps_cluster: whether the machines stay for the next run. Otherwise the run may also go into a sandbox.
    """

    configs: Sequence[RunConfig]
    store: Path | None
    parts: frozenset[str] | None = None
    keeps_cluster: bool = True


def machines_for(config: RunConfig, usual_parts: frozenset[str] | None = None) -> Machines | None:
    """Return the cluster that a run needs as (node count, fault-injection features), or None if it is simulated."""
    if is_simulated(config):
        return None
    find_faults(config.system)
    return config.nodes + config.spare, parts_for(families_of(plan_run(config)), lacks=()).union(usual_parts or ())


class Warm:
    """A handle to a reusable worker process. It inherits `sys.path`, so it can import a user's system.

    Args:
        machines: the node count and fault-injection features of its last run; see `machines_for`.

    Attributes:
        of_riders: the outcomes of the last run's riders, once that run has its own.

    Raises:
        HarnessError: the process cannot start.
    """

    def __init__(self, forker: Forker, machines: Machines | None) -> None:
        self.machines = machines
        self.of_riders: list[Outcome] = []
        self._connection, child_end = Pipe()
        self._heartbeat = Heartbeat()
        with child_end:
            descriptors = [child_end.fileno(), self._heartbeat.descriptor]
            self.process = forker.fork(f"{__name__}:serve", descriptors, shows_errors=machines is None)

    def start(self, order: Order) -> None:
        """Begin a run, and its riders."""
        self._config, *riders = order.configs
        self.of_riders = [Outcome.of_error(rider, "the run whose cluster it shared gave no result") for rider in riders]
        with suppress(OSError):  # `outcome` tells that the process has died
            self._connection.send(order)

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
        with closing(self._heartbeat):
            self._connection.close()
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(CLOSE_S if self.machines else 0)  # simulated runs have no machines
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()


def serve(descriptor: int, heartbeat: int) -> None:
    """The main loop of the worker process: execute runs until the parent closes the connection."""
    runs = _Runs(heartbeat)

    def end(*_: object) -> NoReturn:
        for number in _SIGNALS:  # a further signal must not cut the removal short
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
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])
        cpu_before_s = 0.0
        while True:
            order: Order = connection.recv()
            if not order.keeps_cluster:  # this run is the only one, and removes all that it has begun as it unwinds
                for number in (*_SIGNALS, signal.SIGHUP):
                    signal.signal(number, signal.default_int_handler)
            outcomes = runs.run(order)
            # With a real cluster, the CPU time includes that of the descendant processes.
            is_real = runs.cluster or not order.keeps_cluster
            cpu_now_s = sum(map(processor_s, family("", os.getpid()))) if is_real else time.process_time()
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

    def run(self, order: Order) -> list[Outcome]:
        """Execute a run and its riders."""
        self.warnings.clear()
        try:
            results = self._execute(order)
        except Exception as error:  # the replay line shows it in full
            results = [error for _ in order.configs]
        finally:
            shutil.rmtree(self._scratch, ignore_errors=True)
        return [*map(self._outcome, order.configs, results)]

    def _execute(self, order: Order) -> list[Result | Exception]:
        config, *riders = order.configs
        if order.store is None:
            self._scratch.mkdir(0o700)
        folder = order.store or self._scratch
        if is_simulated(config):
            assert not riders
            return [testbeds.run(config, folder, Quiet(), has_report=order.store is not None)]
        if not order.keeps_cluster:
            result = testbeds.run(config, folder, self._observer, has_report=order.store is not None)
            if order.store and result.summary.anomalies:
                store_published(result)
            return [result]

        if self.cluster is None:
            testbed = testbeds.Testbed.open(config, self._observer)
            self.cluster = StandingCluster(testbed, config, folder, self._observer, order.parts)
        return self.cluster.run_together(order.configs) if riders else [self.cluster.run(config, erases=True)]

    def _outcome(self, config: RunConfig, result: Result | Exception) -> Outcome:
        if isinstance(result, Exception):
            return replace(Outcome.of_exception(config, result), warnings=tuple(self.warnings))
        return Outcome(config, result.summary)

    def close(self) -> None:
        """Remove the temporary store, and shut down the reusable cluster."""
        shutil.rmtree(self._scratch, ignore_errors=True)
        if self.cluster:
            self.cluster.close()
