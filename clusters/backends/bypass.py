"""Reaches the agent in a container through a Unix socket, and not through the three processes that relay its pipes.

The agent connects before it greets. If it cannot, as under a user namespace, it keeps to its pipes.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

from kingslayer.clusters.backends.programs import LINE_BYTES_MAX, LocalProgram


class BypassedProgram:
    """Implements Program for a `docker run` that mounts a socket at the agent's HARNESS_SOCKET."""

    def __init__(self, relayed: LocalProgram, listener: socket.socket) -> None:
        self.pid = relayed.pid
        self._relayed = relayed
        self._listener = listener
        self._has_greeted = False
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None

    @classmethod
    async def start(cls, path: Path, argv: Sequence[str]) -> Self:
        """Listen at a path, and start the command.

        Raises:
            OSError: it cannot be started.
        """
        listener = socket.socket(socket.AF_UNIX)
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            listener.bind(f"/proc/self/fd/{folder}/{path.name}")  # an address has at most 108 bytes
            listener.listen()
            listener.setblocking(False)
            return cls(await LocalProgram.start(argv), listener)
        except BaseException:
            listener.close()
            raise
        finally:
            os.close(folder)

    def write(self, data: bytes) -> None:
        (self._writer or self._relayed).write(data)

    async def readline(self) -> bytes:
        if self._reader:
            with suppress(ConnectionError):
                if line := await self._reader.readline():
                    return line

        # After the socket's end, this waits for the container's, by which its last words have arrived.
        line = await self._relayed.readline()
        if not self._has_greeted:
            self._has_greeted = True
            with self._listener, suppress(OSError):  # the agent has not connected, or `close` came first
                connection, _ = self._listener.accept()
                self._reader, self._writer = await asyncio.open_unix_connection(sock=connection, limit=LINE_BYTES_MAX)
        return line

    async def close(self, timeout_s: float) -> None:
        self._listener.close()
        if self._writer:
            self._writer.transport.abort()
        await self._relayed.close(timeout_s)

    def last_words(self) -> str:
        return self._relayed.last_words()

    def descriptors(self) -> list[int]:
        own = [self._listener, *([self._writer.get_extra_info("socket")] if self._writer else [])]
        return [*self._relayed.descriptors(), *(each.fileno() for each in own if each.fileno() >= 0)]
