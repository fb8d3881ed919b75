"""Points at the entries of the functions of a Go server. A site is the name of a function.

The server is traced only from `watch` to `disarm`. In that time each function is seen once, unless it is armed again.
"""

from __future__ import annotations

import contextlib
import os
import re
from typing import TYPE_CHECKING

from kingslayer.clusters.agent import architectures
from kingslayer.clusters.agent.breakpoints import Breakpoints
from kingslayer.clusters.agent.go_functions import GoProgram, programs_of, read_program
from kingslayer.clusters.agent.points import Points

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kingslayer.clusters.agent.machine import Machine


class FunctionPoints(Points):
    """See kingslayer.api.parts.FunctionPoints."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        machine.stopped = self._stopped
        machine.untraced = self._untraced
        self.programs: dict[str, GoProgram] = {}  # by file
        self.names: dict[int, str] = {}  # of the watched functions, by address
        self.breakpoints: Breakpoints | None = None

    def do_count(self, pattern: str) -> int | None:
        """Return how many of the server's functions match; None if the server runs no Go program."""
        pid_and_functions = self._find(pattern)
        return None if pid_and_functions is None else len(pid_and_functions[1])

    def do_watch(self, pattern: str) -> None:
        self.do_disarm()
        super().do_watch(pattern)
        if found := self._find(pattern):
            pid, self.names = found
            self.breakpoints = Breakpoints(pid, self._reached)
            self.breakpoints.attach()
            self.breakpoints.add(self.names)

    def do_arm(self, action: str, hold_ms: float, nth: int, site: str, but: list[str], after: list[str]) -> None:
        """Arm the failpoint, and set the armed functions' breakpoints again: a breakpoint fires only once."""
        super().do_arm(action, hold_ms, nth, site, but, after)
        if self.trap is not None and self.breakpoints is not None:
            self.breakpoints.add(place for place, name in self.names.items() if self.trap.is_set_at(name))

    def do_disarm(self) -> None:
        """Disarm the failpoint. Also stop tracing the server, unless one of its threads is still held."""
        super().do_disarm()
        if self.breakpoints is not None and not self.thread:
            self.breakpoints.detach(self.machine.reap)
            self.breakpoints.close()
            self.breakpoints = None

    def do_wake(self) -> None:
        """End the present delay early, and disarm."""
        self.due_s = 0.0
        self.tick()
        self.do_disarm()

    def release(self, action: str) -> bool:
        assert self.breakpoints is not None
        self.breakpoints.resume(self.thread)
        return True

    def heal(self) -> None:
        super().heal()
        self.do_disarm()

    def _find(self, pattern: str) -> tuple[int, dict[int, str]] | None:
        """Return the server's first process that runs a Go program, and its matching functions by address."""
        architectures.own()  # raises on an unsupported CPU
        for pid in self.machine.family():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
                for file, spans in programs_of(pid).items():
                    if program := self.programs.get(file) or self._read(pid, file, spans):
                        matches = re.compile(pattern or program.own).search
                        load_address = spans[0][0]
                        return pid, {
                            load_address + offset: name for offset, name in program.functions.items() if matches(name)
                        }
        return None

    def _read(self, pid: int, file: str, spans: list[tuple[int, int]]) -> GoProgram | None:
        """Read a Go program from a process's memory, and cache it; None if the mapped file is no Go program."""
        with open(f"/proc/{pid}/mem", "rb", buffering=0) as opened:
            memory = [(start, os.pread(opened.fileno(), end - start, start)) for start, end in spans]
        if program := read_program(memory):
            self.programs[file] = program
        return program

    def _reached(self, place: int, thread: int) -> bool:
        """Count a visit of a breakpoint, and return whether the thread must stay stopped there."""
        self.visit(self.names[place], thread)
        return self.thread == thread

    def _stopped(self, thread: int, status: int) -> None:
        assert self.breakpoints is not None
        self.breakpoints.stopped(thread, status)

    @contextlib.contextmanager
    def _untraced(self) -> Iterator[None]:
        """Detach from the server inside the block, so that another process can trace it. Any hold ends early."""
        if (breakpoints := self.breakpoints) is None:
            yield
            return
        self.due_s = 0.0
        self.tick()
        try:
            breakpoints.detach(self.machine.reap)
            yield
        finally:
            breakpoints.attach()
