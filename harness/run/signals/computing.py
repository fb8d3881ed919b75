"""Long computations, such as a check: they may block the event loop, and a signal ends them.

The check of a file has no event loop, so this module does not import asyncio, which is slow to load.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from kingslayer.platforms.signals import STOPPING

_running: list[None] = []  # one item for each computation


def is_computing() -> bool:
    """Return whether the event loop may be blocked now."""
    return bool(_running)


@contextmanager
def computing() -> Iterator[None]:
    """Inside the block, the event loop may be blocked."""
    _running.append(None)
    try:
        yield
    finally:
        _running.pop()


@contextmanager
def interruptible() -> Iterator[None]:
    """Let signals raise KeyboardInterrupt inside the block, for computations that block the event loop."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def interrupt(number: int, frame: FrameType | None) -> None:
        raise KeyboardInterrupt

    before = {number: signal.signal(number, interrupt) for number in STOPPING}
    try:
        with computing():
            yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
