"""The cluster's time: the stamps that leaders write into the log. Leases end by it.

A lease must not end early. So the time never goes back, and it never runs faster than real time. It stands still while
the cluster has no leader, and while the leader's process does not run: meanwhile, nobody could renew a lease.
"""

from __future__ import annotations

from typing import Final

STEP_MAX_US: Final = 200_000
"""A leader looks at its clock every few milliseconds. If it did not for longer than this, its process stood still."""


class LeaderClock:
    """The time of one node while it leads, in microseconds."""

    def __init__(self) -> None:
        self.time = 0
        self._now = 0

    def start(self, now: int, last_stamp: int) -> None:
        """Begin to lead.

        Args:
            now: this machine's monotonic clock, in microseconds. It may have any zero.
            last_stamp: the newest cluster time in the log.
        """
        self.time = last_stamp
        self._now = now

    def advance(self, now: int) -> int:
        """Return the stamp for entries that are written now."""
        self.time += self.step(now - self._now)
        self._now = now
        return self.time

    def step(self, passed: int) -> int:
        """Return how much of the time that has passed on this machine counts."""
        return min(passed, STEP_MAX_US)
