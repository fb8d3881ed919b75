"""Servers that report their clocks, and functions that compare these with our own."""

from __future__ import annotations

import subprocess
from pathlib import Path

from kingslayer.clusters.agent.clock import Clock
from kingslayer.clusters.agent.machine import Machine
from tests.same_host import wall_ns

HOUR_NS = 3600 * 10**9

PYTHON = """
import signal, sys, threading, time
def spin():
    while True:
        time.time(); time.monotonic()
signal.signal(signal.SIGALRM, lambda *_: time.time())
signal.setitimer(signal.ITIMER_REAL, 0.0007, 0.0007)
for _ in range(3): threading.Thread(target=spin, daemon=True).start()
def reading():
    before = time.monotonic_ns()
    realtime = time.time_ns()
    return time.monotonic_ns() - before, realtime, before
print("up", flush=True)
for line in sys.stdin:
    print(*min(reading() for _ in range(10))[1:], flush=True)
"""
"""Four threads that read clocks without pause, and a signal's handler that does so every 0.7 ms.

It answers with the quickest of ten readings, because a thread can lose its CPU between the two clocks.
"""


class Server:
    """A process that reports its clocks in ns when it is asked."""

    def __init__(self, argv: list[str]) -> None:
        self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._line() == "up\n"
        self.pid = self.process.pid

    def _line(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline()

    def tells(self) -> list[int]:
        """Return what the clocks show."""
        assert self.process.stdin is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return [int(word) for word in self._line().split()]

    def offset_ns(self) -> int:
        """Return how far its realtime clock is ahead of ours, both compared with the monotonic clock."""
        realtime, monotonic, *_ = self.tells()
        return realtime - monotonic - wall_ns()

    def end(self) -> None:
        self.process.kill()
        self.process.communicate()


def near(one: int, other: int, within_ns: int = 2_000_000) -> bool:
    """Return whether two times are equal, apart from the time between two readings."""
    return abs(one - other) < within_ns


def reads_offset(look: dict, offset_ns: int, clock: str = "realtime") -> bool:
    """Return whether the agent measured this offset in a process, within the error that it states."""
    reading = look["readings"][clock]
    return abs(reading["offset_ns"] - offset_ns) <= reading["error_ns"] < 10**9


def shows_offset(evidence: dict, node: str, offset_ms: float) -> bool:
    """Return whether a fault's evidence has this offset, within the error that it states. Both are rounded to 1 µs."""
    return abs(evidence["offsets_ms"][node] - offset_ms) <= evidence["error_ms"] + 0.002 < 1000


def kernels_bytes(pid: int) -> bool:
    """Return whether a process's vDSO is the same as ours. This does not use the code under test."""
    images = []
    for each in ("self", str(pid)):
        line = next(line for line in Path(f"/proc/{each}/maps").read_text().splitlines() if line.endswith("[vdso]"))
        first, last = (int(part, 16) for part in line.split()[0].split("-"))
        with open(f"/proc/{each}/mem", "rb") as memory:
            memory.seek(first)
            images.append(memory.read(last - first))
    return images[0] == images[1]


def clock_of(*servers: Server) -> Clock:
    """Return the agent's part that skews the clocks of these servers."""
    machine = Machine(lambda _: None)
    machine.family = lambda: [server.pid for server in servers]  # type: ignore[method-assign]
    return Clock(machine)
