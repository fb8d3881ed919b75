"""Adapts the number of concurrent clusters to the machine's load. A cluster mostly waits, so several fit on a CPU.

It begins with one cluster for each CPU, or two if the suite tests a single node. On Linux it adds more while CPUs are
idle and memory is free, up to eight for each CPU. It removes one when a run stalls, down to one for every two CPUs.
`--jobs` sets a fixed number.
"""

from __future__ import annotations

import math
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.platforms import cpu_count

LOOK_S: Final = 4.0
"""The interval between load samples. It is long enough for a new run to boot."""
BUSY_LOW: Final = 0.7
BUSY_HIGH: Final = 0.92
"""The CPU utilization above which one cluster fewer runs in parallel, down to one per CPU.

Below BUSY_LOW, as many clusters are added as would bring it there, at least one. Their number at most doubles.
"""
JOBS_PER_CPU_MAX: Final = 8
FREE_BYTES_MIN: Final = 2 << 30
CALM_S: Final = 60.0
"""How long to wait before raising the concurrency again after a run has stalled."""
_STAT: Final = Path("/proc/stat")
_CGROUP: Final = Path("/sys/fs/cgroup")


class MachineLoad(NamedTuple):
    """One sample of the machine's load.

    Attributes:
        time_s: when the sample was taken, by a monotonic clock.
        busy_s: the CPU time that all processes have used so far, on the CPUs that this one may use.
        free_bytes: the available memory.
    """

    time_s: float
    busy_s: float
    free_bytes: float


def cpus() -> int:
    """Return how many CPUs this process may use. A container may have a quota of fewer than it sees."""
    return min(cpu_count(), _quota() or cpu_count())


def _quota() -> int:
    """Return the cgroup's CPU quota in whole CPUs, rounded up; 0 if there is none."""
    with suppress(OSError, ValueError):  # "max" is not a number
        allowed_us, period_us = (_CGROUP / "cpu.max").read_text().split()
        return math.ceil(int(allowed_us) / int(period_us))
    return 0


def can_look() -> bool:
    """Return whether the load can be measured, which needs Linux."""
    return sys.platform == "linux" and _STAT.exists()


def look() -> MachineLoad:
    """Sample the machine's CPU time and available memory."""
    is_limited_by_quota = 0 < _quota() < cpu_count()
    if is_limited_by_quota:
        busy_s = _number(_CGROUP / "cpu.stat", "usage_usec") / 1e6
    else:
        names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        rows = [row for row in map(str.split, _STAT.read_text().splitlines()) if row[0] in names]
        # The columns are user, nice, system, and irq, softirq, steal.
        busy_s = sum(int(ticks) for row in rows for ticks in (*row[1:4], *row[6:9])) / os.sysconf("SC_CLK_TCK")

    free_bytes = 1024 * _number(Path("/proc/meminfo"), "MemAvailable:")
    with suppress(OSError, ValueError):
        # A cgroup may allow less. Its inactive page cache counts as free.
        limit, used = (int((_CGROUP / name).read_text()) for name in ("memory.max", "memory.current"))
        free_bytes = min(free_bytes, limit - used + _number(_CGROUP / "memory.stat", "inactive_file"))
    return MachineLoad(time.monotonic(), busy_s, free_bytes)


def _number(path: Path, name: str) -> int:
    """Return the number after `name` in a file like /proc/meminfo; 0 if no line has that name."""
    return next((int(row[1]) for row in map(str.split, path.read_text().splitlines()) if row[0] == name), 0)


class Headroom:
    """Adapts the number of concurrent runs: starts at one per CPU, grows while CPUs are idle, and shrinks on stalls.

    Args:
        look: samples the machine's load.
        jobs_max: a limit besides the one for each CPU.
        is_single_node: whether each cluster has one node. Twice as many then begin.

    Attributes:
        jobs: the present number of runs at a time.
    """

    def __init__(
        self,
        cpus: int,
        look: Callable[[], MachineLoad] = look,
        jobs_max: float = math.inf,
        *,
        is_single_node: bool = False,
    ) -> None:
        self.jobs = 2 * cpus if is_single_node else cpus
        self._jobs_max = jobs_max
        self._cpus = cpus
        self._look = look
        self._last = look()
        self._lowered_s = -math.inf

    def slots(self) -> int:
        """Sample the load, and return the number of runs that may execute concurrently.

        The number does not grow for CALM_S after a stall.
        """
        now = self._look()
        last = self._last
        if now.time_s - last.time_s >= LOOK_S:
            self._last = now
            # The fraction of the CPUs that was in use since the last sample.
            busy = (now.busy_s - last.busy_s) / (now.time_s - last.time_s) / self._cpus
            if busy > BUSY_HIGH or now.free_bytes < FREE_BYTES_MIN:
                if self.jobs > self._cpus:
                    self.jobs -= 1
            elif now.time_s >= self._lowered_s + CALM_S and (busy < BUSY_LOW or self.jobs < self._cpus):
                fitting = int(self.jobs * BUSY_LOW / max(busy, BUSY_LOW / 2))
                self.jobs = min(max(self.jobs + 1, fitting), JOBS_PER_CPU_MAX * self._cpus)
        return int(min(self.jobs, self._jobs_max))

    def stalled(self, run_s: float) -> None:
        """Run fewer clusters in parallel, because a run of this length has ended and was starved of CPU time.

        Checkers excuse delays during such stalls, so stalls can hide bugs.
        """
        now_s = self._look().time_s
        # All runs side by side see the same stall. As in TCP, only one that began after the last decrease counts.
        if now_s - run_s >= self._lowered_s:
            self.jobs = max(math.ceil(self._cpus / 2), self.jobs - 1)
            self._lowered_s = now_s
