"""The driver of a user's program that talks to the harness in lines, on its stdin and stdout.

The client programs of a described system and the worker programs of a library both use it.
"""

from __future__ import annotations

import asyncio
import os
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import closing, nullcontext, suppress
from functools import partial
from pathlib import Path
from subprocess import PIPE
from typing import Final, cast

from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.text.secrets import masked_bytes

STDERR_BYTES: Final = 2000


class LineProgram(asyncio.SubprocessProtocol, ABC):
    """A supervised program, which starts when this object is created. A subclass handles its lines and its exit.

    Args:
        argv, folder: the command line and the working directory.
        env: variables in addition to those of the harness.
        exit_s: how long to wait for the exit code after the program has closed its stdout.
        line_bytes_max: the limit for the length of a line.
        log: the file to which stderr is appended. Without one, `stderr` keeps the last STDERR_BYTES.

    Attributes:
        life: the task that owns the program. It kills the program when it ends, even if it is cancelled.
    """

    def __init__(
        self,
        argv: Sequence[str],
        folder: Path,
        env: Mapping[str, str],
        *,
        exit_s: float,
        line_bytes_max: int,
        log: Path | None = None,
        etc: str = "",
    ) -> None:
        self._supervised = Supervised(argv, etc=etc)
        self._exit_s = exit_s
        self._line_bytes_max = line_bytes_max
        self._transport: asyncio.SubprocessTransport | None = None
        self._unsent = b""
        self._stdout = bytearray()
        self.stderr = b""
        self._start_error: OSError | None = None
        self._is_killed = False
        self._started = asyncio.Event()
        self._over = asyncio.Event()
        self._exited = asyncio.Event()
        self._pipes_closed = asyncio.Event()
        self.life = asyncio.create_task(self._live(folder, env, log))
        self.life.add_done_callback(lambda _: self._clean_up())  # it may be cancelled before its first step

    @abstractmethod
    def _on_line(self, line: bytes) -> None:
        """Handle a line of stdout. It is stripped, and not empty."""

    @abstractmethod
    def _on_long_line(self) -> None:
        """Handle a line that exceeds the limit."""

    @abstractmethod
    def _on_exit(self, code: int | None) -> None:
        """Handle an exit that the harness did not cause. `code` is None if the program has only closed its stdout."""

    @property
    def is_over(self) -> bool:
        """Whether the program has exited, has closed its stdout, or is being killed."""
        return self._over.is_set()

    async def started(self) -> None:
        """Wait until the program runs.

        Raises:
            OSError: it cannot be executed.
        """
        await self._started.wait()
        if self._start_error is not None:
            raise self._start_error

    def write(self, data: bytes) -> None:
        """Write to the program's stdin. Data is buffered until the program has started."""
        if self._transport is None:
            self._unsent += data
        else:
            cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0)).write(data)

    def kill(self) -> None:
        """Kill the program and its children, and ignore its further output. `life` ends when they are gone."""
        self._is_killed = True
        self._over.set()
        if self._started.is_set():  # until then, `life` reads from the supervisor's socket
            self._supervised.end()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.SubprocessTransport, transport)
        self.write(self._unsent)

    def pipe_data_received(self, fd: int, data: bytes | str) -> None:
        assert isinstance(data, bytes)
        is_stderr = fd == 2
        if is_stderr:
            self.stderr = masked_bytes(self.stderr + data)[-STDERR_BYTES:]
        elif not self._is_killed:
            self._stdout += data
            if b"\n" in data:
                self._deliver_lines()
            if len(self._stdout) > self._line_bytes_max:
                self._on_long_line()

    def pipe_connection_lost(self, fd: int, error: Exception | None) -> None:
        is_stdout = fd == 1
        if is_stdout:
            self.pipe_data_received(fd, b"\n")  # the last line may lack its newline
            self._over.set()

    def process_exited(self) -> None:
        self._exited.set()
        self._over.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._pipes_closed.set()

    def _deliver_lines(self) -> None:
        """Pass each complete line to `_on_line`, and keep the unfinished last line in the buffer."""
        *lines, self._stdout = self._stdout.split(b"\n")
        for line in lines:
            if line.strip() and not self._is_killed:
                self._on_line(bytes(line.strip()))

    async def _live(self, folder: Path, env: Mapping[str, str], log: Path | None) -> None:
        """Start the program, wait until it is over, report an exit that the harness did not cause, and clean up."""
        try:
            await self._start(folder, env, log)
            await self._over.wait()
            if not self._is_killed:
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._exit_s):
                        await self._pipes_closed.wait()
            if self._transport is not None and not self._is_killed:
                self._on_exit(self._transport.get_returncode())
        finally:
            self._clean_up()
            if self._transport is not None:
                with closing(self._transport):
                    await self._exited.wait()

    async def _start(self, folder: Path, env: Mapping[str, str], log: Path | None) -> None:
        execute = partial(asyncio.get_running_loop().subprocess_exec, lambda: self)
        try:
            with log.open("ab") if log else nullcontext(PIPE) as stderr:
                await self._supervised.spawn(execute, cwd=folder, env={**os.environ, **env}, stderr=stderr)
            await self._supervised.started()
        except OSError as error:
            self._start_error = error
            self.kill()
        self._started.set()

    def _clean_up(self) -> None:
        # This wakes the callers of `started`, and lets `kill` end the supervisor.
        self._started.set()
        self.kill()
