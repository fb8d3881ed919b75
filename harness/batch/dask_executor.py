"""An executor that sends runs, and the build that they test, to the workers of a dask scheduler."""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
import signal
import threading
import time
import warnings
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import CancelledError, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, UsageError, describe
from kingslayer.harness.batch.local_executor import hard_timeout_s
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.remote import worker as remote
from kingslayer.harness.batch.remote.roster import Attempts, DaskRoster, DaskWorker, may_be_workers_fault
from kingslayer.harness.batch.remote.slot import Done, Mismatch, RunRequest
from kingslayer.harness.batch.remote.snapshots import BuildSnapshot, Snapshots
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.options.config import RunConfig
from kingslayer.text.extras import install_extra

CONNECT_S: Final = 10.0
POLL_S: Final = 0.1
REFRESH_S: Final = 0.5
"""How often the scheduler is asked for its workers."""
NO_WORKER_S: Final = 300.0
"""How long to wait for a dask worker before giving up, if the scheduler has none."""
ALL_REFUSED_S: Final = 10.0
"""Replaces NO_WORKER_S if all workers were left out from the start. Others may still be starting."""
LOSSES_MAX: Final = 4
"""A run is an error if this many workers die under it, as in dask. It may be what kills them."""
UPLOADS_MAX: Final = 4
"""How many workers get a build at a time. The scheduler holds a copy for each."""
_CALL: Final = "__import__('pkgutil').resolve_name(function)(name, data)"
"""A task names its function in a string. If it were pickled, another kingslayer could not even read the task."""
_RESUME: Final = "the finished runs are stored; run the same command again to resume"


class _Abandoned(Exception):
    """A task has no result, because its worker is gone or the executor was stopped."""


class _TaskFailed(Exception):
    """A task has raised its `__cause__`, or has not ended in time."""


class DaskExecutor:
    """Implements pool.Executor with one run per dask thread. If a worker dies or fails, another one repeats its run.

    Args:
        planned: runs whose builds are read now. Any other build is read for its first run.
        keeps_valid: whether the files of valid runs are copied into the store.

    Raises:
        UsageError: dask is not installed, or the address is malformed.
        ClusterError: the scheduler does not answer.
    """

    def __init__(
        self,
        store: Path | None,
        address: str,
        log: Callable[[str], None],
        *,
        planned: Iterable[RunConfig] = (),
        keeps_valid: bool = True,
    ) -> None:
        try:
            from distributed import Client
            from distributed.comm import get_address_host_port
        except ImportError:
            raise UsageError(
                "--scheduler needs the Python package dask, which is not installed", install_extra("dask")
            ) from None
        for name in ("distributed", "distributed.client"):
            logging.getLogger(name).setLevel(logging.CRITICAL)  # they log each lost connection with a traceback
        warnings.filterwarnings("ignore", "Sending large graph")  # that is the build

        self.is_stopped = False
        self._store = store
        self._address = address
        self._log = log
        self._keeps_valid = keeps_valid

        self._roster = DaskRoster(log)
        self._changed = threading.Condition()  # guards the roster
        self._slots = -1
        self._refreshed_s = -math.inf

        self._snapshots = Snapshots(log)
        for config in planned:
            self._snapshots.of(config)
        self._installed: set[tuple[DaskWorker, str]] = set()
        self._installing: dict[DaskWorker, threading.Lock] = defaultdict(threading.Lock)
        self._uploads = threading.Semaphore(UPLOADS_MAX)

        self._had_worker_s = time.monotonic()
        try:
            get_address_host_port(address)
            self._client = Client(address, timeout=CONNECT_S, set_as_default=False)
        except OSError:
            raise ClusterError(f"no dask scheduler answers at {address}", "start one with `dask scheduler`") from None
        except (ValueError, TypeError) as error:
            raise UsageError(
                f"--scheduler {address} is not a valid address: {error}", "write it like tcp://host:8786"
            ) from None

    @contextmanager
    def _asking(self) -> Iterator[None]:
        try:
            yield
        except (Exception, CancelledError) as error:  # dask raises many kinds when its connection ends
            raise ClusterError(f"the dask scheduler at {self._address} is no longer reachable", _RESUME) from error

    def slots(self) -> int:
        """Return the number of threads of the workers that are not left out."""
        self._refresh()
        if not self._slots:
            self._give_up_if_overdue()
        return self._slots

    def _refresh(self) -> None:
        with self._changed:
            if time.monotonic() - self._refreshed_s < REFRESH_S:
                return
            try:
                with self._asking():
                    threads = self._client.sync(self._client.scheduler.ncores, callback_timeout=3 * CONNECT_S)
            finally:  # or each waiting thread would sit out the timeout in turn
                self._refreshed_s = time.monotonic()

            self._roster.update(threads)
            slots = sum(worker.threads for worker in self._roster.usable())
            if slots != self._slots:
                self._slots = slots
                self._log(f"runs at a time on the workers: {slots}" if slots else "waiting for a worker")
            if slots:
                self._had_worker_s = time.monotonic()

    def _give_up_if_overdue(self) -> None:
        """Raise ClusterError if there has been no usable worker for too long."""
        with self._changed:
            left_out = [worker for worker in self._roster.workers.values() if worker.left_out]
        patience_s = ALL_REFUSED_S if left_out and not self._roster.has_worked else NO_WORKER_S
        if time.monotonic() - self._had_worker_s <= patience_s:
            return

        if not left_out:
            raise ClusterError(f"the dask scheduler has had no worker for {NO_WORKER_S:g} s", _RESUME)
        raise ClusterError(
            f"all dask workers are left out, such as {left_out[0].address}: {left_out[0].left_out}",
            "give the workers what this machine has, then run the same command again to resume",
        )

    def run(self, config: RunConfig) -> Outcome | None:
        """Execute a run on a dask worker, and copy its files into the store. Return None if `stop` is called first."""
        attempts = Attempts(config)
        done: Done | None = None
        losses = 0
        while worker := self._reserve(attempts):
            try:
                reply = self._attempt(worker, config)
            except _Abandoned:
                losses += 1
                if losses == LOSSES_MAX:
                    return Outcome.of_error(config, f"{losses} workers died during this run")
                continue

            with self._changed:
                worker.active -= 1
                self._changed.notify_all()
                if isinstance(reply, Mismatch):
                    self._roster.leave_out(worker, reply.reason)
                    continue

                done = replace(reply, outcome=replace(reply.outcome, config=config))
                if not may_be_workers_fault(done.outcome):
                    self._roster.note_success(attempts, worker)
                    break
                self._roster.note_failure(attempts, worker, done.outcome.why().partition("\n")[0])

        if done is None:
            return None
        return done.stored(self._store) if self._store else done.outcome

    def _reserve(self, attempts: Attempts) -> DaskWorker | None:
        """Wait for a worker that may try a run. Return None if the run's error stands, or after `stop`."""
        with self._changed:
            while not self.is_stopped:
                self.slots()
                if worker := self._roster.reserve(attempts):
                    return worker
                if self._roster.usable() and not self._roster.candidates(attempts):
                    break
                self._changed.wait(REFRESH_S)
        return None

    def _attempt(self, worker: DaskWorker, config: RunConfig) -> Done | Mismatch:
        """Execute a run on one worker. The worker gets the build first, unless it has it."""
        snapshot = self._snapshots.of(config)
        names = [config.schedule] if config.schedule else [name for name in config.nemesis if name.endswith(SUFFIX)]
        faults = b"".join(Path(name).read_bytes() for name in names)
        request = msgspec.json.encode(RunRequest(config, faults, snapshot.expected, self._keeps_valid))
        limit_s = 2 * hard_timeout_s(config)  # the thread may still be busy with a run of another driver

        try:
            while True:
                self._install(worker, snapshot, limit_s)
                if reply := self._call(worker, remote.execute, snapshot.name, request, limit_s):
                    decoded: Done | Mismatch = msgspec.json.decode(reply, type=Done | Mismatch)
                    return decoded
                self._installed.discard((worker, snapshot.name))  # the worker has restarted, or was idle for long
        except msgspec.DecodeError as error:
            return Mismatch(f"its kingslayer gave a reply that this one cannot read: {error}")
        except _TaskFailed as error:
            if isinstance(error.__cause__, ImportError | AttributeError):
                return Mismatch(f"it has no kingslayer, or another release ({error})")
            return Done(Outcome.of_error(config, f"its worker {worker.address} failed: {error}"))

    def _install(self, worker: DaskWorker, snapshot: BuildSnapshot, limit_s: float) -> None:
        with self._changed:
            installing = self._installing[worker]
        with installing:
            if (worker, snapshot.name) not in self._installed:
                with self._uploads:
                    self._call(worker, remote.install, snapshot.name, snapshot.delivery, limit_s)
                self._installed.add((worker, snapshot.name))

    def _call(
        self, worker: DaskWorker, function: Callable[[str, bytes], bytes | None], name: str, data: bytes, limit_s: float
    ) -> bytes | None:
        """Return `function(name, data)`, as a task on this worker computes it."""
        if self.is_stopped:
            raise _Abandoned
        variables = {"function": f"{function.__module__}:{function.__name__}", "name": name, "data": data}
        key = f"kingslayer-{secrets.token_hex(16)}"
        with self._asking():
            future = self._client.submit(eval, _CALL, variables, key=key, workers=[worker.address])
            # `future.result()` would block for good if the worker died before it handed over a finished result.
            result = asyncio.run_coroutine_threadsafe(_result_of(future), self._client.loop.asyncio_loop)

        end_s = time.monotonic() + limit_s
        try:
            while not (wait([result], POLL_S).done or result.cancelled()):
                if self.is_stopped or worker.is_gone:
                    raise _Abandoned
                if time.monotonic() > end_s:
                    raise _TaskFailed(f"it did not answer within {limit_s:g} s")
                self._refresh()

            if future.status == "error" and (error := result.exception()):
                raise _TaskFailed(describe(error)) from error
            with self._asking():
                return result.result()
        finally:
            result.cancel()
            future.release()

    def stop(self, number: int = signal.SIGINT) -> None:
        """Stop waiting for unfinished runs. They continue on their dask workers until they end."""
        self.is_stopped = True

    def close(self) -> None:
        """Tell the workers to remove their copies of the builds, and disconnect."""
        with suppress(Exception, CancelledError):  # a worker that misses this removes them later
            self._client.run(remote.release, self._snapshots.batch, on_error="ignore", callback_timeout=2)
        with suppress(Exception):
            self._client.close(timeout=2)


async def _result_of(future: Awaitable[bytes | None]) -> bytes | None:
    return await future
