"""Connections between simulated processes. Their data arrive in order and once, and wait while a link is cut."""

from __future__ import annotations

import asyncio
import socket
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final, Protocol

from kingslayer.clusters._kernels.events import Agenda, Pipe
from kingslayer.clusters.backends.simulated.packets import AGAIN_S, CLIENTS, Link
from kingslayer.clusters.backends.simulated.process import PROCESS, Process

BUFFER_BYTES_MAX: Final = 1 << 16
"""A program is asked to pause when more than this has not arrived yet."""


class Links(Protocol):
    """The network between the machines: its links by source and target, and the running processes by address."""

    links: defaultdict[tuple[str, str], Link]
    processes: dict[str, Process]
    ports: Iterator[int]  # for the clients' ends of connections
    random: Random

    def when_changed(self, call: Callable[[], None]) -> None:
        """Call something once, as soon as a link or a machine has changed."""


def _pipe(loop: Agenda, links: Links, source: str, target: str) -> Pipe:
    link = links.links[source, target]

    def when_open(send_again: Callable[[], None]) -> None:
        if link.is_cut:
            links.when_changed(partial(when_open, send_again))
        else:
            loop.outside(loop.time() + links.random.uniform(0, AGAIN_S), send_again)

    return Pipe(loop, link, when_open)


class End(asyncio.Transport):
    """One end of a connection, as a transport of asyncio.

    Args:
        loop: of the simulation.
        process: whose end it is; None for the harness.
        own, other: addresses and ports of both ends.
        out: to the other end.
    """

    def __init__(
        self, loop: Agenda, process: Process | None, own: tuple[str, int], other: tuple[str, int], out: Pipe
    ) -> None:
        super().__init__({"sockname": own, "peername": other, "socket": _Socket(self)})
        self._loop, self._process, self.out = loop, process, out
        self.peer: End
        self.silence_s = 0.0
        self._protocol: Any = None
        self._is_closing = self._is_lost = self._is_paused = self._asked_to_pause = self._is_checked = False
        self._sent = self._arrived = 0
        self._unread: deque[bytes] = deque()
        if process is not None:
            process.opened[self] = None

    def begin(self, protocol: Any) -> None:
        """Connect a protocol to this end."""
        self._protocol = protocol
        protocol.connection_made(self)

    # What the program calls

    def write(self, data: Any) -> None:
        if self._is_closing or not data:
            return
        self._sent += len(data)
        self.out.send(self.peer.receive, bytes(data), len(data))
        if self.silence_s and not self._is_checked:
            self._is_checked = True
            self._loop.outside(self._loop.time() + self.silence_s, self._check_arrival, self._sent)
        if self._sent - self._arrived > BUFFER_BYTES_MAX and not self._asked_to_pause:
            self._asked_to_pause = True
            self._protocol.pause_writing()

    def write_eof(self) -> None:
        self.out.send(self.peer.receive_end, None)

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self.out.send(self.peer.receive_end, None)
            self._loop.call_soon(self.lose, None)

    def abort(self) -> None:
        if not self._is_lost:
            self._is_closing = True
            self.out.send(self.peer.lose, ConnectionResetError("Connection reset by peer"))
            self._loop.call_soon(self.lose, None)

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return self._sent - self._arrived

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the limit is always the same."""

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        while self._unread and not self._is_paused:
            self._deliver(self._unread.popleft())

    def is_reading(self) -> bool:
        return not self._is_paused

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol  # type: ignore[no-any-return]

    # What the network calls

    def receive(self, data: bytes) -> None:
        """Take data that have arrived."""
        self.peer.confirm(len(data))
        if self._is_closing:
            self.out.send(self.peer.lose, ConnectionResetError("Connection reset by peer"))
        elif self._process is None:
            self._loop.in_process(None, self._read, data)
        else:
            self._process.call(self._read, data)

    def receive_end(self, _: None) -> None:
        """The other end sends nothing more."""
        self._do(self._read, b"")

    def confirm(self, count: int) -> None:
        """So many bytes have arrived at the other end."""
        self._arrived += count
        if self._asked_to_pause and self.get_write_buffer_size() < BUFFER_BYTES_MAX // 4:
            self._asked_to_pause = False
            self._do(self._protocol.resume_writing)

    def lose(self, error: Exception | None) -> None:
        """End this side of the connection."""
        if not self._is_lost:
            self._is_lost = self._is_closing = True
            if self._process is not None:
                self._process.opened.pop(self, None)
            self._do(lambda: self._protocol.connection_lost(error))

    def _read(self, data: bytes) -> None:
        if self._is_paused or self._unread:
            self._unread.append(data)
        elif not self._is_lost:
            self._deliver(data)

    def _deliver(self, data: bytes) -> None:
        """Give data to the protocol. No data mean that the other end sends nothing more."""
        if data:
            self._protocol.data_received(data)
        elif not self._protocol.eof_received():
            self.close()

    def _check_arrival(self, sent: int) -> None:
        """Give up if data were not confirmed for too long, as TCP_USER_TIMEOUT says."""
        self._is_checked = self._sent > sent and not self._is_lost
        if not self._is_lost and (self._arrived < sent or not self.peer.out.is_open):
            self.lose(TimeoutError("Connection timed out"))
        elif self._is_checked:
            self._loop.outside(self._loop.time() + self.silence_s, self._check_arrival, self._sent)

    def _do(self, callback: Callable[..., None], *args: Any) -> None:
        """Call a method of the protocol in its process."""
        self._loop.in_process(self._process, callback, *args)


class _Socket:
    """What programs can ask of the socket of a connection."""

    def __init__(self, end: End) -> None:
        self._end = end

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Note the limit for unconfirmed data, and ignore all other options."""
        if (level, option) == (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT):
            self._end.silence_s = value / 1000


class Server(asyncio.AbstractServer):
    """What listens at a port."""

    def __init__(self, process: Process, port: int) -> None:
        self._process, self._port = process, port
        self.sockets = (SimpleNamespace(getsockname=lambda: (process.ip, port)),)

    def close(self) -> None:
        self._process.listening.pop(self._port, None)

    def is_serving(self) -> bool:
        return self._port in self._process.listening

    async def start_serving(self) -> None:
        """Do nothing: it serves already."""

    async def serve_forever(self) -> None:
        await asyncio.Event().wait()

    async def wait_closed(self) -> None:
        """Do nothing: nothing is left when it is closed."""

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()


def listen(process: Process, port: int, factory: Callable[[], Any]) -> Server:
    """Let a process take connections at a port.

    Raises:
        OSError: it does so already.
    """
    if port in process.listening:
        raise OSError(98, f"address already in use: port {port}")
    process.listening[port] = factory
    return Server(process, port)


async def connect(loop: Agenda, links: Links, factory: Callable[[], Any], ip: str, port: int) -> tuple[End, Any]:
    """Open a connection from the process that runs now, or from the harness.

    Raises:
        ConnectionRefusedError: nothing listens there.
    """
    process = PROCESS.get()
    own = CLIENTS if process is None else process.ip
    ip = own if ip in ("127.0.0.1", "localhost") else ip
    await asyncio.sleep(loop.soon_after(loop.time()) - loop.time())
    while links.links[own, ip].is_cut or links.links[ip, own].is_cut:
        changed = asyncio.Event()
        links.when_changed(changed.set)
        await changed.wait()
        await asyncio.sleep(links.random.uniform(0, AGAIN_S))
    server = links.processes.get(ip)
    accept = None if server is None else server.listening.get(port)
    if server is None or accept is None or (process is not None and not process.is_alive):
        raise ConnectionRefusedError(111, f"Connect call failed ({ip!r}, {port})")
    here, there = (own, next(links.ports)), (ip, port)
    client_end = End(loop, process, here, there, _pipe(loop, links, own, ip))
    server_end = End(loop, server, there, here, _pipe(loop, links, ip, own))
    client_end.peer, server_end.peer = server_end, client_end
    loop.in_process(server, lambda: server_end.begin(accept()))
    protocol = factory()
    client_end.begin(protocol)
    return client_end, protocol
