"""Chooses the dask worker for each run, and decides whether a failure is the fault of the worker or of the build.

A failure alone does not tell: a broken build fails on every worker. So another worker repeats the run, and a worker is
blamed only for runs that worked elsewhere. This module has no I/O, and its caller holds a lock.

A worker with another build is left out, and so is one on which three runs in a row fail that work elsewhere, until it
is restarted. If a worker dies, another repeats its run. If the scheduler goes away, or has no usable worker for five
minutes (ten seconds if all are left out from the start), the night ends with exit code 4, and can be resumed. After
Ctrl-C, the workers finish their runs, but those results are discarded.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.causes import Cause
from kingslayer.options.config import RunConfig

STRIKES_MAX: Final = 3
"""A worker is left out after this many runs in a row that worked only elsewhere. One or two may be bad luck."""
WITNESSES: Final = 2
"""An error stands when it has occurred on this many workers on which other runs of the system have worked."""
_OF_A_MACHINE: Final = (
    Cause.HARNESS_FAILED,
    Cause.CONTRACT_BROKEN,
    Cause.REFUSED,
    Cause.BOOT_FAILED,
    Cause.ENVIRONMENT_FAILED,
    Cause.FAULT_UNVERIFIED,
    Cause.INTERRUPTED,
    Cause.TOO_SLOW,
)


def may_be_workers_fault(outcome: Outcome) -> bool:
    """Return whether another worker might do better. An anomaly and a checker's crash count wherever they occur."""
    if any(summary.anomalies or summary.has_crashed for summary in (outcome.summary, *outcome.others)):
        return False
    return outcome.summary.cause in _OF_A_MACHINE


@dataclass(eq=False)
class DaskWorker:
    """What the driver knows about one dask worker.

    Attributes:
        worked: the setups of which a run has worked on it; see `Attempts.setup`.
        failed: the setups whose latest run has failed on it.
        left_out: why it gets no more runs; empty if it does.
    """

    address: str
    threads: int
    active: int = 0
    strikes: int = 0
    worked: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    left_out: str = ""
    is_gone: bool = False


class Attempts:
    """The attempts at one run.

    Attributes:
        setup: what a machine must be able to run. A worker may have Docker for one system, and lack Java for another.
        failures: the workers on which the run has failed, each with the error.
    """

    def __init__(self, config: RunConfig) -> None:
        self.setup = repr((config.system_and_version(), config.binary, config.image, config.backend, config.exact))
        self.failures: dict[DaskWorker, str] = {}


class DaskRoster:
    """The workers of a scheduler.

    Attributes:
        workers: those that are connected, by address.
        has_worked: a run has worked on some worker.
    """

    def __init__(self, log: Callable[[str], None]) -> None:
        self.workers: dict[str, DaskWorker] = {}
        self.has_worked = False
        self._log = log

    def update(self, threads: Mapping[str, int]) -> None:
        """Note which workers are connected, with their numbers of threads. A worker that returns starts afresh."""
        for address in sorted(self.workers.keys() - threads.keys()):
            self.workers.pop(address).is_gone = True
            self._log(f"the worker {address} is gone")
        for address, count in threads.items():
            if address not in self.workers:
                self.workers[address] = DaskWorker(address, count)

    def usable(self) -> list[DaskWorker]:
        """Return the workers that are not left out."""
        return [worker for worker in self.workers.values() if not worker.left_out]

    def candidates(self, run: Attempts) -> list[DaskWorker]:
        """Return the workers that may try a run next. If a failed run has none, its error stands."""
        if not run.failures:
            return self.usable()

        # A failure counts against the build if other runs of this setup have worked on that worker.
        trusted_failures = [worker for worker in run.failures if run.setup in worker.worked and not worker.left_out]
        if len(trusted_failures) >= WITNESSES:
            return []

        # A broken worker fails fast and is always free. So the run waits for a worker that has not only failed.
        untried = [worker for worker in self.usable() if worker not in run.failures]
        hopeful = [worker for worker in untried if run.setup in worker.worked or run.setup not in worker.failed]
        return [worker for worker in hopeful if run.setup not in worker.failed] or hopeful

    def reserve(self, run: Attempts) -> DaskWorker | None:
        """Take a thread of the best candidate, and return that worker; None if all are busy."""
        free = [worker for worker in self.candidates(run) if worker.active < worker.threads]
        if not free:
            return None

        chosen = min(free, key=lambda worker: (worker.strikes, worker.active / worker.threads))
        chosen.active += 1
        return chosen

    def note_failure(self, run: Attempts, worker: DaskWorker, error: str) -> None:
        """Note that a run has failed in a way that may be the worker's fault."""
        run.failures[worker] = error
        worker.failed.add(run.setup)

    def note_success(self, run: Attempts, worker: DaskWorker) -> None:
        """Note that a run has worked, and blame the workers on which it had failed."""
        self.has_worked = True
        worker.worked.add(run.setup)
        worker.failed.discard(run.setup)
        worker.strikes = 0

        for other, error in run.failures.items():
            self._log(f"a run failed on the worker {other.address}, but worked on {worker.address}: {error}")
            other.strikes += 1
            # The last usable worker is never left out for its strikes.
            if other.strikes >= STRIKES_MAX and self.usable() != [other]:
                self.leave_out(other, f"{other.strikes} runs in a row failed only there, the last one with: {error}")

    def leave_out(self, worker: DaskWorker, reason: str) -> None:
        """Give a worker no more runs."""
        if not worker.left_out:
            worker.left_out = reason
            self._log(f"the worker {worker.address} is left out: {reason}")
