"""A clock that nobody sets, that all processes share, and that goes on while the machine sleeps.

`time.monotonic` stands still during sleep on Linux and macOS. A lease would then seem to last longer than it does.
"""

from __future__ import annotations

import time
from typing import Any, Final

_TIME: Final[Any] = time
FUNCTION: Final = "clock_gettime_ns" if hasattr(time, "clock_gettime_ns") else "perf_counter_ns"
"""The function of `time` that reads it. A simulation replaces that function, so it is looked up at each call."""

if FUNCTION == "clock_gettime_ns":
    _CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", _TIME.CLOCK_MONOTONIC)  # on macOS, the latter includes sleep

    def now_ns() -> int:
        """Return the time in nanoseconds."""
        return _TIME.clock_gettime_ns(_CLOCK)  # type: ignore[no-any-return]

else:

    def now_ns() -> int:
        """Return the time in nanoseconds."""
        return time.perf_counter_ns()


def now_s() -> float:
    """Return the time in seconds."""
    return now_ns() / 1e9
