"""What the harness knows of the jobs while the run goes on, and which jobs it submits because of that."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Final

from kingslayer.addons.libraries.job_checkers.runs import PROBE, SUBMIT
from kingslayer.addons.libraries.shared.traffic import WorkerTraffic
from kingslayer.generator.script import Script
from kingslayer.history.op import Call

LOOK_S: Final = 0.02
OVERDUE_S: Final = 1.0
"""A job that has not begun after this time may be lost, so it no longer holds back the next submission."""


@dataclass(slots=True)
class JobLedger:
    """The jobs of one run.

    Attributes:
        workers: their names.
        now_s: returns the time since the start of the run.
        patience_s: how long the queue may take to hand out a job again.
        missing: the jobs that were acknowledged, and have not run to their end.
        ready: the workers that have begun a job since their last disturbance.
        runs: how many have begun.
        is_periodic: whether the workers fire the one job by themselves.
        traffic: notices workers that go round their links.
    """

    workers: Collection[str]
    now_s: Callable[[], float]
    patience_s: float
    missing: set[str] = field(default_factory=set)
    ready: set[str] = field(default_factory=set)
    runs: int = 0
    is_periodic: bool = False
    traffic: WorkerTraffic = field(default_factory=lambda: WorkerTraffic({}))
    _numbers: itertools.count[int] = field(default_factory=lambda: itertools.count(1))
    _submitted_by: dict[str, str] = field(default_factory=dict)
    _waiting: dict[str, float] = field(default_factory=dict)
    _ended: set[str] = field(default_factory=set)
    _idle_s: float = 0.0
    _probed_s: float | None = None

    def knows(self, job: str) -> bool:
        """Return whether a job was submitted, or may have been."""
        return job in self._submitted_by

    def register(self) -> str:
        """Register the periodic job, and return its name."""
        self.is_periodic = True
        self._submitted_by["j1"] = SUBMIT
        return "j1"

    def is_probe(self, job: str) -> bool:
        """Return whether a job was submitted after the time limit."""
        return self._submitted_by[job] == PROBE

    def began(self, job: str, worker: str) -> None:
        """Note that a worker began to run a job. A new worker or an unfinished regular job resets the idle time."""
        self.runs += 1
        self.traffic.told(worker, job)
        self._waiting.pop(job, None)
        if worker not in self.ready or not (self.is_probe(job) or job in self._ended):
            self._reset_idle_time()
        self.ready.add(worker)

    def stopped(self, job: str, *, at_end: bool) -> None:
        """Note that a job has finished (`at_end`) or was cut short.

        A regular job resets the idle time. A finished probe adds the time since the previous probe to it.
        """
        if job in self._ended:
            return
        if not self.is_probe(job):
            self._reset_idle_time()
        elif at_end:
            now_s = self.now_s()
            since_last_probe_s = now_s - (self._probed_s or now_s)
            # As in the checker AtLeastOnce, one probe counts for at most a tenth of the wait.
            self._idle_s += min(since_last_probe_s, self.patience_s / 10)
            self._probed_s = now_s
        if at_end:
            self._ended.add(job)
            self.missing.discard(job)

    def disturbed(self, workers: Collection[str]) -> None:
        """Note that these workers may be restarting: they are not ready until they begin another job."""
        self.ready -= {*workers}
        self._reset_idle_time()

    def work(self, time_limit_s: float) -> Script:
        """Submit jobs, so that about one waits for each worker. Then a fault mostly finds a worker inside a job."""
        while self.now_s() < time_limit_s:
            yield from self._submit(SUBMIT, len(self.workers))

    def wait(self, until_s: float, *, for_repeats: bool) -> Script:
        """Submit probes until the workers have been idle for long enough to judge the jobs that have not ended.

        Args:
            until_s: when to give up.
            for_repeats: wait this long even if all jobs have ended, because one of them may come again.
        """
        while (self.missing or for_repeats) and self.now_s() < until_s:
            if len(self.ready) < len(self.workers):
                # Some worker has not begun a job yet. Keep one probe waiting for each worker, because a queue may give
                # every single probe to the same idle worker.
                yield from self._submit(PROBE, len(self.workers))
            elif self._idle_s < 1.2 * self.patience_s + 1:
                # The checker AtLeastOnce needs probes that span `patience_s` of idle time. The margin is for the few
                # probes that it does not count.
                yield from self._submit(PROBE, 1)
                yield self.patience_s / 20
            else:
                return

    def _submit(self, f: str, waiting_max: int) -> Script:
        """Submit a new job, or sleep briefly if `waiting_max` recent jobs have not begun yet."""
        now_s = self.now_s()
        self._waiting = {job: time_s for job, time_s in self._waiting.items() if now_s < time_s + OVERDUE_S}
        if len(self._waiting) >= waiting_max:
            yield LOOK_S
            return

        job = f"j{next(self._numbers)}"
        self._submitted_by[job] = f
        self._waiting[job] = now_s
        self.traffic.mark(job)
        outcome = yield Call(f, job, job)
        if outcome == "ok" and f == SUBMIT and job not in self._ended:
            self.missing.add(job)

    def _reset_idle_time(self) -> None:
        self._idle_s = 0.0
        self._probed_s = None
