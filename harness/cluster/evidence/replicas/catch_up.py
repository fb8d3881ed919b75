"""Waits with the clients stopped until every replica has caught up, and records the result for the checker.

The *target* is the applied index that each replica must reach. A *nudge* is one extra write. Only after a nudge can a
replica count as stuck, because some followers learn of a commit only with the next entry.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

import msgspec

from kingslayer.checkers.every_run.catch_up import CatchUpResult
from kingslayer.harness.cluster.evidence.replicas.logs import ReplicaLogs
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import CATCH_UP

POLL_S: Final = 0.1
NUDGE_S: Final = 1.5
"""How long a replica may lag before an extra write is sent.

Some followers learn of a commit only with the next entry.
"""
SILENT_S: Final = 5.0
"""How long to wait for an unresponsive node. After that it is ignored here, and the recovery checker reports it."""
PROGRESS_FACTOR: Final = 3
"""The overall catch-up timeout for a replica that is still making progress, as a multiple of `bound_s`."""


@dataclass
class _Replica:
    """One replica's progress: its highest applied index, since when it has that, and its snapshots until then."""

    index: int
    since_s: float
    answered_s: float
    installs: int


@dataclass
class CatchUpWait:
    """Polls the replicas until all have caught up, one is stuck, or the time is over.

    Args:
        indexes: returns the applied indexes of the nodes that answer.
        nudge: writes once, and returns whether that succeeded. None if the harness cannot write.
        is_disturbed: returns whether a new fault has begun, which ends the wait without a result.
        bound_s: how long a replica may make no progress.
    """

    names: tuple[str, ...]
    recorder: Recorder
    logs: ReplicaLogs
    indexes: Callable[[], Awaitable[dict[str, int]]]
    nudge: Callable[[], Awaitable[bool]] | None
    is_disturbed: Callable[[], bool]
    bound_s: float

    def __post_init__(self) -> None:
        self._now_s = asyncio.get_running_loop().time
        self._replicas: dict[str, _Replica] = {}
        self._initial: dict[str, int] = {}
        self._target: int | None = None
        self._nudged_s: float | None = None

    async def run(self, *, was_written: bool = False) -> list[CatchUpResult]:
        """Wait for the replicas, and return the lags of those that answer and are still behind.

        The lag of each replica that answers is recorded, if a majority has answered. If a new fault begins, nothing is
        recorded, and the result is empty.

        Args:
            was_written: this wait has run before, and clients have since made the write that `nudge` could not.
        """
        begin_s = self._now_s()
        last_nudge_attempt_s = begin_s
        self._nudged_s = begin_s if was_written else None
        if not was_written:
            await self._expose_snapshot_loop()
        while not self.is_disturbed():
            await self._poll()
            now_s = self._now_s()
            lags = {name: self._lag(name) for name in self._replicas}
            behind = [lag for lag in lags.values() if lag.at < lag.target]

            awaits_silent_node = len(lags) < len(self.names) and now_s < begin_s + SILENT_S
            needs_write = bool(behind) and self._nudged_s is None and now_s > last_nudge_attempt_s + NUDGE_S
            # Without a nudge, a longer wait could prove nothing. After one, slow replicas get more time.
            has_timed_out = now_s > begin_s + self.bound_s * (1 if self._nudged_s is None else PROGRESS_FACTOR)
            # If the harness cannot nudge, the caller lets the clients write, and calls again with `was_written`.
            is_over = has_timed_out or (needs_write and not self.nudge) or any(lag.is_stuck for lag in behind)
            if self.is_disturbed():  # a fault that began during the poll may have caused the lag
                break
            if is_over or not (behind or awaits_silent_node):
                self._record(lags)
                return behind

            if needs_write and self.nudge:
                is_written = await self.nudge()
                last_nudge_attempt_s = self._now_s()
                self._nudged_s = last_nudge_attempt_s if is_written else None
            await asyncio.sleep(POLL_S)
        return []

    def _record(self, lags: dict[str, CatchUpResult]) -> None:
        """Record each replica's lag, unless too few nodes have answered to set a target."""
        if self._target is None:
            return
        for name, lag in lags.items():
            self.recorder.record(f"{CATCH_UP}:{name}", "ok", CATCH_UP, name, None, msgspec.to_builtins(lag))

    async def _expose_snapshot_loop(self) -> None:
        """Write once if a node has logged the install of a snapshot within the last NUDGE_S.

        A replica in a snapshot loop looks up to date just after each snapshot. This write comes before the target is
        set, and so raises the target to an entry that such a replica does not apply.
        """
        await self.logs.read()
        if self.nudge and max(self.logs.installed_s.values(), default=-math.inf) > self._now_s() - NUDGE_S:
            await self.nudge()
            await asyncio.sleep(POLL_S)

    async def _poll(self) -> None:
        """Fetch the applied indexes, note each replica's progress, and forget those that have stopped answering."""
        indexes, _ = await asyncio.gather(self.indexes(), self.logs.read())
        now_s = self._now_s()
        self._raise_target(indexes)

        for name, index in indexes.items():
            replica = self._replicas.get(name)
            if replica is None or index > replica.index:
                self._replicas[name] = _Replica(index, now_s, now_s, self.logs.installs[name])
            else:
                replica.answered_s = now_s
        self._replicas = {
            name: replica for name, replica in self._replicas.items() if now_s < replica.answered_s + SILENT_S
        }

    def _raise_target(self, indexes: dict[str, int]) -> None:
        """Raise the target to the index that a majority has applied, which is certainly committed."""
        if self._nudged_s is None:  # the nudge itself must not become part of the target
            self._initial = indexes | self._initial  # keeps each node's first answer

        quorum = len(self.names) // 2 + 1
        if len(self._initial) >= quorum:
            # The nodes' first answers cap the target, because an index may keep growing without clients.
            ceiling = max(self._initial.values())
            on_majority = sorted((self._initial | indexes).values())[-quorum]
            self._target = max(self._target or 0, min(ceiling, on_majority))

    def _lag(self, name: str) -> CatchUpResult:
        """Return a replica's lag. It is stuck if it is behind, and has not moved for `bound_s` after an extra write."""
        replica = self._replicas[name]
        target = self._target or 0
        is_stuck = (
            replica.index < target
            and self._nudged_s is not None
            and replica.answered_s >= max(replica.since_s, self._nudged_s) + self.bound_s
        )
        snapshots = self.logs.installs[name] - replica.installs
        unchanged_s = round(replica.answered_s - replica.since_s, 1)
        return CatchUpResult(replica.index, target, unchanged_s, is_stuck, snapshots)
