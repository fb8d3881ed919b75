"""An executor that sends runs to the workers of a dask scheduler."""

from __future__ import annotations

import logging
import signal
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, UsageError, describe
from kingslayer.harness.batch.local_executor import LocalExecutor
from kingslayer.harness.batch.outcome import Outcome, latest_files
from kingslayer.harness.run.runner import write_report
from kingslayer.harness.run.store import RUN, RunFolder
from kingslayer.harness.subjects.kinds import kind_of
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.options.config import RunConfig
from kingslayer.text.extras import install_extra

CONNECT_S: Final = 10.0
POLL_S: Final = 0.1
NO_WORKER_S: Final = 300.0
"""How long to wait for a dask worker before giving up, if the scheduler has none."""
_RESUME: Final = "the finished runs are stored; run the same command again to resume"


class DaskExecutor:
    """Implements pool.Executor with one run per dask thread. If a worker dies, dask repeats its runs.

    Raises:
        UsageError: dask is not installed, or the address is malformed.
        ClusterError: the scheduler does not answer.
    """

    def __init__(self, store: Path | None, address: str, log: Callable[[str], None]) -> None:
        try:
            from distributed import Client
            from distributed.comm import get_address_host_port
        except ImportError:
            raise UsageError(
                "--scheduler needs the Python package dask, which is not installed", install_extra("dask")
            ) from None
        for name in ("distributed", "distributed.client"):
            logging.getLogger(name).setLevel(logging.CRITICAL)  # they log each lost connection with a traceback
        self._store, self._address, self._log = store, address, log
        self.is_stopped = False
        self._slots, self._worked_s = -1, time.monotonic()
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
        with self._asking():
            slots = sum(self._client.sync(self._client.scheduler.ncores, callback_timeout=3 * CONNECT_S).values())
        if slots != self._slots:
            self._slots = slots
            self._log(f"runs at a time on the workers: {slots}" if slots else "waiting for a worker")
        if slots:
            self._worked_s = time.monotonic()
        elif time.monotonic() - self._worked_s > NO_WORKER_S:
            raise ClusterError(f"the dask scheduler has had no worker for {NO_WORKER_S:g} s", _RESUME)
        return self._slots

    def run(self, config: RunConfig) -> Outcome | None:
        """Execute a run on a dask worker, and copy its files into the store. Return None if `stop` is called first."""
        names = [config.schedule] if config.schedule else [name for name in config.nemesis if name.endswith(SUFFIX)]
        faults = b"".join(Path(name).read_bytes() for name in names)
        with self._asking():
            future = self._client.submit(_run_and_pack, msgspec.json.encode(config), faults, pure=False)
            while not future.done():
                if self.is_stopped:
                    return None
                time.sleep(POLL_S)
            if (error := future.exception()) is not None:
                return Outcome.of_error(config, f"its worker failed: {describe(error)}")
            encoded, packed = future.result(timeout=NO_WORKER_S)
        outcome = replace(msgspec.json.decode(encoded, type=Outcome), config=config)
        unpacked = {name: zlib.decompress(data) for name, data in packed.items()}
        return outcome.stored(unpacked, self._store) if packed and self._store else outcome

    def stop(self, number: int = signal.SIGINT) -> None:
        """Stop waiting for unfinished runs. They continue on their dask workers until they end."""
        self.is_stopped = True

    def close(self) -> None:
        with suppress(Exception):
            self._client.close(timeout=2)


def _run_and_pack(encoded: bytes, faults: bytes) -> tuple[bytes, dict[str, bytes]]:
    """Execute a run on a worker. Return its outcome as JSON, and its compressed files by their names.

    Args:
        encoded: its configuration as JSON.
        faults: the content of the file that describes its faults, if there is one.
    """
    given = config = msgspec.json.decode(encoded, type=RunConfig)
    with tempfile.TemporaryDirectory(prefix="kingslayer-") as folder:
        if config.schedule:
            name = f"faults{Path(config.schedule).suffix}"
            config = replace(config, schedule=str(RunFolder(Path(folder)).write(name, faults)))
        elif faults:
            config = replace(config, nemesis=(str(RunFolder(Path(folder)).write(f"faults{SUFFIX}", faults)),))
        with closing(LocalExecutor(Path(folder), 1)) as executor:
            outcome = executor.run(kind_of(config).respelled(config))
        if faults and outcome and outcome.summary.store:
            _restore_names(RunFolder(Path(outcome.summary.store)), given)
        packed = {name: zlib.compress(data, 1) for name, data in latest_files(Path(folder)).items()}
    return msgspec.json.encode(outcome), packed


def _restore_names(folder: RunFolder, given: RunConfig) -> None:
    """Rewrite a stored run so that it names the user's schedule file, not the worker's temporary copy."""
    if (record := folder.record()) and (summary := folder.summary()):
        config = kind_of(given).respelled(replace(record.config, schedule=given.schedule, nemesis=given.nemesis))
        folder.write_json(RUN, replace(record, config=config))
        write_report(folder, folder.history(), summary)
