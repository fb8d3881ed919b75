"""The server's CPU time: its processes are stopped for a share of each period."""

from __future__ import annotations

import contextlib
import os
import signal
import time

from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal, judge, thread_states

PERIOD_S_MIN = 0.01
SHARE_MAX = 0.99


class Cpu(Part):
    """See kingslayer.api.parts.Cpu."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.period_s = 0.0
        self.share = 0.0
        self.next_s = 0.0
        self.stopped = False
        self.stops = 0

    def do_throttle(self, period_s: float, share: float) -> None:
        """Stop the server for `share` of each period. A share of 0 ends the throttling."""
        if share and (period_s < PERIOD_S_MIN or not 0 < share <= SHARE_MAX):
            raise AgentRefusal(
                f"CPU throttling needs a period of at least {PERIOD_S_MIN:g} s, "
                f"and can stop the server for a share of at most {SHARE_MAX:g} of each period"
            )
        if self.stopped:
            self._send(signal.SIGCONT)
        self.period_s = period_s if share else 0.0
        self.share = share
        self.stopped = False
        if share:
            self.stops = 0
            self.next_s = time.monotonic()

    def do_stops(self) -> int:
        return self.stops

    def do_pending(self, signal: int) -> bool:
        """Return whether the signal is pending for any process of the server."""
        for pid in self.machine.family():
            with contextlib.suppress(OSError), open(f"/proc/{pid}/status") as file:
                masks = [int(line.split()[1], 16) for line in file if line.startswith(("SigPnd:", "ShdPnd:"))]
                if any(mask >> signal - 1 & 1 for mask in masks):
                    return True
        return False

    def heal(self) -> None:
        self.do_throttle(0, 0)

    def condition(self) -> dict[str, list[str]]:
        active = [f"stopped for {self.share:g} of each {self.period_s:g} s"] if self.period_s else []
        return {"throttle": active}

    def tick(self) -> float | None:
        """Stop the server or let it go on, if that is due."""
        if not self.period_s:
            return None
        now = time.monotonic()
        if now >= self.next_s:
            if self.stopped:
                # Verify and count a stop at its end, when every thread must have stopped.
                states = [state for pid in self.machine.family() for state in thread_states(pid)]
                self.stops += judge(states) == "paused"
                self._send(signal.SIGCONT)
            else:
                self._send(signal.SIGSTOP)
            self.stopped = not self.stopped
            self.next_s = now + self.period_s * (self.share if self.stopped else 1 - self.share)
        return max(0.001, self.next_s - now)

    def _send(self, number: int) -> None:
        for pid in self.machine.family():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
