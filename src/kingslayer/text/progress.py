"""Shows on a terminal what a long command is doing, in one line that any other output erases."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

from kingslayer.text.printable import visible

EVERY_S: Final = 1.0
BAR_CHARS: Final = 20
_ERASE: Final = "\r\x1b[K"


class _Line:
    """The last line of the terminal. A process has one."""

    def __init__(self) -> None:
        self.step = "", 0.0
        self.budget = 0.0, 0.0
        self.share: float | None = None
        self._is_shown = False
        self._lock = threading.RLock()

    def show(self) -> None:
        """Draw the current step after its elapsed time, or after the use of the time budget if there is one."""
        with self._lock:
            text, since_s = self.step
            if text:
                self._is_shown = True
                budget_s = self.budget[0]
                clock = _used(*self.budget) if budget_s else f"{time.monotonic() - since_s:4.0f} s"
                clock = clock if self.share is None else f"{_bar(self.share)} {clock}"
                line = f"{clock}  {' '.join(visible(text).split())}"
                _write(_ERASE + line[: shutil.get_terminal_size().columns - 1])

    def erase(self) -> None:
        if self._is_shown:
            with self._lock:
                self._is_shown = False
                _write(_ERASE)


def _used(budget_s: float, since_s: float) -> str:
    """Return a bar and a text such as `12 of 60 s` for the used part of a time budget."""
    used_s = time.monotonic() - since_s
    return f"{_bar(used_s / budget_s)} {used_s:.0f} of {budget_s:.0f} s"


def _bar(share: float) -> str:
    """Return a bar such as `[#####...............]`, filled to a share between 0 and 1."""
    return f"[{'#' * round(BAR_CHARS * min(1, share)):.<{BAR_CHARS}}]"


_LINE: Final = _Line()


def begin(step: str) -> None:
    """Name the step that begins now; "" if nothing is worth showing."""
    _LINE.step = step, time.monotonic()


@contextlib.contextmanager
def steps(count: int) -> Iterator[Callable[[], None]]:
    """Give the line a bar for a task of `count` steps. Call the given function after each step."""
    done = itertools.count(1)

    def advance() -> None:
        _LINE.share = next(done) / count

    _LINE.share = 0.0
    try:
        yield advance
    finally:
        _LINE.share = None


def still(step: str, since_s: float) -> bool:
    """Show a step that has run since `since_s`, by `time.monotonic`. Return False if stderr is not a terminal."""
    if sys.stderr.isatty():
        before = _LINE.step
        _LINE.step = (step, since_s)
        _LINE.show()
        _LINE.step = before
    return sys.stderr.isatty()


def erase() -> None:
    """Erase the line, so that other text can be printed."""
    _LINE.erase()


@contextlib.contextmanager
def shown(budget_s: float = 0.0) -> Iterator[None]:
    """Show the present step once a second, if stderr is a terminal: with its time, or with a bar for a time budget."""
    _LINE.budget = budget_s, time.monotonic()
    ended = threading.Event()

    def tick() -> None:
        while not ended.wait(EVERY_S):
            _LINE.show()

    thread = threading.Thread(target=tick, daemon=True)
    if sys.stderr.isatty():
        thread.start()
    try:
        yield
    finally:
        ended.set()
        if thread.is_alive():
            thread.join()
        _LINE.budget = 0.0, 0.0
        erase()


def _write(text: str) -> None:
    with contextlib.suppress(OSError):
        sys.stderr.write(text)
        sys.stderr.flush()
