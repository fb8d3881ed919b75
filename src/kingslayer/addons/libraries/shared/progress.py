"""Shows that a long check is alive."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import Final

from kingslayer.harness.run.observer import Progress, Quiet
from kingslayer.text.printable import visible

EVERY_S: Final = 10.0
TERMINAL: Final = "/dev/tty"


class ProgressLines(Quiet):
    """Prints a line every EVERY_S of real time. It goes to the terminal if there is one, past pytest's capture.

    Args:
        name: the name of the check.
    """

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name
        self._last_s = _real_s()

    def progress(self, progress: Progress) -> None:
        """Print how far the run is, if a line is due."""
        if _real_s() < self._last_s + EVERY_S:
            return
        self._last_s = _real_s()
        line = visible(f"kingslayer: {self._name}: {told(progress)}")
        try:
            with open(TERMINAL, "w") as terminal:
                print(line, file=terminal)
        except OSError:
            with suppress(OSError, ValueError):
                print(line, file=sys.stderr, flush=True)


def told(progress: Progress) -> str:
    """Return how far a run is: "12 of 52 s, 1,204 calls, now pause-worker"."""
    seconds = progress.seconds
    limit_s = progress.limit_s
    time = f"{seconds:.0f} of {limit_s:.0f} s" if seconds <= limit_s else f"{seconds:.0f} s, finishing"
    return ", ".join(
        [time, f"{progress.clients.get('invoke', 0):,} calls", *(f"now {fault}" for fault in progress.faults)]
    )


def _real_s() -> float:
    """Return the time by a clock that virtual time leaves alone."""
    return os.times().elapsed
