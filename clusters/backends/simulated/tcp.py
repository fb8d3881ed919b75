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

from kingslayer.clusters._kernels.events import BUFFER_BYTES_MAX, Agenda, Pipe
from kingslayer.clusters.backends.simulated.names import SimulatedResolver
from kingslayer.clusters.backends.simulated.packets import AGAIN_S, CLIENTS, PacketLink
from kingslayer.clusters.backends.simulated.process import PROCESS, SimulatedProcess

Address = tuple[str, int]
USER_TIMEOUT: Final = 18  # TCP_USER_TIMEOUT of Linux
LOOPBACK: Final = ("127.0.0.1", "localhost", "::1")


class SimulatedLinks(Protocol):
    """The network between the machines: its links by source and target, and the running processes by address."""

    links: defaultdict[tuple[str, str], PacketLink]
    processes: dict[str, SimulatedProcess]
    client_resolver: SimulatedResolver
    ports: Iterator[int]  # for the clients' ends of connections
    random: Random

    def when_changed(self, call: Callable[[], None]) -> None:
        """Call something once, as soon as a link or a machine has changed."""


def _pipe(loop: Agenda, links: SimulatedLinks, source: str, target: str, reader: SimulatedProcess | None) -> Pipe:
    """Return one direction of a connection. When a cut link opens again, it retransmits within AGAIN_S."""
    link = links.links[source, target]

    def when_open(send_again: Callable[[], None]) -> None:
        if link.is_cut:
            links.when_changed(partial(when_open, send_again))
        else:
            loop.outside(loop.now_s + links.random.uniform(0, AGAIN_S), send_again)

    return Pipe(loop, link, when_open, reader)


class TcpEnd(asyncio.Transport):
    """One end of a connection, as a transport of asyncio.

    Args:
        process: the process whose end it is; None for the harness.
        addresses: the own address and port, and those of the other end.
        out, incoming: the pipes to the other end, and from it.
    """

    def __init__(
        self,
        loop: Agenda,
        process: SimulatedProcess | None,
        addresses: tuple[Address, Address],
        out: Pipe,
        incoming: Pipe,
    ) -> None:
        super().__init__({"sockname": addresses[0], "peername": addresses[1], "socket": _Socket(self)})
        self._loop = loop
        self._process = process
        self._out = out
        self._in = incoming
        out.writer = self
        incoming.reader = self
        self.write = out.write  # type: ignore[method-assign]  # compiled, for speed
        self.is_closing = out.is_closing  # type: ignore[method-assign]  # compiled, for speed
        self._silence_s = 0.0
        self._protocol: Any = None
        self._is_lost = False
        self._is_paused = False
        self._has_sent_eof = False
        self._unread: deque[bytes] = deque()
        if process is not None:
            process.opened[self] = None

    def begin(self, protocol: Any) -> None:
        """Connect a protocol to this end."""
        self.set_protocol(protocol)
        protocol.connection_made(self)

    # What the program calls

    def write_eof(self) -> None:
        if not self._has_sent_eof:
            self._has_sent_eof = True
            self._out.send(self._out.reader.receive_end)

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        if not self.is_closing():
            self._begin_to_close()
            self.write_eof()
            self._loop.call_soon(self.lose, None)

    def abort(self) -> None:
        self.fail(None)

    def get_write_buffer_size(self) -> int:
        return self._out.sent - self._out.arrived

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the limit is always the same."""

    def pause_reading(self) -> None:
        self._is_paused = True
        self._route_data()

    def resume_reading(self) -> None:
        if self._is_paused:
            self._is_paused = False
            self._do(self._read_waiting)  # not at once: a stream resumes first, and only then waits for data

    def is_reading(self) -> bool:
        return not self._is_paused

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol
        self._route_data()

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol  # type: ignore[no-any-return]

    def limit_silence(self, seconds: float) -> None:
        """Drop the connection if data stays unacknowledged for this long, as TCP_USER_TIMEOUT does. 0 is no limit."""
        self._silence_s = seconds
        self._out.is_timed = seconds > 0

    # What the pipes call

    def read(self, data: bytes) -> None:
        """Deliver data to the protocol, or queue it while reading is paused. Empty data is the end of the stream."""
        if self._is_paused or self._unread:
            self._unread.append(data)
        elif not self.is_closing():
            self._deliver(data)

    def receive_end(self) -> None:
        """The other end sends nothing more."""
        self._do(self.read, b"")

    def send_reset(self) -> None:
        """Let the other end fail."""
        self._out.send(partial(self._out.reader.lose, ConnectionResetError("Connection reset by peer")))

    def pause_writer(self) -> None:
        """Tell the protocol to pause, because too much of its data is in flight."""
        self._protocol.pause_writing()

    def resume_writer(self) -> None:
        """Let the protocol go on if most of its data have arrived."""
        self._do(self._resume_if_drained)

    def fail(self, error: Exception | None) -> None:
        """Reset the connection, as asyncio does after an error of the protocol."""
        if not self._is_lost:
            self._begin_to_close()
            self.send_reset()
            self._loop.call_soon(self.lose, error)

    def check_later(self) -> None:
        """Schedule a check that everything written so far has arrived within the timeout of `limit_silence`."""
        self._out.is_timed = False
        self._loop.outside(self._loop.now_s + self._silence_s, self._check_arrival, self._out.sent)

    def lose(self, error: Exception | None) -> None:
        """End this side of the connection."""
        if not self._is_lost:
            self._is_lost = True
            self._begin_to_close()
            if self._process is not None:
                self._process.opened.pop(self, None)
            self._do(lambda: self._protocol.connection_lost(error))

    def _begin_to_close(self) -> None:
        self._out.is_closed = True
        self._in.is_refused = True
        self._route_data()

    def _resume_if_drained(self) -> None:
        if self._out.is_full and self.get_write_buffer_size() < BUFFER_BYTES_MAX // 4 and not self._is_lost:
            self._out.is_full = False
            self._protocol.resume_writing()

    def _read_waiting(self) -> None:
        while self._unread and not (self._is_paused or self.is_closing()):
            self._deliver(self._unread.popleft())
        self._route_data()

    def _route_data(self) -> None:
        """Let data go straight to the protocol, unless `read` must keep or drop them."""
        is_held = self._is_paused or self._unread or self.is_closing()
        self._in.protocol = None if is_held or isinstance(self._protocol, asyncio.BufferedProtocol) else self._protocol

    def _deliver(self, data: bytes) -> None:
        try:
            if not data:
                if not self._protocol.eof_received():
                    self.close()
            elif isinstance(self._protocol, asyncio.BufferedProtocol):
                self._fill_buffer(data)
            else:
                self._protocol.data_received(data)
        except Exception as error:
            self.fail(error)
            raise

    def _fill_buffer(self, data: bytes) -> None:
        """Give the protocol as much as fits into its buffer, and the rest later."""
        with memoryview(self._protocol.get_buffer(-1)) as buffer:
            if not (count := min(len(buffer), len(data))):
                raise RuntimeError("get_buffer() returned an empty buffer")
            buffer[:count] = data[:count]
        if count < len(data):
            self._unread.appendleft(data[count:])
            self._do(self._read_waiting)
        self._protocol.buffer_updated(count)

    def _check_arrival(self, sent: int) -> None:
        """Time the connection out, unless its first `sent` bytes have arrived and can be acknowledged."""
        if self._is_lost or not self._silence_s:
            return
        if self._out.arrived < sent or self._in.is_cut:
            self.lose(TimeoutError("Connection timed out"))
        elif self._out.sent > sent:
            self.check_later()
        else:
            self._out.is_timed = True  # everything has arrived, so the next write schedules the next check

    def _do(self, callback: Callable[..., None], *args: Any) -> None:
        """Call a method of the protocol in its process."""
        self._loop.in_process(self._process, callback, *args)


class _Socket:
    """What programs can ask of the socket of a connection."""

    family = socket.AF_INET
    type = socket.SOCK_STREAM

    def __init__(self, end: TcpEnd) -> None:
        self._end = end

    def getsockname(self) -> Any:
        """Return the address and the port of this end."""
        return self._end.get_extra_info("sockname")

    def getpeername(self) -> Any:
        """Return the address and the port of the other end."""
        return self._end.get_extra_info("peername")

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Note the limit for unconfirmed data, and ignore all other options."""
        if (level, option) == (socket.IPPROTO_TCP, USER_TIMEOUT):
            self._end.limit_silence(value / 1000)


class ListeningSocket(asyncio.AbstractServer):
    """A listening socket of a simulated process.

    Args:
        process, host, port: where it listens.
        factory: makes the protocol of each connection.

    Raises:
        OSError: the process uses this port already.
    """

    def __init__(self, process: SimulatedProcess, host: object, port: int, factory: Callable[[], Any]) -> None:
        if port in process.listening:
            raise OSError(98, f"address already in use: port {port}")
        process.listening[port] = self
        self.factory = factory
        self.sockets = (SimpleNamespace(getsockname=lambda: (process.ip, port)),)
        self._process = process
        self._port = port
        self._is_local = host in LOOPBACK
        self._has_started = False
        self._closed = asyncio.Event()

    def accepts(self, source: str) -> bool:
        """Return whether it takes a connection from this address now."""
        return self.is_serving() and (source == self._process.ip or not self._is_local)

    def close(self) -> None:
        if not self._closed.is_set():
            self._process.listening.pop(self._port, None)
            self._closed.set()

    def is_serving(self) -> bool:
        return self._has_started and not self._closed.is_set()

    async def start_serving(self) -> None:
        self._has_started = True

    async def serve_forever(self) -> None:
        await self.start_serving()
        try:
            await self.wait_closed()
        finally:
            self.close()
        raise asyncio.CancelledError

    async def wait_closed(self) -> None:
        await self._closed.wait()

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()


async def connect(
    loop: Agenda, links: SimulatedLinks, factory: Callable[[], Any], ip: str, port: int
) -> tuple[TcpEnd, Any]:
    """Open a connection from the process that runs now, or from the harness.

    Raises:
        ConnectionRefusedError: nothing listens there.
    """
    process = PROCESS.get()
    source_ip = CLIENTS if process is None else process.ip
    resolver = links.client_resolver if process is None else process.host.resolver
    ip = resolver.resolved(ip)
    ip = source_ip if ip in LOOPBACK else ip

    # The handshake takes a moment, and waits while either direction is cut.
    await asyncio.sleep(loop.soon_after(loop.now_s) - loop.now_s)
    while links.links[source_ip, ip].is_cut or links.links[ip, source_ip].is_cut:
        changed = asyncio.Event()
        links.when_changed(changed.set)
        await changed.wait()
        await asyncio.sleep(links.random.uniform(0, AGAIN_S))

    server = links.processes.get(ip)
    listener = None if server is None else server.listening.get(port)
    if listener is None or not listener.accepts(source_ip) or (process is not None and not process.is_alive):
        raise ConnectionRefusedError(111, f"Connect call failed ({ip!r}, {port})")

    client_address = (source_ip, next(links.ports))
    server_address = (ip, port)
    to_server = _pipe(loop, links, source_ip, ip, server)
    to_client = _pipe(loop, links, ip, source_ip, process)
    client_end = TcpEnd(loop, process, (client_address, server_address), to_server, to_client)
    server_end = TcpEnd(loop, server, (server_address, client_address), to_client, to_server)
    loop.in_process(server, lambda: server_end.begin(listener.factory()))
    protocol = factory()
    client_end.begin(protocol)
    return client_end, protocol
