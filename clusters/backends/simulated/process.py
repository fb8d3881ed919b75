"""Simulated processes: programs of asyncio that run in this process, and can be paused and killed."""

from __future__ import annotations

import asyncio
import gc
import os
import sys
import time
import traceback
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from datetime import datetime
from gc import freeze  # the real one, also while calls.py replaces it
from pathlib import Path
from random import Random
from typing import Any, Final, NoReturn, Protocol
from weakref import WeakSet

from kingslayer.api.errors import describe, place_of_frame
from kingslayer.clusters._kernels.events import OWNER, Agenda, DueCall, Gate, call_guard
from kingslayer.clusters.backends.simulated.clock import Clock
from kingslayer.clusters.backends.simulated.modules import OwnModules
from kingslayer.clusters.backends.simulated.names import Host
from kingslayer.clusters.backends.simulated.storage import File, Storage

PROCESS: Final[ContextVar[SimulatedProcess | None]] = OWNER
"""The process whose code runs now; None outside of all simulated processes."""

_CLOCKS: Final = (time.time, time.time_ns, time.monotonic, time.monotonic_ns, time.perf_counter)
_REAL: Final[dict[object, str]] = {
    **dict.fromkeys((datetime.now, datetime.utcnow), "datetime.fromtimestamp(time.time())"),
    **dict.fromkeys(_CLOCKS, "`import time`, and call the clock through that module"),
    **dict.fromkeys((os.fsync, getattr(os, "fdatasync", None)), "`import os`, and call os.fsync"),
    time.sleep: "asyncio.sleep",
}
"""Functions that calls.py cannot replace everywhere, each with what to use in its place. They are methods of C types,
or a library has imported them by name."""

BUSY_CALLS_MAX: Final = 100_000
"""A program that makes more calls at one instant is in a loop that never lets virtual time pass."""

_CALLED: Final = "a simulated program called"

FAILED: Final = 1
"""The exit code of a program that ends with an exception."""


class Opened(Protocol):
    """What the operating system closes when a process ends."""

    def close(self) -> None: ...


class SimulatedMachine(Protocol):
    """Where a process runs."""

    ip: str
    folder: str
    host: Host

    def log(self, line: str) -> None:
        """Log a line that the program has printed."""

    def ended(self, code: int, exception: str = "") -> None:
        """Report that the program has exited by itself, with its exit code and the exception that ended it."""

    def misused(self, what: str, instead: str) -> None:
        """Report a call that cannot be simulated, and what to use instead."""


class SimulationError(RuntimeError):
    """A simulated program did something that cannot be simulated."""


class SimulatedProcess(Gate):
    """A process.

    Args:
        machine, clock, storage: where it runs.

    Attributes:
        folder: the only one in which it may write. Symbolic links are resolved.
        is_in_thread: the code that runs now stands for another thread.
        thread_place: the line of a user's program that gave this thread its work.
        opened: its connections, and the files that it writes.
        files: by descriptor, those from `os.open` that are certainly still open. It saves system calls.
        handles: its other files and its databases. They may hold locks, and close themselves if it drops them.
        tasks: its tasks that have not ended.
        listening: by port, what listens there.
        handlers: by number, what handles a signal.
        exception_handler: what it gave to `loop.set_exception_handler`.
        random: for what the program gets from the operating system as random.
    """

    def __init__(self, loop: Agenda, machine: SimulatedMachine, clock: Clock, storage: Storage, seed: object) -> None:
        super().__init__(loop)
        self.ip = machine.ip
        self.host = machine.host
        self.clock = clock
        self.storage = storage
        self.folder = Path(machine.folder).resolve()
        self.is_in_thread = False
        self.thread_place: traceback.FrameSummary | None = None
        self._modules: OwnModules | None = None
        self.handles: WeakSet[Opened] = WeakSet()
        self.opened: dict[Opened, None] = {}  # in their order, so that a run replays exactly
        self.files: dict[int, File] = {}
        self.listening: dict[int, Any] = {}
        self.handlers: dict[int, Callable[[], object]] = {}
        self.exception_handler: Callable[..., object] | None = None
        self.random = Random(f"process {seed}")  # noqa: S311 (to replay, not to hide)
        self._loop = loop
        self._machine = machine
        self._guard = call_guard(frozenset(_REAL), self._refuse_real_call)
        self._busy_calls = 0
        self._busy_s = 0.0
        self._printed = ""
        self.tasks: dict[asyncio.Task[Any], None] = {}

    def start(self, program: Coroutine[Any, Any, int | None], modules: OwnModules | None) -> None:
        """Run a program.

        Args:
            program: returns its exit code; None is 0.
            modules: the modules of a user's program, whose calls are also watched for mistakes. None for a program of
                kingslayer.
        """
        self._modules = modules
        self.is_watched = modules is not None
        asyncio.get_running_loop().create_task(self._main(program), context=self.context.copy())

    async def _main(self, program: Coroutine[Any, Any, int | None]) -> None:
        exception = ""
        try:
            code = await program or 0
        except SystemExit as error:
            code = _code_of(error)
        except Exception as error:
            self.log(traceback.format_exc())
            code = FAILED
            exception = describe(error)
        if self.is_alive:
            self._machine.ended(code, exception)

    def failed(self, error: BaseException) -> None:
        if not isinstance(error, SystemExit):
            self.log("".join(traceback.format_exception(error)))
        elif self.is_alive:
            self._machine.ended(_code_of(error))

    def watch(self, call: DueCall) -> None:
        """Make a call of a user's program, with the program's own modules and its machine's monotonic clock."""
        assert self._modules is not None
        self._loop.shift_s = self.clock.show_s("monotonic") - self._loop.now_s  # loop.time() is time.monotonic()
        try:
            with self._modules:
                self._watch(call)
        finally:
            self._loop.shift_s = 0.0

    def _watch(self, call: DueCall) -> None:
        """Make a call, and refuse the misuse that calls.py cannot see: busy loops, and the C functions in _REAL."""
        now_s = self._loop.now_s
        self._busy_calls = self._busy_calls + 1 if now_s == self._busy_s else 0
        self._busy_s = now_s
        if self._busy_calls == BUSY_CALLS_MAX and self.is_alive:
            what = f"{_CALLED} asyncio.sleep(0) or call_soon() again and again, and let no time pass"
            self._machine.misused(what, "asyncio.sleep with a time above 0")
            self._machine.ended(FAILED)
        elif self._busy_calls > 2 * BUSY_CALLS_MAX:
            return  # the program keeps looping although it was ended

        previous_profiler = sys.getprofile()
        sys.setprofile(self._guard)
        try:
            call.make()
        finally:
            sys.setprofile(previous_profiler)

    def _refuse_real_call(self, function: Any) -> None:
        if not _is_in_collector_callback():
            self.refuse(f"{function.__qualname__}()", _REAL[function])

    def refuse(self, call: str, instead: str) -> NoReturn:
        """End the run because of a call that would leave the simulation, even if the program catches the error.

        Args:
            call: what the program called.
            instead: what it can use in its place.
        """
        place = place_of_frame(sys._getframe()) or self.thread_place  # noqa: SLF001 (it is documented)
        what = f"{_CALLED} {call}" + (f" at {place.filename}:{place.lineno}" if place else "")
        self._machine.misused(what, instead)
        if self.is_alive:
            # End the program. Otherwise it would repeat the call for each request, until its boot times out.
            self._machine.ended(FAILED)
        raise SimulationError(what)

    def exit(self, code: int) -> NoReturn:
        """End by itself, at once."""
        if self.is_alive:
            self._machine.ended(code)
        raise asyncio.CancelledError

    def wait_for_disk(self) -> None:
        """If flushes are delayed, pause the process for that delay, once its current callback has returned.

        A flush in an executor job pauses nothing: `run_in_executor` has already delayed the job's start.
        """
        if self.storage.delay_s:
            self.storage.delayed += 1
            if not self.is_in_thread:
                self.stop()
                self._loop.outside(self._loop.now_s + self.storage.delay_s, self.resume)

    def log(self, text: str) -> None:
        """Add text to the log of the process."""
        *lines, self._printed = (self._printed + text).split("\n")
        for line in lines if self.is_alive else ():
            self._machine.log(line)

    def own(self, task: asyncio.Task[Any]) -> None:
        """Take note of a task that runs in this process."""
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # noqa: SLF001 (it ends with the process)
        self.tasks[task] = None
        task.add_done_callback(self._forget)

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self.tasks.pop(task, None)
        if not (self.is_alive or task.cancelled()):
            # `finally` blocks run after the kill, and fail if they use files. Retrieve the error, or asyncio prints it.
            task.exception()

    def signal(self, number: int) -> bool:
        """Let the program handle a signal. Return False if it does not."""
        handler = self.handlers.get(number)
        if handler is not None:
            self._loop.in_process(self, handler)
        return handler is not None

    def end(self) -> None:
        """End at once, as with SIGKILL."""
        self.is_alive = False
        if self.is_watched:
            # Hide a user's program from the garbage collector until the loop closes. Otherwise a `__del__` could write
            # old data into the files of the restarted server.
            freeze()
        self.resume()  # its tasks must end now, and not when the garbage collector finds them
        self.listening.clear()
        for resource in reversed([*self.opened, *self.handles]):  # a file object before its descriptor
            resource.close()
        self.opened.clear()
        for task in [*self.tasks]:
            task.cancel()


def _is_in_collector_callback() -> bool:
    """Return whether the garbage collector has interrupted the program. Hypothesis, for one, times each collection."""
    callbacks = {getattr(callback, "__code__", None) for callback in gc.callbacks}
    return any(frame.f_code in callbacks for frame, _ in traceback.walk_stack(sys._getframe()))  # noqa: SLF001


def _code_of(error: SystemExit) -> int:
    if error.code is None:
        return 0
    if isinstance(error.code, int):
        return error.code
    return FAILED
