"""Signals for nodes, and signals for this process.

Windows has no SIGKILL or SIGSTOP, but simulated nodes and stored histories do. There they have Linux's numbers.
"""

from __future__ import annotations

import _thread
import enum
import signal
import threading
from typing import Any, Final

from kingslayer.platforms import IS_POSIX

_OF_LINUX: Final = (
    "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG "
    "XCPU XFSZ VTALRM PROF WINCH IO PWR SYS"
)
_NAMES: Final = [f"SIG{name}" for name in _OF_LINUX.split()]
Signals: Final[Any] = signal.Signals if IS_POSIX else enum.IntEnum("Signals", _NAMES, module=__name__)
"""The enumeration of the signals that a node can get."""

SIGHUP: Final[int] = Signals.SIGHUP
SIGQUIT: Final[int] = Signals.SIGQUIT
SIGKILL: Final[int] = Signals.SIGKILL
SIGSTOP: Final[int] = Signals.SIGSTOP
SIGCONT: Final[int] = Signals.SIGCONT

STOPPING: Final = (signal.SIGINT, signal.SIGTERM, *([SIGHUP] if IS_POSIX else []))
"""The signals by which a user stops this process."""
ALARM: Final[int | None] = getattr(signal, "SIGALRM", None)
"""The signal by which test runners end a test that takes too long."""
BREAK: Final[int] = getattr(signal, "SIGVTALRM", signal.SIGILL)
"""A signal that nobody else sends. Windows never raises SIGILL."""


def interrupt_main(number: int) -> None:
    """Let the main thread handle a signal. On Windows, it does so only after a blocking call has returned."""
    if send := getattr(signal, "pthread_kill", None):
        send(threading.main_thread().ident, number)
    else:
        _thread.interrupt_main(signal.Signals(number))
