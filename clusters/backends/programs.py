"""Programs with an input and an output that the harness talks to, here or behind a connection."""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from collections.abc import Sequence
from typing import BinaryIO, Final, Protocol, Self

LINE_BYTES_MAX: Final = 16 << 20  # asyncio's own limit, 64 KiB, is less than one piece of a log
LAST_WORDS_CHARS: Final = 500


class Program(Protocol):
    """A program that runs. Each method belongs to the event loop that started it.

    Attributes:
        pid: the PID of the process on this host that runs it; 0 if there is none.
    """

    pid: int

    def write(self, data: bytes) -> None:
        """Send data to its input. A program that has ended ignores it."""

    async def readline(self) -> bytes:
        """Return the next line of its output; b"" at the end."""

    async def close(self, timeout_s: float) -> None:
        """Close its input, and wait for its end. Kill it after `timeout_s`."""

    def last_words(self) -> str:
        """Return the end of its error output."""

    def descriptors(self) -> list[int]:
        """Return this process's ends of the connection, which its forks inherit."""


class LocalProgram:
    """Implements Program with a subprocess of this process."""

    def __init__(self, process: asyncio.subprocess.Process, errors: BinaryIO) -> None:
        self.pid = process.pid
        self._process = process
        self._errors = errors
        self._words = ""

    @classmethod
    async def start(cls, argv: Sequence[str]) -> Self:
        """Start a subprocess.

        Raises:
            OSError: it cannot be started.
        """
        errors = tempfile.TemporaryFile()  # noqa: SIM115 # closed by `close`
        try:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=errors,
                limit=LINE_BYTES_MAX,
                start_new_session=True,  # Ctrl-C must reach only the harness
            )
        except BaseException:
            errors.close()
            raise
        return cls(process, errors)

    def write(self, data: bytes) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(data)

    async def readline(self) -> bytes:
        assert self._process.stdout is not None
        return await self._process.stdout.readline()

    async def close(self, timeout_s: float) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            async with asyncio.timeout(timeout_s):
                await self._process.wait()
        except TimeoutError:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            await self._process.stdin.wait_closed()
        self.last_words()  # saves them before their file is closed
        self._errors.close()

    def last_words(self) -> str:
        if not self._errors.closed:
            size = self._errors.seek(0, os.SEEK_END)
            self._errors.seek(max(0, size - LAST_WORDS_CHARS))
            self._words = self._errors.read().decode(errors="replace").strip()
        return self._words

    def descriptors(self) -> list[int]:
        transport = self._process._transport  # type: ignore[attr-defined]  # noqa: SLF001 # the only way
        pipes = [transport.get_pipe_transport(number) for number in (0, 1)]
        return [pipe.get_extra_info("pipe").fileno() for pipe in pipes if pipe is not None and not pipe.is_closing()]
