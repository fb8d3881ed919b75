"""Makes the threads of a library without a server race.

Python lets a thread run for 5 ms, and a call that only touches memory is over long before. So such calls would never
overlap. A trace function pauses threads between random lines, as a scheduler may do at any time.
"""

from __future__ import annotations

import sys
import threading
import time
from random import Random
from types import FrameType
from typing import Any, Final

PAUSE_SHARE: Final = 0.25
PAUSE_MAX_S: Final = 0.001
BURST_LINES: Final = 40
"""The number of lines after which pauses become rarer, so that a long loop does not time out."""
IDLE_S: Final = 0.005
"""A thread that has run no line for so long begins a new burst."""
_UNTRACED: Final = sys.stdlib_module_names | {"kingslayer"}


class _Burst(threading.local):
    lines = 0
    last_line_s = 0.0


class ThreadSwitches:
    """Pauses the threads that start while it has users, and so also the library's own threads."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._users: set[object] = set()
        self._burst = _Burst()
        self._former_trace = threading.gettrace()

    def add_user(self, user: object) -> None:
        """Trace new threads."""
        self._users.add(user)
        threading.settrace(self._on_call)

    def remove_user(self, user: object) -> None:
        """Stop after the last user."""
        self._users.discard(user)
        if not self._users:
            threading.settrace(self._former_trace)

    def _on_call(self, frame: FrameType, event: str, argument: Any) -> Any:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        return self._on_line if self._users and package not in _UNTRACED else None

    def _on_line(self, frame: FrameType, event: str, argument: Any) -> Any:
        burst = self._burst
        if time.monotonic() - burst.last_line_s > IDLE_S:
            burst.lines = 0
        burst.lines += 1
        if self._random.random() < PAUSE_SHARE * min(1, BURST_LINES / burst.lines):
            time.sleep(self._random.uniform(0, PAUSE_MAX_S))
        burst.last_line_s = time.monotonic()
        return self._on_line
