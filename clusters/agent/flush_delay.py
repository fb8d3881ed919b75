"""Delays the server's flushes: the system calls that write its data to the disk.

The kernel asks the agent about each of these calls (see seccomp.py). The agent answers at once, or later. So no slow
file system or device is needed, and static programs are delayed, too.

Flushes and synchronous writes of Linux AIO wait in io_submit, as they do if a device's queue is full. Other writes to
files with O_SYNC or O_DSYNC are not delayed, because the agent would have to see every write. Neither is io_uring.
"""

from __future__ import annotations

import heapq
import itertools
import os
import time
from typing import TYPE_CHECKING

from kingslayer.clusters.agent.aio import requests_in
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal

if TYPE_CHECKING:
    from kingslayer.clusters.agent.seccomp import SystemCall

FLUSHES = ("fsync", "fdatasync", "sync_file_range", "msync", "sync", "syncfs")
DELAY_MS_MAX = 5000
RWF_DSYNC = 2
RWF_SYNC = 4
RWF_NOWAIT = 8


class FlushDelay(Part):
    """See kingslayer.api.parts.FlushDelay. It covers the children that the agent starts later, until `forgo`.

    Raises:
        AgentRefusal: this kernel cannot do it.
    """

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.is_watching = False
        self._watch()
        self.delay_s = 0.0
        self.delayed = 0
        self.held: list[tuple[float, int, SystemCall]] = []  # a heap: due time, a number, the call
        self.due: dict[int, float] = {}  # by thread: a call that was interrupted comes again, and keeps its due time
        self.numbers = itertools.count()

    def do_set(self, delay_ms: float) -> None:
        if not 0 <= delay_ms <= DELAY_MS_MAX:
            raise AgentRefusal(f"the delay of an fsync must be from 0 to {DELAY_MS_MAX} ms")
        if delay_ms and not self.is_watching:
            raise AgentRefusal("the server was started for a run without faults of its disk")
        self.delay_s = delay_ms / 1000
        if delay_ms:
            self.delayed = 0
        else:
            # A delay of 0 ends the fault, so make all held calls due at once.
            self.held = [(0.0, *entry[1:]) for entry in self.held]
            self.tick()

    def do_count(self) -> int:
        return self.delayed

    def forgo(self) -> None:
        """Leave the flushes of later children alone, until the next heal."""
        self.machine.seccomp.unwatch(self._take)
        self.is_watching = False

    def heal(self) -> None:
        self.do_set(0)
        self._watch()

    def _watch(self) -> None:
        if not self.is_watching:
            self.machine.seccomp.watch([*FLUSHES, "io_submit"], self._take)
        self.is_watching = True

    def tick(self) -> float | None:
        """Let the calls continue that are due."""
        now = time.monotonic()
        while self.held and self.held[0][0] <= now:
            _, _, call = heapq.heappop(self.held)
            self.due.pop(call.thread, None)
            call.answer()
        return max(0.0, self.held[0][0] - now) if self.held else None

    def _take(self, call: SystemCall) -> bool:
        """Hold a flush while a delay is set. Return whether the call is held."""
        if not self.delay_s:
            return False
        if call.name == "io_submit" and not any(map(_may_wait_for_flush, requests_in(call))):
            return False

        if call.thread not in self.due:
            self.due[call.thread] = time.monotonic() + self.delay_s
            self.delayed += 1
        heapq.heappush(self.held, (self.due[call.thread], next(self.numbers), call))
        return True


def _may_wait_for_flush(request: SystemCall) -> bool:
    """Return whether a request of Linux AIO makes data durable, and may block its thread."""
    descriptor, *_, flags = request.arguments
    if flags & RWF_NOWAIT:  # no slow disk blocks such a request, and event loops rely on that
        return False
    if request.name in ("aio_fsync", "aio_fdatasync") or flags & (RWF_DSYNC | RWF_SYNC):
        return True

    try:
        with open(f"/proc/{request.thread}/fdinfo/{descriptor}") as file:
            words = file.read().split()
    except OSError:  # the request will fail by itself, or its thread has ended
        return False
    open_flags = int(words[words.index("flags:") + 1], 8)
    return bool(open_flags & os.O_DSYNC)  # O_SYNC includes this bit
