"""A server's stdout and stderr. As under Docker, they are pipes, and the agent joins their whole lines into one log.

If the server wrote to the file itself, `>/dev/stderr` in a start script would truncate the log, and a message on stderr
could land in the middle of a line that stdout has only half flushed.
"""

from __future__ import annotations

import contextlib
import functools
import os
import selectors
import time

from kingslayer.clusters.agent.processes import LIBC, AgentRefusal
from kingslayer.clusters.agent.rights import as_server

PIPE_BYTES = 256 << 10
"""The capacity of each pipe. The server blocks if it writes more than this while the agent is busy."""
LINE_BYTES_MAX = 1 << 20
"""A longer line is written to the log before it ends."""
F_SETPIPE_SZ = 1031
ARRIVALS_MAX = 50_000
"""All arrivals of a log must fit into one reply of the agent."""


class LineArrivals:
    """When the lines of a log arrived, as (offset, CLOCK_MONOTONIC in ns). A busy log gets coarser times."""

    def __init__(self) -> None:
        self.times: list[tuple[int, int]] = []
        self._step_ns = 1_000_000

    def note(self, offset: int, now_ns: int) -> None:
        """Note that the output from this offset on arrives now, unless the last entry is under `_step_ns` old."""
        if not self.times or now_ns - self.times[-1][1] >= self._step_ns:
            self.times.append((offset, now_ns))
        if len(self.times) > ARRIVALS_MAX:
            # Thin out the list: note all entries again, with a coarser step.
            self._step_ns *= 4
            finer = self.times
            self.times = []
            for arrival in finer:
                self.note(*arrival)


class Output:
    """Copies the output of one server process to the end of a log.

    Attributes:
        streams: the arguments `stdout` and `stderr` for Popen. Call `started` after Popen, even if it failed.
        start: the size of the log before this server wrote to it.
    """

    def __init__(self, selector: selectors.BaseSelector, path: str, arrivals: LineArrivals) -> None:
        self._arrivals = arrivals
        self._selector = selector
        self._error = ""
        with as_server(path):
            self._log = open(path, "ab+", buffering=0)  # noqa: SIM115 - `close` closes it
        with as_server():  # only the owner of a pipe can open it again, as /dev/stderr
            pipes = {name: os.pipe() for name in ("stderr", "stdout")}
        self.path = path
        self.start = self._log.tell()
        self._log_ends_mid_line = bool(self.start) and os.pread(self._log.fileno(), 1, self.start - 1) != b"\n"
        self.streams = {name: write for name, (_, write) in pipes.items()}
        self._half_lines = {read: b"" for read, _ in pipes.values()}
        for pipe in self._half_lines:
            LIBC.fcntl(pipe, F_SETPIPE_SZ, PIPE_BYTES)  # if it fails, the default capacity stays
            os.set_blocking(pipe, False)
            selector.register(pipe, selectors.EVENT_READ, functools.partial(self._copy, pipe))

    def started(self) -> None:
        """Close the agent's copies of the ends that the server writes to."""
        for pipe in self.streams.values():
            os.close(pipe)

    def sync(self) -> None:
        """Write all whole lines that the server has printed so far.

        Raises:
            AgentRefusal: a part of the output is lost, so the log is no evidence.
        """
        for pipe in self._half_lines:
            self._copy(pipe)
        if self._error:
            raise AgentRefusal(f"the server's output could not be written to {self.path}: {self._error}")

    def flush(self) -> None:
        """Write everything that the server has printed, also a last line that it did not end."""
        with contextlib.suppress(AgentRefusal):
            self.sync()
        self._write(b" ".join(filter(None, self._half_lines.values())))
        self._half_lines = dict.fromkeys(self._half_lines, b"")

    def close(self) -> None:
        """Write the rest of the output, and close the pipes and the log."""
        self.flush()
        for pipe in self._half_lines:
            with contextlib.suppress(KeyError):  # it was unregistered at the end of its output
                self._selector.unregister(pipe)
            os.close(pipe)
        self._half_lines = {}
        self._log.close()

    def _copy(self, pipe: int) -> None:
        """Read from a pipe, write the complete lines to the log, and keep the unfinished line."""
        if pipe not in self._half_lines:  # `close` was called in this round of the agent's loop
            return
        try:
            data = os.read(pipe, PIPE_BYTES)
        except BlockingIOError:
            return
        if not data:
            with contextlib.suppress(KeyError):
                self._selector.unregister(pipe)
        text = self._half_lines[pipe] + data
        end = len(text) if len(text) > LINE_BYTES_MAX else text.rfind(b"\n") + 1
        self._half_lines[pipe] = text[end:]
        self._write(text[:end])

    def _write(self, text: bytes) -> None:
        """Append text to the log, starting on a new line. An error is kept for `sync` to report."""
        if not text:
            return
        ends_mid_line = not text.endswith(b"\n")
        if self._log_ends_mid_line:
            text = b"\n" + text
        self._log_ends_mid_line = ends_mid_line
        try:
            self._arrivals.note(self._log.seek(0, os.SEEK_END), time.monotonic_ns())
            while text:
                text = text[self._log.write(text) :]
        except OSError as error:
            self._error = error.strerror or str(error)
