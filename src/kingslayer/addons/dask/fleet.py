"""The connection to a dask scheduler, and what a session knows about its workers."""

from __future__ import annotations

import logging
import math
import threading
import time
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from typing import Final

from kingslayer.addons.dask import worker as remote
from kingslayer.addons.dask.roster import DaskRoster, DaskWorker
from kingslayer.addons.dask.snapshots import Snapshots
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.text.extras import install_extra

CONNECT_S: Final = 10.0
REFRESH_S: Final = 0.5
"""How often the scheduler is asked for its workers."""
NO_WORKER_S: Final = 300.0
"""How long to wait for a dask worker before giving up, if the scheduler has none."""
ALL_REFUSED_S: Final = 10.0
"""Replaces NO_WORKER_S if all workers were left out from the start. Others may still be starting."""
UPLOADS_MAX: Final = 4
"""How many workers get a build at a time. The scheduler holds a copy for each."""
_RESUME: Final = "the finished runs are stored; run the same command again to resume"


class DaskFleet:
    """The workers of a dask scheduler, and the builds that they have.

    The search, the regression cases and the shrinking of a session share one fleet. So all of them test the same build,
    whatever the user edits meanwhile, and a worker that is left out stays out.

    Attributes:
        changed: guards the roster, and is notified when a worker has a free thread.
        installed: each worker with the name of a snapshot that it has.

    Raises:
        UsageError: dask is not installed, or the address is malformed.
        ClusterError: the scheduler does not answer.
    """

    def __init__(self, address: str, log: Callable[[str], None]) -> None:
        try:
            from distributed import Client
            from distributed.comm import get_address_host_port
        except ImportError:
            raise UsageError(
                "--scheduler needs the Python package dask, which is not installed", install_extra("dask")
            ) from None
        for name in ("distributed", "distributed.client"):
            logging.getLogger(name).setLevel(logging.CRITICAL)  # they log each lost connection with a traceback
        warnings.filterwarnings("ignore", "Sending large graph")  # the graph contains the build

        self.address = address
        self._log = log

        self.roster = DaskRoster(log)
        self.changed = threading.Condition()
        self._slots = -1
        self._refreshed_s = -math.inf

        self.snapshots = Snapshots(log)
        self.installed: set[tuple[DaskWorker, str]] = set()
        self.installing: dict[DaskWorker, threading.Lock] = defaultdict(threading.Lock)
        self.uploads = threading.Semaphore(UPLOADS_MAX)

        self._had_worker_s = time.monotonic()
        try:
            get_address_host_port(address)
            self.client = Client(address, timeout=CONNECT_S, set_as_default=False)
        except OSError:
            raise ClusterError(f"no dask scheduler answers at {address}", "start one with `dask scheduler`") from None
        except (ValueError, TypeError) as error:
            raise UsageError(
                f"--scheduler {address} is not a valid address: {error}", "write it like tcp://host:8786"
            ) from None

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Turn a failed call to the scheduler into a ClusterError."""
        try:
            yield
        except (Exception, CancelledError) as error:  # dask raises many kinds when its connection ends
            raise ClusterError(f"the dask scheduler at {self.address} is no longer reachable", _RESUME) from error

    def slots(self) -> int:
        """Return the number of threads of the workers that are not left out."""
        self.refresh()
        if not self._slots:
            self._give_up_if_overdue()
        return self._slots

    def refresh(self) -> None:
        """Ask the scheduler for its workers, unless the last answer is recent."""
        with self.changed:
            if time.monotonic() - self._refreshed_s < REFRESH_S:
                return
            try:
                with self.asking():
                    threads = self.client.sync(self.client.scheduler.ncores, callback_timeout=3 * CONNECT_S)
            finally:  # also after a failure, or else each waiting thread would sit out the timeout in turn
                self._refreshed_s = time.monotonic()

            self.roster.update(threads)
            slots = sum(worker.threads for worker in self.roster.usable())
            if slots or self._slots:  # the wait for a worker begins when the last one is found missing
                self._had_worker_s = time.monotonic()
            if slots != self._slots:
                self._slots = slots
                self._log(f"runs at a time on the workers: {slots}" if slots else "waiting for a worker")

    def _give_up_if_overdue(self) -> None:
        """Raise ClusterError if there has been no usable worker for too long."""
        with self.changed:
            left_out = [worker for worker in self.roster.workers.values() if worker.left_out]
        # If no run has worked yet, the workers were left out from the start, and the wait is short.
        patience_s = ALL_REFUSED_S if left_out and not self.roster.has_worked else NO_WORKER_S
        if time.monotonic() - self._had_worker_s <= patience_s:
            return

        if not left_out:
            raise ClusterError(f"the dask scheduler has had no worker for {NO_WORKER_S:g} s", _RESUME)
        raise ClusterError(
            f"all dask workers are left out, such as {left_out[0].address}: {left_out[0].left_out}",
            "give the workers what this machine has, then run the same command again to resume",
        )

    def close(self) -> None:
        """Tell the workers to remove their copies of the builds, and disconnect."""
        with suppress(Exception, CancelledError):  # a worker that misses this removes them later
            self.client.run(remote.release, self.snapshots.batch, on_error="ignore", callback_timeout=2)
        with suppress(Exception):
            self.client.close(timeout=2)
