"""Turns an exception or an endless loop in a user's code into an error that names its file and line."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ContractError, HarnessError, describe, place_of
from kingslayer.primitives.requests import UnknownResult

HINT: Final = "see `kingslayer docs primitives`"
LIMIT_S: Final = 20.0
REQUEST_S: Final = 0.001
"""A user's code may take LIMIT_S of CPU time, and this much more for each request that it judges."""
WALL_FACTOR: Final = 10
"""Code that waits, or that an overloaded machine starves, gets this many times as long by the clock."""


class Overdue(BaseException):
    """Raised in code that takes too long. It passes through `except Exception`."""


@contextmanager
def blamed(what: str) -> Iterator[None]:
    """Raise ContractError for an unexpected exception in the block. `what` is the subject of its message."""
    try:
        yield
    except HarnessError:
        raise
    except (Exception, SystemExit, UnknownResult) as error:
        place = place_of(error)
        hint = f"correct this line: {place.line}" if place else HINT
        raise ContractError(f"{what} raised {describe(error)}", hint) from error


@contextmanager
def guarded(what: str, requests: int = 0) -> Iterator[None]:
    """Do what `blamed` does, and also end a block that takes too long."""
    limit_s = LIMIT_S + requests * REQUEST_S
    # A signal would reach only the main thread, and pytest-timeout owns SIGALRM.
    is_done = threading.Event()
    watcher = threading.Thread(target=_interrupt_if_overdue, args=(threading.get_ident(), limit_s, is_done))
    try:
        watcher.start()
        try:
            with blamed(what):
                yield
        finally:
            is_done.set()
            watcher.join()
    except Overdue as error:
        where = describe(error).removeprefix(Overdue.__name__)
        message = f"{what} was still running after {limit_s:.0f} s{where}"
        raise ContractError(message, "look for an endless loop, or for a loop over all pairs of requests") from None


def defined_at(function: Callable[..., object]) -> str:
    """Return a function's name with its file and line, for a message about what it has returned."""
    code = function.__code__
    return f"{code.co_name} at {Path(code.co_filename).name}:{code.co_firstlineno}"


def _interrupt_if_overdue(thread: int, limit_s: float, is_done: threading.Event) -> None:
    """Raise Overdue in another thread, unless that is done within its limits."""
    cpu_end_s = time.process_time() + limit_s
    wall_end_s = time.monotonic() + WALL_FACTOR * limit_s
    while (left_s := min(cpu_end_s - time.process_time(), wall_end_s - time.monotonic())) > 0:
        if is_done.wait(left_s):
            return

    import ctypes  # late: hardly any process needs it

    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(Overdue))
