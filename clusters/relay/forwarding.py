"""The relay: it forwards TCP connections byte by byte, so TLS passes through, and disturbs them when it is told to."""

from __future__ import annotations

import asyncio
import re
import socket
import struct
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from kingslayer.api.relays import Direction, Trouble

LOOPBACK: Final = "127.0.0.1"
PIECE_BYTES: Final = 1 << 16
_NO_LINGER: Final = struct.pack("ii", 1, 0)
"""With this option, closing a socket sends a reset, and throws away what is still on its way."""


class _Cut(Exception):
    """A connection has carried its last byte."""


@dataclass(eq=False, slots=True)
class RelayedConnection:
    """A client's connection, and the relay's own one to the server.

    Attributes:
        route: the index of its target.
        task: forwards it.
        ends: towards the client, and then towards the server.
        passed: how many messages or bytes the present trouble has let pass.
        is_hit: the present trouble has done something to it.
        is_mute: it has lost a message, so nothing may follow.
        is_deaf: the server has closed it.
        is_waiting: it may have a request that is neither forwarded nor dropped yet.
    """

    route: int
    task: asyncio.Task[None]
    ends: list[asyncio.StreamWriter]
    passed: int = 0
    is_hit: bool = False
    is_mute: bool = False
    is_deaf: bool = False
    is_waiting: bool = True

    def reset(self) -> None:
        """Reset both ends, and stop forwarding."""
        self.drop()
        self.task.cancel()

    def drop(self) -> None:
        """Reset the ends that are not closed yet."""
        for end in self.ends:
            with suppress(OSError):
                end.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
                end.transport.abort()


class Relay:
    """Listens on one port for each target.

    Args:
        targets: hosts and ports of the server.
        ip: an address of this host for the relay alone, on which it has the same ports as the targets. Without it, the
            relay takes free ports of 127.0.0.1.
        aliases: for hosts of the targets, each one's own `ip`, with as many characters. The relay also writes it into
            answers in place of the host, so that a client that is sent to another node stays with this relay.

    Attributes:
        targets: new connections go to these.
        ports: the relay's own, one for each target. They stay the same after `stop` and `start`.
        carried: how many bytes have come, by route.
        delivered: grows with each request that may reach the server, and with each answer, by route.
        broken: how often a connection has ended, or has lost a message, by route.
        accepted, refused: how many connections have come, and how many of them the server has refused, by route.
        hits: how many connections the last trouble has hit, by route.
        gate: is awaited with the route before a request is forwarded. If it returns False, the connection is reset.
    """

    def __init__(self, targets: Sequence[tuple[str, int]], ip: str = "", aliases: Mapping[str, str] = {}) -> None:
        self.targets = [*targets]
        self.ip = ip or LOOPBACK
        # A route with an address of its own keeps the target's port. With port 0, the kernel picks a free one.
        self.ports = [port if ip or host in aliases else 0 for host, port in targets]
        self._ips = [aliases.get(host, self.ip) for host, _ in targets]
        self._aliases = {host.encode(): alias.encode() for host, alias in aliases.items()}
        self._hosts = re.compile(rb"(?:%s)(?!\d)" % b"|".join(map(re.escape, self._aliases)))

        self.carried: Counter[int] = Counter()
        self.delivered: Counter[int] = Counter()
        self.broken: Counter[int] = Counter()
        self.accepted: Counter[int] = Counter()
        self.refused: Counter[int] = Counter()
        self.hits: Counter[int] = Counter()

        self.gate: Callable[[int], Awaitable[bool]] | None = None
        self._servers: list[asyncio.Server] = []
        self._connections: set[RelayedConnection] = set()
        self._trouble: Trouble | None = None
        self._healed = asyncio.Event()

    @property
    def address(self) -> str:
        """The "ip:port" that leads to the first target."""
        return f"{self.ip}:{self.ports[0]}"

    def holds_requests(self, routes: range) -> bool:
        """Return whether a request has come that may still be forwarded. Any thread may ask."""
        return any(connection.is_waiting and connection.route in routes for connection in self._connections.copy())

    async def start(self) -> None:
        """Listen."""
        for route, port in enumerate(self.ports):
            self._servers.append(await asyncio.start_server(partial(self._serve, route), self._ips[route], port))
            self.ports[route] = self._servers[-1].sockets[0].getsockname()[1]

    async def stop(self) -> None:
        """Stop listening and reset every connection. From now on, connections are refused."""
        for server in self._servers:
            server.close()
        self._servers = []
        await self.cut()

    async def cut(self) -> None:
        """Reset every connection, towards the client and towards the server."""
        for connection in self._connections:
            connection.reset()
        await asyncio.gather(*(connection.task for connection in self._connections), return_exceptions=True)

    def disturb(self, trouble: Trouble) -> None:
        """Inject a fault into the open connections and all new ones."""
        self._trouble = trouble
        self._healed = asyncio.Event()
        self.hits.clear()
        for connection in self._connections:
            connection.passed = 0
            connection.is_hit = False
            if trouble.action == "reset":
                self._hit(connection)
                connection.reset()

    def heal(self) -> None:
        """End the fault: forward what was held back, and reset the connections that have lost a message."""
        self._trouble = None
        self._healed.set()
        for connection in self._connections:
            if connection.is_mute:
                connection.reset()

    def passing(self, connection: RelayedConnection, direction: Direction, data: bytes) -> bytes:
        """Return the bytes to forward: in answers, aliases replace the hosts. A subclass may inspect the data."""
        if self._aliases and direction == "answers":
            return self._hosts.sub(lambda match: self._aliases[match[0]], data)
        return data

    async def _serve(self, route: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Relay one client connection until it ends, and then reset the ends that are still open."""
        task = asyncio.current_task()
        assert task is not None
        connection = RelayedConnection(route, task, [writer])
        self._connections.add(connection)
        self.accepted[route] += 1
        try:
            with suppress(asyncio.CancelledError):  # a reset cancels it, and asyncio would log that
                await self._connect(connection, reader)
        finally:
            self._connections.discard(connection)
            self.broken[route] += 1
            connection.drop()

    async def _connect(self, connection: RelayedConnection, client: asyncio.StreamReader) -> None:
        """Connect to the server, and forward both directions until they end.

        If one end fails, return without closing the other end, so that `_serve` resets it.
        """
        has_failed = False
        try:
            await self._silence(connection)
            server, to_server = await asyncio.open_connection(*self.targets[connection.route])
            connection.ends.append(to_server)
            connection.is_waiting = False
            async with asyncio.TaskGroup() as group:
                group.create_task(self._forward(connection, "requests", client, to_server))
                group.create_task(self._forward(connection, "answers", server, connection.ends[0]))
        except* _Cut:
            pass
        except* OSError:
            has_failed = True
            was_refused = len(connection.ends) == 1
            self.refused[connection.route] += was_refused
        if has_failed:
            await self._silence(connection)
            return
        for end in connection.ends:
            end.close()
        await asyncio.gather(*(end.wait_closed() for end in connection.ends), return_exceptions=True)

    async def _forward(
        self,
        connection: RelayedConnection,
        direction: Direction,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Forward one direction of a connection until EOF, through the gate and the active fault."""
        while data := await reader.read(PIECE_BYTES):
            # A request counts as waiting in the relay from here to the end of this iteration.
            connection.is_waiting |= direction == "requests"
            self.carried[connection.route] += len(data)
            self.delivered[connection.route] += direction == "answers"  # even a lost one shows that the server acted

            data = self.passing(connection, direction, data)
            if direction == "requests" and (gate := self.gate) and not await gate(connection.route):
                raise ConnectionResetError
            if self._trouble is not None:
                await self._disturb(self._trouble, connection, direction, data, writer)
            else:
                self._deliver(connection, data, writer)
            await writer.drain()
            connection.is_waiting &= direction != "requests"

        is_closed_by_server = direction == "answers"
        if is_closed_by_server:
            connection.is_deaf = True
            self.broken[connection.route] += 1
        await self._silence(connection)
        writer.write_eof()

    async def _disturb(
        self,
        trouble: Trouble,
        connection: RelayedConnection,
        direction: Direction,
        data: bytes,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Forward, delay, truncate or drop one message, as the active fault demands."""
        applies = direction == trouble.direction or trouble.action in ("silence", "reset")
        match trouble.action if applies else None:
            case "silence":
                await self._silence(connection)
            case "reset":
                self._hit(connection)
                raise ConnectionResetError
            case "delay":
                self._hit(connection)
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._healed.wait(), trouble.delay_ms / 1000)
            case "lose":
                connection.passed += 1
                if connection.passed > trouble.after:
                    self._hit(connection)
                    connection.is_mute = True
                    self.broken[connection.route] += 1
                    if not trouble.hangs:
                        raise ConnectionResetError
            case "cut":
                bytes_left = trouble.after - connection.passed
                connection.passed = connection.passed + len(data)
                if len(data) > bytes_left:
                    self._hit(connection)
                    self._deliver(connection, data[:bytes_left], writer)
                    raise _Cut
        if not connection.is_mute:
            self._deliver(connection, data, writer)

    def _deliver(self, connection: RelayedConnection, data: bytes, writer: asyncio.StreamWriter) -> None:
        """Write data to one end. It counts as delivered unless the server has closed the connection."""
        self.delivered[connection.route] += 0 if connection.is_deaf else len(data)
        writer.write(data)

    async def _silence(self, connection: RelayedConnection) -> None:
        """Wait until the fault `silence` is healed, if it is active, and count the connection as hit."""
        while self._trouble is not None and self._trouble.action == "silence":
            self._hit(connection)
            await self._healed.wait()

    def _hit(self, connection: RelayedConnection) -> None:
        """Count a connection as hit by the active fault, at most once."""
        self.hits[connection.route] += not connection.is_hit
        connection.is_hit = True
