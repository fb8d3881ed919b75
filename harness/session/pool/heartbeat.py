"""Lets the process of a run tell its executor that the run goes by its plan, which is made only after the boot."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import Final

from kingslayer.harness.run.observer import Observer, Progress, Result

OVERTIME_FACTOR: Final = 10
"""A run may take this many times its planned length, because its faults wait for successors and for recoveries."""
_PIPE_BYTES: Final = 1 << 16


class Heartbeat:
    """The executor's side of a pipe. The run's process inherits `descriptor`, and gives it to `Beating`."""

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)
        self.descriptor = self._writer.fileno()

    def has_beaten(self) -> bool:
        """Return whether the run has made progress since the last call."""
        with suppress(BlockingIOError):
            return bool(self._reader.recv(_PIPE_BYTES))
        return False

    def close(self) -> None:
        """Close the pipe."""
        self._reader.close()
        self._writer.close()


class Beating:
    """An Observer that passes everything on, and writes to a pipe for as long as the run is within its plan."""

    def __init__(self, observer: Observer, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self._observer = observer
        self._descriptor = descriptor

    def phase(self, text: str) -> None:
        """Pass the phase on."""
        self._observer.phase(text)

    def progress(self, progress: Progress) -> None:
        """Pass the progress on, and beat."""
        self._observer.progress(progress)
        if progress.seconds < OVERTIME_FACTOR * progress.limit_s:
            with suppress(OSError):  # the pipe is full, or the executor is gone
                os.write(self._descriptor, b".")

    def warn(self, text: str) -> None:
        """Pass the warning on."""
        self._observer.warn(text)

    def verdict(self, result: Result) -> None:
        """Pass the result on."""
        self._observer.verdict(result)
