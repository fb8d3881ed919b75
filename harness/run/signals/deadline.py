"""Ends a checker that overruns its time limit, whatever it is doing."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Sequence
from types import FrameType
from typing import TYPE_CHECKING, Final

from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.platforms.signals import BREAK, interrupt_main

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker

_GRACE_SHARE: Final = 0.1
_GRACE_S: Final = 1.0  # a checker that watches the limit itself ends first, with a better reason or with its anomalies


class _Overrun(BaseException):
    """Raised inside a checker. It is not an Exception, so that no handler there takes it for an error."""


class _Deadline:
    """The end of the time of all checkers of one history. The time begins with the first one."""

    def __init__(self, time_limit_s: float) -> None:
        self.time_limit_s = time_limit_s
        self._end_s: float | None = None

    def left_s(self) -> float:
        """Return the remaining time, including the grace period. The first call starts the clock."""
        if self._end_s is None:
            self._end_s = time.monotonic() + self.time_limit_s * (1 + _GRACE_SHARE) + _GRACE_S
        return min(self._end_s - time.monotonic(), threading.TIMEOUT_MAX)


class _Limited:
    """A checker whose verdict is unknown if it has not ended at a deadline."""

    def __init__(self, checker: Checker, deadline: _Deadline) -> None:
        self.name = checker.name
        self.checker = checker
        self._deadline = deadline
        self._is_checking = False

    def check(self, history: History) -> Verdict:
        """Run the checker. At the deadline, a timer sends a signal, whose handler raises _Overrun in the checker."""
        timer = threading.Timer(self._deadline.left_s(), interrupt_main, (BREAK,))
        old_handler = signal.signal(BREAK, self._interrupt)
        try:
            try:
                self._is_checking = True
                timer.start()
                return self.checker.check(history)
            finally:
                self._is_checking = False
        except _Overrun:
            reason = (
                f"the checker {self.name} did not finish within the time limit of {self._deadline.time_limit_s:g} s"
            )
            return Verdict(status="unknown", engine=self.name, reasons=(reason,))
        finally:
            timer.cancel()
            if timer.is_alive():
                timer.join()
            signal.signal(BREAK, old_handler)

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        if self._is_checking:
            raise _Overrun


def limited(checkers: Sequence[Checker], time_limit_s: float | None) -> Sequence[Checker]:
    """Return checkers that share one time limit. Without a limit, or outside the main thread, they are unchanged."""
    if time_limit_s is None or threading.current_thread() is not threading.main_thread():
        return checkers
    deadline = _Deadline(time_limit_s)
    return [_Limited(checker, deadline) for checker in checkers]


def unlimited(checkers: Sequence[Checker]) -> list[Checker]:
    """Return the checkers without the wrappers that `limited` has added."""
    return [checker.checker if isinstance(checker, _Limited) else checker for checker in checkers]
