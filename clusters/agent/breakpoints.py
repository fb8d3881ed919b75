"""Breakpoints in a running process. The agent itself traces its threads, and its loop reports their stops.

A breakpoint is one byte on x86_64 and one aligned word on aarch64, so it can be set while threads run. It is removed
when the first thread reaches it, so busy code is not slowed down. If the agent is killed, the server ends with it, so
no breakpoint is left without a tracer.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import signal
import time
from typing import TYPE_CHECKING

from kingslayer.clusters.agent import architectures
from kingslayer.clusters.agent.condition import lines
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.ptrace import (
    CONT,
    DETACH,
    EVENT_STOP,
    INTERRUPT,
    TIMEOUT_S,
    peek,
    poke,
    ptrace,
    registers_of,
    seize,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

POKE_USER = 6
LISTEN = 0x4208
FOLLOW_THREADS_AND_EXEC = 8 | 16
EVENT_EXEC = 4
PAGE_BYTES = 4096
PAUSE_S = 0.0005


class Breakpoints:
    """The breakpoints of one process. They are in its code only between `attach` and `detach`.

    Args:
        pid: the process.
        reached: called with the address and the thread when a breakpoint is reached. If it returns True, the thread
            stands there until `resume`.
    """

    def __init__(self, pid: int, reached: Callable[[int, int], bool]) -> None:
        self.pid = pid
        self.reached = reached
        self.cpu = architectures.own()
        self.memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
        self.wanted: set[int] = set()
        self.originals: dict[int, bytes] = {}  # of removed ones, too: a thread may have reached one just before
        self.attached = False

    def attach(self) -> None:
        """Trace every thread, and put the breakpoints in.

        Raises:
            AgentRefusal: the process cannot be traced.
        """
        self.attached = True
        known: set[int] = set()
        while new := self._threads() - known:  # a thread that is not traced yet may start others
            known |= new
            for tid in new:
                try:
                    seize(self.pid, tid, FOLLOW_THREADS_AND_EXEC)
                except AgentRefusal:
                    if not self._is_traced_by_agent(tid):  # a thread that a traced thread started is already traced
                        raise

        # `add` writes only new breakpoints, so let all of them count as new.
        wanted = self.wanted
        self.wanted = set()
        self.add(wanted)

    def add(self, places: Iterable[int]) -> None:
        """Set breakpoints at these addresses."""
        new = set(places) - self.wanted
        self.wanted |= new
        self._write(new, lambda place: self.cpu.trap)

    def detach(self, reap: Callable[[], None]) -> None:
        """Take the breakpoints out, and let go of every thread. No thread may stand at one.

        Args:
            reap: reports the stops of threads to `stopped`.

        Raises:
            AgentRefusal: a thread does not stop.
        """
        self.attached = False
        self._write(self.wanted, self.originals.__getitem__)
        deadline = time.monotonic() + TIMEOUT_S
        while traced := list(filter(self._is_traced_by_agent, self._threads())):
            if time.monotonic() > deadline:
                raise AgentRefusal(
                    f"a server thread did not stop for ptrace within {TIMEOUT_S:g} s: "
                    "it hangs in the kernel, or is frozen"
                )
            for tid in traced:
                with contextlib.suppress(ProcessLookupError):
                    ptrace(INTERRUPT, tid)
            time.sleep(PAUSE_S)
            reap()

    def close(self) -> None:
        os.close(self.memory)

    def stopped(self, tid: int, status: int) -> None:
        """Handle the stop of a thread, as waitpid reports it."""
        stop_signal = os.WSTOPSIG(status)
        event = status >> 16
        with contextlib.suppress(ProcessLookupError):  # it was killed meanwhile
            if event == EVENT_EXEC:  # the new program has none of the breakpoints
                self.wanted = set()
                self.originals = {}
            if event == EVENT_STOP and self._has_pending_sigtrap(tid):
                # Do not detach yet: without a tracer, the pending SIGTRAP would end the process.
                ptrace(CONT, tid)
            elif event == EVENT_STOP and stop_signal != signal.SIGTRAP and self.attached:  # the process is paused
                ptrace(LISTEN, tid)
            elif event:
                self.resume(tid)
            elif stop_signal != signal.SIGTRAP or (address := self._trap_of(tid)) not in self.originals:
                # The signal is not from one of our breakpoints, so pass it on.
                self.resume(tid, stop_signal)
            else:
                # The thread has reached a breakpoint: rewind it, and restore the original instruction.
                self.wanted.discard(address)
                if self.cpu.trap_advances:
                    ptrace(POKE_USER, tid, 8 * self.cpu.pc, address)
                self._write([address], self.originals.__getitem__)
                if not (self.attached and self.reached(address, tid)):
                    self.resume(tid)

    def resume(self, tid: int, number: int = 0) -> None:
        """Let a stopped thread go on, with a signal that was on its way to it."""
        with contextlib.suppress(ProcessLookupError):
            ptrace(CONT if self.attached else DETACH, tid, 0, number)

    def _trap_of(self, tid: int) -> int:
        """Return the address of the trap at which a thread has stopped."""
        return int(registers_of(tid, self.cpu)[self.cpu.pc]) - (len(self.cpu.trap) if self.cpu.trap_advances else 0)

    def _write(self, places: Iterable[int], instruction: Callable[[int], bytes]) -> None:
        """Change bytes of the code, page by page: there may be many thousands. The bytes in between stay the same."""
        with contextlib.suppress(ProcessLookupError):
            for _, group in itertools.groupby(sorted(places), lambda address: address // PAGE_BYTES):
                on_page = list(group)
                size = len(self.cpu.trap)
                code = bytearray(peek(self.memory, on_page[-1] + size - on_page[0], on_page[0]))
                for address in on_page:
                    span = slice(address - on_page[0], address - on_page[0] + size)
                    self.originals.setdefault(address, bytes(code[span]))
                    code[span] = instruction(address)
                poke(self.memory, bytes(code), on_page[0])

    def _threads(self) -> set[int]:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return set(map(int, os.listdir(f"/proc/{self.pid}/task")))
        return set()

    def _status(self, tid: int, name: str) -> str:
        """Return a field of a thread's status in /proc; "0" if the thread has ended."""
        values = (line.split()[1] for line in lines(f"/proc/{self.pid}/task/{tid}/status") if line.startswith(name))
        return next(values, "0")

    def _is_traced_by_agent(self, tid: int) -> bool:
        return int(self._status(tid, "TracerPid:")) == os.getpid()

    def _has_pending_sigtrap(self, tid: int) -> bool:
        """Return whether a SIGTRAP is pending for the thread."""
        pending_mask = int(self._status(tid, "SigPnd:"), 16)
        return bool(pending_mask >> (signal.SIGTRAP - 1) & 1)
