"""Keeps the runs that share a cluster in step."""

from __future__ import annotations

import asyncio
import math
from enum import IntEnum, auto


class Stage(IntEnum):
    """How far a run has come. Those from RESTARTED to AWAITS_FAULT come once for each fault that has a gate."""

    NEW = auto()
    BOOTED = auto()
    HAS_WORKLOAD = auto()
    HAS_SCHEDULE = auto()
    HAS_HISTORY = auto()
    CONNECTED = auto()

    RESTARTED = auto()
    RECOVERED = auto()
    AT_CUE = auto()
    AWAITS_FAULT = auto()

    CLIENTS_STOPPED = auto()
    SERVING = auto()
    FINAL_OPERATIONS_DONE = auto()
    INSPECTED = auto()
    PROBED = auto()
    COLLECTED = auto()


class Barrier:
    """Lets each run wait until all others have come at least as far. So a run that skips a stage blocks nobody.

    Attributes:
        is_cut_short: some run wants no further fault, because it has found the cluster stuck.
    """

    def __init__(self) -> None:
        self.is_cut_short = False
        self._progress: dict[str, tuple[float, Stage]] = {}
        self._changed = asyncio.Condition()
        self._failure: Exception | None = None

    @property
    def workloads(self) -> list[str]:
        """The workloads of all runs. The first is that of the host, which injects the faults."""
        return [*self._progress]

    @property
    def is_shared(self) -> bool:
        """Whether there are several runs."""
        return len(self._progress) > 1

    def join(self, workload: str) -> None:
        """Add the run of a workload, before any run begins."""
        assert workload not in self._progress
        self._progress[workload] = (0, Stage.NEW)

    async def fail(self, failure: Exception) -> None:
        """Raise the failure of the host's boot in each run that waits, or comes to wait."""
        self._failure = failure
        async with self._changed:
            self._changed.notify_all()

    async def reach(self, workload: str, stage: Stage, faults_done: float = 0) -> None:
        """Note how far the run of a workload has come, and wait for the others."""
        if stage >= Stage.CLIENTS_STOPPED:
            faults_done = math.inf
        progress = (faults_done, stage)
        self._progress[workload] = max(progress, self._progress[workload])
        async with self._changed:
            self._changed.notify_all()
            await self._changed.wait_for(lambda: self._failure or min(self._progress.values()) >= progress)
        if self._failure:
            raise self._failure
