"""The pool that executes runs side by side."""

from __future__ import annotations

import math
import signal
import threading
import time
from collections.abc import Generator, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from typing import Final, Protocol, Self, runtime_checkable

from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import RunConfig
from kingslayer.platforms.needs import require_posix

POLL_S: Final = 0.5
"""How often the pool checks whether its executor can take more runs."""
MANY_RUNS: Final = "doing many runs in one command"
_THREADS_MAX: Final = 10_000

Ticket = Future[list[Outcome]]
"""Stands for the runs on one cluster. Its result has their outcomes in order, or none if they were stopped first."""


class Pool(Protocol):
    """What a session needs of a pool."""

    @property
    def is_stopped(self) -> bool:
        """Whether the runs were told to end. No further one may start."""

    def has_room(self) -> bool:
        """Return whether one more cluster could start now."""

    def admits(self, config: RunConfig) -> bool:
        """Return whether this run may overlap with those under way."""

    def start(self, configs: Sequence[RunConfig]) -> Ticket:
        """Start runs that share one cluster."""

    def ended(self) -> list[Ticket]:
        """Wait for a moment, and return the tickets whose runs have ended since the last call."""

    def interrupt(self, config: RunConfig) -> None:
        """End one run early, as Ctrl-C would."""

    def stop(self) -> None:
        """End all runs in that way."""


class Executor(Protocol):
    """Executes runs, either locally (local_executor.py) or on dask workers (addons/dask/).

    Attributes:
        is_stopped: `stop` was called.
    """

    is_stopped: bool

    def slots(self) -> int:
        """Return how many runs may execute concurrently right now."""

    def run(self, config: RunConfig) -> Outcome | None:
        """Execute a run, and return its outcome; None if it was stopped without one. Must be thread-safe."""

    def stop(self, number: int = signal.SIGINT) -> None:
        """End the runs early, as this signal would, and begin no more."""

    def close(self) -> None:
        """Release all resources. The caller ensures that no run is active."""


@runtime_checkable
class SharesClusters(Protocol):
    """An executor on this machine, which can do more with its runs."""

    def run_with_riders(self, config: RunConfig, riders: Sequence[RunConfig]) -> list[Outcome]:
        """Execute a run together with others that share its cluster. Its outcome comes first."""

    def interrupt(self, config: RunConfig) -> None:
        """End one run early, as Ctrl-C would."""


class RunPool:
    """Keeps an executor busy. Inside its `with` block, Ctrl-C, SIGTERM and SIGHUP end the runs early and raise nothing.

    Runs that use the user's own machines or servers are done one at a time.

    The end of the block stops the runs that are still going on, and waits until they have removed their clusters.

    Attributes:
        has_signal: a signal has come.
        is_overdue: the time of `stop_after` has ended the runs.
    """

    def __init__(self, executor: Executor) -> None:
        require_posix(MANY_RUNS)
        self._executor = executor
        self._threads = ThreadPoolExecutor(_THREADS_MAX)
        self._exit = ExitStack()
        self._running: list[Ticket] = []
        self._exclusive: Ticket | None = None
        self.has_signal = False
        self.is_overdue = False

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            # SIGHUP stays ignored if it is ignored now, as under nohup.
            hangup = () if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else (signal.SIGHUP,)
            for number in (signal.SIGINT, signal.SIGTERM, *hangup):
                before = signal.signal(number, self._pass_on)
                self._exit.callback(signal.signal, number, before)
        return self

    def __exit__(self, *_: object) -> None:
        with self._exit, closing(self._executor):
            self.stop()
            self._threads.shutdown()

    def _pass_on(self, number: int, _frame: object) -> None:
        self.has_signal = True
        self._executor.stop(number)

    @property
    def is_stopped(self) -> bool:
        """Whether a signal or `stop` has stopped the pool."""
        return self._executor.is_stopped

    def stop(self) -> None:
        """End the runs as Ctrl-C would."""
        if not self.is_stopped:  # a second signal would keep the runs from healing
            self._executor.stop()

    def stop_after(self, seconds: float) -> None:
        """End the runs as Ctrl-C would, if the pool is still open after so long."""

        def stop() -> None:
            self.is_overdue = not self.is_stopped
            self.stop()

        timer = threading.Timer(seconds, stop)
        self._exit.callback(timer.cancel)
        timer.start()

    def has_room(self) -> bool:
        """Return whether one more cluster could start now."""
        return len(self._running) < self._executor.slots()

    def admits(self, config: RunConfig) -> bool:
        """Return whether this run may overlap with those under way."""
        return not (self._exclusive in self._running and kind_of(config).is_exclusive(config))

    def start(self, configs: Sequence[RunConfig]) -> Ticket:
        """Start runs that share one cluster. Only a local executor takes more than one."""
        ticket = self._threads.submit(self._execute, configs)
        self._running.append(ticket)
        if kind_of(configs[0]).is_exclusive(configs[0]):
            self._exclusive = ticket
        return ticket

    def _execute(self, configs: Sequence[RunConfig]) -> list[Outcome]:
        host, *riders = configs
        if riders:
            assert isinstance(self._executor, SharesClusters)
            return self._executor.run_with_riders(host, riders)
        outcome = self._executor.run(host)
        return [outcome] if outcome else []

    def ended(self) -> list[Ticket]:
        """Wait for up to POLL_S, and return the tickets whose runs have ended, the oldest first."""
        if not self._running:
            time.sleep(POLL_S)
        done = wait(self._running, POLL_S, FIRST_COMPLETED).done
        ended = [ticket for ticket in self._running if ticket in done]
        self._running = [ticket for ticket in self._running if ticket not in done]
        return ended

    def interrupt(self, config: RunConfig) -> None:
        """End a local run early, as Ctrl-C would. A dask worker finishes its run."""
        if isinstance(self._executor, SharesClusters):
            self._executor.interrupt(config)

    def as_completed(self, configs: Iterable[RunConfig], until_s: float = math.inf) -> Generator[Outcome]:
        """Execute runs outside of any session, and yield each outcome as soon as its run ends.

        Args:
            configs: the runs to execute; may be infinite.
            until_s: no run begins after this value of `time.monotonic`.

        Raises:
            ClusterError: the workers cannot be reached.
        """
        return (outcome for _, outcome in self._numbered(configs, until_s))

    def in_order(self, configs: Iterable[RunConfig], until_s: float = math.inf) -> Generator[Outcome]:
        """Do the same, but yield the outcomes in the order of `configs`. After a signal, some are missing."""
        buffered: dict[int, Outcome] = {}
        next_number = 0
        for number, outcome in self._numbered(configs, until_s):
            buffered[number] = outcome
            while next_number in buffered:
                yield buffered.pop(next_number)
                next_number += 1
        yield from (buffered[number] for number in sorted(buffered))

    def _numbered(self, configs: Iterable[RunConfig], until_s: float) -> Generator[tuple[int, Outcome]]:
        """Execute runs, and yield (position in `configs`, outcome) as each ends."""
        waiting = enumerate(configs)
        positions: dict[Ticket, int] = {}
        pending: tuple[int, RunConfig] | None = None  # the next run, while it cannot start
        while True:
            may_start = time.monotonic() < until_s and not self.is_stopped
            while may_start and self.has_room():
                pending = pending or next(waiting, None)
                if pending is None:
                    may_start = False
                elif self.admits(pending[1]):
                    positions[self.start([pending[1]])] = pending[0]
                    pending = None
                else:
                    break

            if not (positions or may_start):
                return
            for ticket in self.ended():
                if ticket in positions:  # the others belong to a caller that has not waited for all of its runs
                    position = positions.pop(ticket)
                    yield from ((position, outcome) for outcome in ticket.result())
