"""A TCP proxy between a client and a real server, which loses requests or replies, and counts requests."""

from __future__ import annotations

import asyncio
import base64
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

LOOPBACK: Final = "127.0.0.1"
MARK_BYTES_MAX: Final = 64


@dataclass
class _Request:
    """What a client has sent on one connection since the server last answered there.

    Attributes:
        counted_in: the count in which this request is, if it has the mark; see `Proxy.marked`.
        end: the last bytes, in which a mark may have begun.
    """

    counted_in: int = 0
    end: bytes = b""


class Proxy:
    """Forwards connections, and loses what it is told to lose.

    Args:
        host: of the server.
        ports: on which the server listens.
        ip: an address of this host for the proxy alone, on which it has the same ports. Where the server tells its own
            address to a client, the proxy puts this one there, if it is as long. Without `ip`, the proxy takes free
            ports of 127.0.0.1.

    Attributes:
        address: "ip:port" of the first port to connect to; the same after `stop` and `start`.
        lose_replies: bytes from the server are read and dropped.
        lose_requests: bytes from the client are read and dropped.
        spare: how many pieces (a request, a reply) still get through whenever losing begins: for an operation that
            reads before it writes.
        requests: set when bytes of a client went to the server, or were lost; see `mark`.
        replies: set when bytes of the server came, also when they were dropped; see `mark`.
        heard: whether a client has sent anything since the last call of `mark`.
        marked: how many requests with the mark came since the last call of `mark` or `lose`.
    """

    def __init__(self, host: str, *ports: int, ip: str = "") -> None:
        self._host = host
        self._ports = dict.fromkeys(ports, 0)
        self._ip = ip
        self._told = (host.encode(), (ip if len(ip) == len(host) else host).encode())
        self._servers: list[asyncio.Server] = []
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self.lose_replies = self.lose_requests = False
        self.spare = self._passing = 0
        self.requests, self.replies = asyncio.Event(), asyncio.Event()
        self._marks: Sequence[bytes] = ()
        self.heard = False
        self.marked = self._first = self._count_number = 0

    @property
    def address(self) -> str:
        return f"{self._ip or LOOPBACK}:{next(iter(self._ports.values()))}"

    async def start(self) -> None:
        """Listen."""
        for port, own in self._ports.items():
            wanted = port if self._ip else own
            server = await asyncio.start_server(partial(self._serve, port), self._ip or LOOPBACK, wanted)
            self._servers.append(server)
            self._ports[port] = server.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        """Stop listening and cut every connection. From now on, connections are refused."""
        for server in self._servers:
            server.close()
        self._servers = []
        await self.cut()

    async def cut(self) -> None:
        """Reset every connection, towards the client and towards the server."""
        for writer in list(self._writers):
            with suppress(OSError):
                # Linger 0: a reset, which throws away what is still on its way.
                writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            writer.transport.abort()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def lose(self, *, requests: bool = False, replies: bool = False) -> None:
        """Lose these from now on, and forget what was seen before."""
        self.lose_requests, self.lose_replies = requests, replies
        self._passing = self.spare
        self._forget()

    def mark(self, text: str, first: int = 1) -> None:
        """Count the requests that have this text. All that a client sends until the server answers is one request.

        Args:
            text: 12 to 40 letters, digits and dots. It is found as it is and in base64.
            first: number of the request with which losing begins, and from which on `requests` and `replies` are set.
        """
        data = text.encode()
        # Base64 has three forms of a text, by its place. Characters at the ends also depend on what is around it.
        coded = [base64.b64encode(b"\0" * start + data)[4 * (start > 0) :].rstrip(b"=")[:-1] for start in range(3)]
        self._marks = (data, *coded)
        self._first = first
        self.heard = False
        self._forget()

    def _forget(self) -> None:
        self.requests.clear()
        self.replies.clear()
        self.marked = 0
        self._count_number += 1

    async def _serve(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        with suppress(asyncio.CancelledError):  # `cut` cancels it, and asyncio would log that
            await self._connect(port, reader, writer)
        self._tasks.discard(task)

    async def _connect(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        upstream_writer: asyncio.StreamWriter | None = None
        try:
            upstream, upstream_writer = await asyncio.open_connection(self._host, port)
            self._writers.add(upstream_writer)
            request = _Request()
            async with asyncio.TaskGroup() as group:
                group.create_task(self._forward(reader, upstream_writer, request, from_server=False))
                group.create_task(self._forward(upstream, writer, request, from_server=True))
        except* OSError:
            pass
        finally:
            for end in (writer, upstream_writer):
                if end is not None:
                    self._writers.discard(end)
                    end.transport.abort()

    async def _forward(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, request: _Request, *, from_server: bool
    ) -> None:
        while data := await reader.read(1 << 16):
            if from_server:
                request.counted_in, request.end = 0, b""
                data = data.replace(*self._told)
            else:
                self._count(request, data)
            begun = self.marked >= self._first
            lost = begun and (self.lose_replies if from_server else self.lose_requests)
            if lost and self._passing:
                self._passing -= 1
                writer.write(data)
                continue
            if not lost:
                writer.write(data)
                await writer.drain()
            if begun:
                (self.replies if from_server else self.requests).set()
        writer.transport.abort()

    def _count(self, request: _Request, data: bytes) -> None:
        """Count the request if the mark ends in this part of it."""
        self.heard = True
        if request.counted_in != self._count_number and any(mark in request.end + data for mark in self._marks):
            request.counted_in = self._count_number
            self.marked += 1
        request.end = data[-MARK_BYTES_MAX:]


@asynccontextmanager
async def proxied(host: str, *ports: int, ip: str = "", spare: int = 0) -> AsyncIterator[Proxy]:
    """Run a proxy in front of a server; see Proxy."""
    proxy = Proxy(host, *ports, ip=ip)
    proxy.spare = spare
    try:
        await proxy.start()
        yield proxy
    finally:
        await proxy.stop()
