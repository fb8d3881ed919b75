"""Ends a run in virtual time when the library reads a real clock, or waits for an executor.

By that clock nothing expires during the run, and virtual time does not wait for a thread. So a correct library would
seem to be stuck.
"""

from __future__ import annotations

import sys
import time
from asyncio import BaseEventLoop
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from itertools import takewhile
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

from kingslayer.api.errors import ContractError

_THROUGH_MODULE: Final = "`import time`, and look up time.monotonic or time.time at each call"
_INSTEAD: Final[dict[object, str]] = {
    **dict.fromkeys((datetime.now, datetime.utcnow), "datetime.fromtimestamp(time.time())"),
    **dict.fromkeys((time.time, time.time_ns, time.monotonic, time.monotonic_ns), _THROUGH_MODULE),
}
"""The simulator replaces the clocks in the module `time`, but cannot replace a reference that was taken before."""
_TRUSTED: Final = sys.stdlib_module_names | {"kingslayer"}
_IN_EXECUTOR: Final = BaseEventLoop.run_in_executor.__code__


def _is_users(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__", "").partition(".")[0] not in _TRUSTED


def _executor_error(frame: FrameType) -> ContractError:
    """Return the error for a call of run_in_executor, with the user's line if the stack has one.

    The stack has none if `to_thread` runs as a task of its own.
    """
    task_frames = takewhile(lambda frame_and_line: frame_and_line[0].f_code.co_name != "run_forever", walk_stack(frame))
    place = next((f" at {caller.f_code.co_filename}:{line}" for caller, line in task_frames if _is_users(caller)), "")
    what = f"asyncio.to_thread or run_in_executor{place} runs a thread in real time, but this run uses virtual time"
    return ContractError(what, "call the function directly if it does not block, or leave out virtual_time")


@contextmanager
def refusing_real_clocks(fail: Callable[[Exception], None]) -> Iterator[None]:
    """Inside the block, give `fail` an error for the first use of a real clock or an executor in this thread."""

    def look(frame: FrameType, event: str, function: Any) -> None:
        if event == "call" and frame.f_code is _IN_EXECUTOR:
            sys.setprofile(previous_profiler)
            fail(_executor_error(frame))
        elif event == "c_call" and function in _INSTEAD and _is_users(frame):
            sys.setprofile(previous_profiler)
            call = f"{function.__name__}() at {frame.f_code.co_filename}:{frame.f_lineno}"
            hint = f"use {_INSTEAD[function]}; or leave out virtual_time"
            fail(ContractError(f"{call} reads the real clock, but this run uses virtual time", hint))

    previous_profiler = sys.getprofile()
    sys.setprofile(look)
    try:
        yield
    finally:
        sys.setprofile(previous_profiler)
