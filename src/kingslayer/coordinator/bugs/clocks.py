"""Bugs in the time by which leases end."""

from __future__ import annotations

import time
from collections.abc import Callable

from kingslayer.coordinator.machine.clock import LeaderClock
from kingslayer.coordinator.node.replica import Replica, StepOutput
from kingslayer.coordinator.raft.contract import RaftRole


def time_of_day_us() -> int:
    """Return the wall clock, which anybody can set. Reported for logcabin (issue 90) and nats-server."""
    return time.time_ns() // 1000


class PausesCount(LeaderClock):
    """The time counts in which the leader's process did not run, or its clock was set."""

    def step(self, passed: int) -> int:
        return passed


class EndsLeasesItself(Replica):
    """A leader asks for the end of each lease whose time is over, as any client can.

    When it wakes from a pause, somebody else may lead, who knows of renewals. But the request reaches that leader as
    well. Reported for etcd (issues 12528 and 15247).
    """

    _led = False

    def turn(self, now_us: Callable[[], int]) -> StepOutput:
        # The bug: the node acts on its role in the previous turn, although another node may lead by now.
        if self._led:
            time = self._clock.advance(now_us())
            for lease in [lease for lease, record in self.state.leases.all.items() if record.end <= time]:
                self.write(None, ["revoke", lease])
        self._led = self.raft.role is RaftRole.LEADER
        return super().turn(now_us)


class OwnTime(LeaderClock):
    """Each node has a time of its own, so leases end too early or too late. Reported for atomix (pull request 981)."""

    _zero = 0

    def start(self, now: int, last_stamp: int) -> None:
        # The bug: the time counts from when this node first led, and does not continue from `last_stamp`.
        self._zero = self._zero or now
        super().start(now, now - self._zero)
