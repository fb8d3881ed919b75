"""What simulated processes get from the operating system in place of time, random bytes, files and names."""

from __future__ import annotations

import asyncio
import atexit
import gc
import mmap
import os
import random
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from threading import Condition, Thread, get_ident
from typing import Any, Final

from kingslayer.clusters._kernels.events import Agenda
from kingslayer.clusters.backends.simulated import files, names, tcp
from kingslayer.clusters.backends.simulated.clock import EPOCH_S
from kingslayer.clusters.backends.simulated.files import Replacement
from kingslayer.clusters.backends.simulated.process import PROCESS, SimulatedProcess
from kingslayer.platforms import clock

_CONNECTIONS: Final = "asyncio.start_server and asyncio.open_connection"
_THREADS: Final = "a task, or asyncio.to_thread with a function that does not wait"
FORBIDDEN: Final = {
    **dict.fromkeys(("socket.connect", "socket.bind", "socket.sendto"), _CONNECTIONS),
    **dict.fromkeys(("subprocess.Popen", "os.system", "os.fork", "_thread.start_new_thread"), _THREADS),
    "mmap.__new__": "os.pwrite and os.fsync, or access=mmap.ACCESS_READ",
    "os.chdir": files.OWN_FOLDER,
    "os.kill": "sys.exit or os._exit",
}
"""Events of sys.audit that would leave the simulation, each with what to use in its place."""
CLOCKS: Final = [name + unit for name in ("time", "monotonic", "perf_counter", "clock_gettime") for unit in ("", "_ns")]
_REALTIME: Final = 0  # CLOCK_REALTIME
COLLECT_EVERY: Final = 50_000
"""New objects from one collection of garbage to the next. Python's default costs a simulation much time."""


def _calendars() -> Iterator[tuple[Any, str, Replacement]]:
    """Yield replacements for the functions of `time` that default to now, so that they use the simulated clock."""
    for name in ("localtime", "gmtime", "ctime"):
        yield time, name, lambda _, real, at=None: real(time.time() if at is None else at)
    yield time, "strftime", lambda _, real, form, at=None: real(form, at or time.localtime())
    yield time, "asctime", lambda _, real, at=None: real(at or time.localtime())


def _wait(process: SimulatedProcess, real: Any, condition: Condition, timeout: float | None = None) -> Any:
    """Refuse to wait for another thread, since none runs meanwhile. Queues and events of threads wait here."""
    if timeout is None or timeout > 0:
        process.refuse("threading.Condition.wait()", "the queues, events and locks of asyncio")
    return real(condition, timeout)


def _handle_signal(process: SimulatedProcess, _: Any, number: int, handler: Any) -> Any:
    """Give the handler to the simulated process. The real signals are for kingslayer."""

    def handle() -> None:
        try:
            handler(number, None)
        except KeyboardInterrupt:  # it is meant for the program, and would end kingslayer
            process.exit(128 + signal.SIGINT)

    if handler is signal.SIG_DFL:
        process.handlers.pop(number, None)
    else:
        process.handlers[number] = handle if callable(handler) else lambda: None  # SIG_IGN is not callable
    return signal.SIG_DFL


def _at_exit(_: SimulatedProcess, real: Any, handler: Any, /, *args: Any, **options: Any) -> Any:
    """Replace `atexit.register`: drop a simulated program's handler, which would run when kingslayer exits.

    The handler of `weakref` is registered as usual, because the harness needs it too.
    """
    return real(handler, *args, **options) if getattr(handler, "__module__", "") == "weakref" else handler


_OF_PROCESSES: Final[list[tuple[Any, str, Replacement]]] = [
    *_calendars(),
    *files.REPLACEMENTS,
    (time, "sleep", lambda process, _, seconds: process.refuse(f"time.sleep({seconds})", "asyncio.sleep")),
    (Thread, "start", lambda process, *_: process.refuse("Thread.start()", _THREADS)),  # not every Python audits it
    (Condition, "wait", _wait),
    (signal, "signal", _handle_signal),
    (atexit, "register", _at_exit),
    (asyncio, "all_tasks", lambda process, *_, **__: set(process.tasks)),
    (os, "urandom", lambda process, _, count: process.random.randbytes(count)),
    (random, "_urandom", lambda process, _, count: process.random.randbytes(count)),
    (os, "_exit", lambda process, _, code: process.exit(code)),
    (gc, "collect", lambda *_: 0),  # all simulated processes share one collector
    (gc, "freeze", lambda *_: None),
]


def _in_processes(real: Callable[..., Any], replacement: Replacement) -> Callable[..., Any]:
    """Return a function that calls `replacement` inside a simulated process, and `real` everywhere else."""

    def call(*args: Any, **options: Any) -> Any:
        process = PROCESS.get()
        return real(*args, **options) if process is None else replacement(process, real, *args, **options)

    return call


def _on_machines(real: Callable[..., Any], replacement: Replacement) -> Callable[..., Any]:
    """Return a function that calls `replacement` in a simulated process or its imports, and `real` everywhere else."""

    def call(*args: Any, **options: Any) -> Any:
        process = PROCESS.get()
        host = names.IMPORTING.get() if process is None else process.host
        return real(*args, **options) if host is None else replacement(host, real, *args, **options)

    return call


def _clock(name: str, real: Callable[..., Any], harness_clock: Callable[[], float] | None) -> Callable[..., float]:
    """Return what replaces a clock of the module `time`. The harness's other threads keep the real one."""
    harness_thread = get_ident()
    is_ns = name.endswith("_ns")

    def read(*clock_id: int) -> float:
        if (process := PROCESS.get()) is None:
            return harness_clock() if harness_clock and get_ident() == harness_thread else real(*clock_id)
        # Only clock_gettime has an argument. The other functions name their clock.
        is_realtime = clock_id == (_REALTIME,) if clock_id else name.startswith("time")
        shown_s = process.clock.show_s("realtime" if is_realtime else "monotonic")
        return round(shown_s * 1e9) if is_ns else shown_s

    return read


class _Output:
    """Takes what simulated processes print into their logs, and lets everything else pass."""

    def __init__(self, real: Any) -> None:
        self._real = real

    def write(self, text: str) -> int:
        process = PROCESS.get()
        if process is None:
            return int(self._real.write(text))
        process.log(text)
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)


@contextmanager
def simulated_calls(loop: Agenda, zero_s: float, seed: object) -> Iterator[None]:
    """Inside the block, give the harness in this thread virtual time, and simulated processes their own machines.

    Args:
        zero_s: what the harness's monotonic clock shows at the virtual time 0.
        seed: for the functions of the module `random`.
    """
    _install_audit_hook()
    of_harness: dict[str, Callable[[], float]] = {
        "monotonic": lambda: loop.time() + zero_s,
        "monotonic_ns": lambda: round((loop.time() + zero_s) * 1e9),
        clock.FUNCTION: loop.time_ns,  # the history's clock must not depend on real time
        "time": lambda: loop.time() + EPOCH_S,
        "time_ns": lambda: round((loop.time() + EPOCH_S) * 1e9),
    }
    with ExitStack() as stack:

        def replace(module: Any, name: str, wrap: Callable[..., Any], *args: Any) -> None:
            if hasattr(module, name):  # macOS and Windows lack some
                stack.callback(setattr, module, name, getattr(module, name))
                setattr(module, name, wrap(getattr(module, name), *args))

        # Simulated TCP has this option on every platform, so that a seed means the same run everywhere.
        if not hasattr(socket, "TCP_USER_TIMEOUT"):
            vars(socket)["TCP_USER_TIMEOUT"] = tcp.USER_TIMEOUT
            stack.callback(delattr, socket, "TCP_USER_TIMEOUT")

        for name in CLOCKS:
            replace(time, name, partial(_clock, name), of_harness.get(name))
        for module, name, replacement in _OF_PROCESSES:
            replace(module, name, _in_processes, replacement)
        for module, name, replacement in names.REPLACEMENTS:
            replace(module, name, _on_machines, replacement)
        for name in ("stdout", "stderr"):
            replace(sys, name, _Output)
        stack.callback(gc.set_threshold, *gc.get_threshold())
        gc.set_threshold(COLLECT_EVERY)
        stack.callback(random.setstate, random.getstate())
        random.seed(f"{seed} {loop.time()}")
        yield


@cache
def _install_audit_hook() -> None:
    sys.addaudithook(_refuse)  # it stays until this process ends


def _refuse(event: str, args: tuple[Any, ...]) -> None:
    """As an audit hook, refuse the FORBIDDEN calls of simulated processes."""
    if event in FORBIDDEN and (process := PROCESS.get()) is not None:
        if event == "mmap.__new__" and (args[0] == -1 or args[2] in (mmap.ACCESS_READ, mmap.ACCESS_COPY)):
            return  # an anonymous, read-only or private mapping changes no file
        process.refuse(event, FORBIDDEN[event])
