"""An executor that sends runs, and the build that they test, to the workers of a dask scheduler."""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import wait
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.dask import worker as remote
from kingslayer.addons.dask.fleet import REFRESH_S, DaskFleet
from kingslayer.addons.dask.roster import Attempts, DaskWorker, may_be_workers_fault
from kingslayer.addons.dask.slot import Done, Mismatch, RunRequest
from kingslayer.addons.dask.snapshots import BuildSnapshot
from kingslayer.api.errors import describe
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.local_executor import hard_timeout_s
from kingslayer.harness.session.pool.place import Fleet
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.options.config import RunConfig

POLL_S: Final = 0.1
LOSSES_MAX: Final = 4
"""A run is an error if this many workers die under it, as in dask. It may be what kills them."""
_CALL: Final = "__import__('pkgutil').resolve_name(function)(name, data)"
"""A task names its function in a string. If it were pickled, another kingslayer could not even read the task."""


class _Abandoned(Exception):
    """A task has no result, because its worker is gone or the executor was stopped."""


class _TaskFailed(Exception):
    """A task has raised its `__cause__`, or has not ended in time."""


class DaskConnection(Fleet):
    """The workers of a dask scheduler, as a batch uses them. It raises what DaskFleet raises."""

    def __init__(self, address: str, log: Callable[[str], None]) -> None:
        self._fleet = DaskFleet(address, log)

    @property
    def address(self) -> str:
        """The address of the scheduler."""
        return self._fleet.address

    def read_build(self, config: RunConfig) -> None:
        """Take the snapshot of a run's build."""
        self._fleet.snapshots.of(config)

    def executor(self, store: Path | None, *, keeps_valid: bool, owns_fleet: bool) -> DaskExecutor:
        """Return an executor on these workers."""
        return DaskExecutor(store, self._fleet, keeps_valid=keeps_valid, owns_fleet=owns_fleet)

    def close(self) -> None:
        """Tell the workers to remove their copies of the builds, and disconnect."""
        self._fleet.close()


class DaskExecutor:
    """Implements pool.Executor with one run per dask thread. If a worker dies or fails, another one repeats its run.

    Args:
        keeps_valid: whether the files of valid runs are copied into the store.
    """

    def __init__(self, store: Path | None, fleet: DaskFleet, *, keeps_valid: bool, owns_fleet: bool) -> None:
        self.is_stopped = False
        self._store = store
        self._fleet = fleet
        self._keeps_valid = keeps_valid
        self._owns_fleet = owns_fleet

    def slots(self) -> int:
        """Return the number of threads of the workers that are not left out."""
        return self._fleet.slots()

    def run(self, config: RunConfig) -> Outcome | None:
        """Execute a run on a dask worker, and copy its files into the store. Return None if `stop` is called first."""
        attempts = Attempts(config)
        done: Done | None = None
        losses = 0
        while worker := self._reserve(attempts):
            try:
                reply = self._attempt(worker, config)
            except _Abandoned:
                self._free(worker)
                losses += 1
                if losses == LOSSES_MAX:
                    return Outcome.of_error(config, f"{losses} workers died during this run")
                continue
            except BaseException:
                self._free(worker)  # later pools of the batch need this worker's thread
                raise

            with self._fleet.changed:
                self._free(worker)
                if isinstance(reply, Mismatch):
                    self._fleet.roster.leave_out(worker, reply.reason)
                    continue

                done = replace(reply, outcome=replace(reply.outcome, config=config))
                if not may_be_workers_fault(done.outcome):
                    self._fleet.roster.note_success(attempts, worker)
                    break
                self._fleet.roster.note_failure(attempts, worker, done.outcome.why().partition("\n")[0])

        if done is None:
            return None
        return done.stored(self._store) if self._store else done.outcome

    def _reserve(self, attempts: Attempts) -> DaskWorker | None:
        """Wait for a worker that may try a run. Return None if no worker may retry it, or after `stop`."""
        with self._fleet.changed:
            while not self.is_stopped:
                self.slots()  # refreshes the workers, and gives up if there has been none for too long
                if worker := self._fleet.roster.reserve(attempts):
                    return worker
                if self._fleet.roster.usable() and not self._fleet.roster.candidates(attempts):
                    break
                self._fleet.changed.wait(REFRESH_S)
        return None

    def _free(self, worker: DaskWorker) -> None:
        """Give back the thread that `_reserve` has taken."""
        with self._fleet.changed:
            worker.active -= 1
            self._fleet.changed.notify_all()

    def _attempt(self, worker: DaskWorker, config: RunConfig) -> Done | Mismatch:
        """Execute a run on one worker. The worker gets the build first, unless it has it."""
        snapshot = self._fleet.snapshots.of(config)
        paths = [config.schedule] if config.schedule else [name for name in config.nemesis if name.endswith(SUFFIX)]
        schedule_bytes = b"".join(Path(name).read_bytes() for name in paths)
        known = os.environ.get(KNOWN_BUGS, "")
        request = msgspec.json.encode(RunRequest(config, schedule_bytes, snapshot.expected, self._keeps_valid, known))
        limit_s = 2 * hard_timeout_s(config)  # the thread may still be busy with a run of another driver

        try:
            while True:
                self._install(worker, snapshot, limit_s)
                if reply := self._call(worker, remote.execute, snapshot.name, request, limit_s):
                    decoded: Done | Mismatch = msgspec.json.decode(reply, type=Done | Mismatch)
                    return decoded
                # Without a reply, the worker has lost the build: it has restarted, or was idle for long.
                self._fleet.installed.discard((worker, snapshot.name))
        except msgspec.DecodeError as error:
            return Mismatch(f"its kingslayer gave a reply that this one cannot read: {error}")
        except _TaskFailed as error:
            if isinstance(error.__cause__, ImportError | AttributeError):
                return Mismatch(f"it has no kingslayer, or another release ({error})")
            return Done(Outcome.of_error(config, f"its worker {worker.address} failed: {error}"))

    def _install(self, worker: DaskWorker, snapshot: BuildSnapshot, limit_s: float) -> None:
        """Send a build to a dask worker, unless the worker already has it."""
        with self._fleet.changed:
            worker_lock = self._fleet.installing[worker]
        with worker_lock:
            if (worker, snapshot.name) not in self._fleet.installed:
                with self._fleet.uploads:
                    self._call(worker, remote.install, snapshot.name, snapshot.delivery, limit_s)
                self._fleet.installed.add((worker, snapshot.name))

    def _call(
        self, worker: DaskWorker, function: Callable[[str, bytes], bytes | None], name: str, data: bytes, limit_s: float
    ) -> bytes | None:
        """Return `function(name, data)`, as a task on this worker computes it."""
        if self.is_stopped:
            raise _Abandoned
        variables = {"function": f"{function.__module__}:{function.__name__}", "name": name, "data": data}
        key = f"kingslayer-{secrets.token_hex(16)}"
        with self._fleet.asking():
            future = self._fleet.client.submit(eval, _CALL, variables, key=key, workers=[worker.address])
            # `future.result()` would block for good if the worker died before it handed over a finished result.
            result = asyncio.run_coroutine_threadsafe(_result_of(future), self._fleet.client.loop.asyncio_loop)

        end_s = time.monotonic() + limit_s
        try:
            while not (wait([result], POLL_S).done or result.cancelled()):
                if self.is_stopped or worker.is_gone:
                    raise _Abandoned
                if time.monotonic() > end_s:
                    raise _TaskFailed(f"it did not answer within {limit_s:g} s")
                self._fleet.refresh()

            if future.status == "error" and (error := result.exception()):
                raise _TaskFailed(describe(error)) from error
            with self._fleet.asking():
                return result.result()
        finally:
            result.cancel()
            future.release()

    def stop(self, number: int = signal.SIGINT) -> None:
        """Stop waiting for unfinished runs. They continue on their dask workers until they end."""
        self.is_stopped = True

    def close(self) -> None:
        """Close the fleet, unless other executors share it."""
        if self._owns_fleet:
            self._fleet.close()


async def _result_of(future: Awaitable[bytes | None]) -> bytes | None:
    return await future
