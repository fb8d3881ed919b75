"""The pool that executes runs concurrently, for driver.py and `shrink`."""

from __future__ import annotations

import math
import signal
import threading
import time
from collections.abc import Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from typing import Final, Protocol, Self

from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import RunConfig
from kingslayer.platforms.needs import require_posix

POLL_S: Final = 0.5
"""How often the pool checks whether its executor can take more runs."""
MANY_RUNS: Final = "doing many runs in one command"
_THREADS_MAX: Final = 10_000

_Running = Future[Outcome | list[Outcome] | None]


class Executor(Protocol):
    """Executes runs, either locally (local_executor.py) or on dask workers (addons/dask/).

    Attributes:
        is_stopped: `stop` was called.
    """

    is_stopped: bool

    def slots(self) -> int:
        """Return how many runs may execute concurrently right now."""

    def run(self, config: RunConfig) -> Outcome | list[Outcome] | None:
        """Execute a run, and return its outcome; None if it was stopped without one. Must be thread-safe.

        For `as_completed`, an executor may add the outcomes of runs that have shared the cluster.
        """

    def stop(self, number: int = signal.SIGINT) -> None:
        """End the runs early, as this signal would, and begin no more."""

    def close(self) -> None:
        """Release all resources. The caller ensures that no run is active."""


class RunPool:
    """Keeps an executor busy. Inside its `with` block, Ctrl-C, SIGTERM and SIGHUP end the runs early and raise nothing.

    Runs that use the user's own machines or servers are done one at a time.

    The end of the block stops the runs that are still going on, and waits until they have removed their clusters.
    """

    def __init__(self, executor: Executor) -> None:
        require_posix(MANY_RUNS)
        self._executor = executor
        self._threads = ThreadPoolExecutor(_THREADS_MAX)
        self._exit = ExitStack()
        self.is_overdue = False

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            # SIGHUP stays ignored if it is ignored now, as under nohup.
            hangup = () if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else (signal.SIGHUP,)
            for number in (signal.SIGINT, signal.SIGTERM, *hangup):
                before = signal.signal(number, lambda number, _: self._executor.stop(number))
                self._exit.callback(signal.signal, number, before)
        return self

    def __exit__(self, *_: object) -> None:
        with self._exit, closing(self._executor):
            if not self.is_stopped:  # a second signal would keep the runs from healing
                self._executor.stop()
            self._threads.shutdown()

    @property
    def is_stopped(self) -> bool:
        """Whether a signal has stopped the pool."""
        return self._executor.is_stopped

    def stop_after(self, seconds: float) -> None:
        """End the runs as Ctrl-C would, if the pool is still open after so long."""

        def stop() -> None:
            if not self.is_stopped:
                self.is_overdue = True
                self._executor.stop()

        timer = threading.Timer(seconds, stop)
        self._exit.callback(timer.cancel)
        timer.start()

    def as_completed(self, configs: Iterable[RunConfig], until_s: float = math.inf) -> Iterator[Outcome]:
        """Execute runs, and yield each outcome as soon as its run ends.

        Args:
            configs: the runs to execute; may be infinite.
            until_s: no run begins after this value of `time.monotonic`.

        Raises:
            ClusterError: the workers cannot be reached.
        """
        return (outcome for _, outcome in self._numbered(configs, until_s))

    def in_order(self, configs: Iterable[RunConfig], until_s: float = math.inf) -> Generator[Outcome]:
        """Execute runs, and yield their outcomes in the order of `configs`. After a signal, some are missing."""
        buffered: dict[int, Outcome] = {}
        next_number = 0
        for number, outcome in self._numbered(configs, until_s):
            buffered[number] = outcome
            while next_number in buffered:
                yield buffered.pop(next_number)
                next_number += 1
        yield from (buffered[number] for number in sorted(buffered))

    def _numbered(self, configs: Iterable[RunConfig], until_s: float) -> Iterator[tuple[int, Outcome]]:
        """Execute runs, and yield (position in `configs`, outcome) as each ends. Exclusive runs never overlap."""
        waiting = enumerate(configs)
        running: dict[_Running, int] = {}
        exclusive_run: _Running | None = None
        pending: tuple[int, RunConfig] | None = None  # the next (position, config), while it cannot start
        while True:
            may_start = time.monotonic() < until_s and not self.is_stopped
            slots = self._executor.slots() if may_start else 0
            while len(running) < slots and (pending := pending or next(waiting, None)):
                if (is_exclusive := kind_of(pending[1]).is_exclusive(pending[1])) and exclusive_run in running:
                    break
                running[future := self._threads.submit(self._executor.run, pending[1])] = pending[0]
                exclusive_run = future if is_exclusive else exclusive_run
                pending = None

            if not running:
                if slots or not may_start:  # a slot stays free only if no config is left
                    return
                time.sleep(POLL_S)

            finished = wait(running, POLL_S, FIRST_COMPLETED).done
            for future in sorted(finished, key=running.__getitem__):
                number = running.pop(future)
                result = future.result()
                outcomes = [result] if isinstance(result, Outcome) else result or []
                for outcome in outcomes:
                    yield number, outcome
