"""The program that forwards a database's one address to its primary: `postgres_front.py IP PORT`.

It runs on a machine of its own, with the standard library only. The file `route` is its only input: one line with a
serial number, the primary's address or "-", and "keep" or "reset" for the silent connections. When that line is in
effect, the file `routed` has its serial number and the number of silent connections.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from contextlib import suppress
from pathlib import Path

ROUTE = "route"
ROUTED = "routed"
NOWHERE = "-"
POLL_S = 0.05
PIECE_BYTES = 1 << 16
IP_MINTTL = 21
TTL_MAX = 255
OPEN_STATES = (1, 2)
"""TCP_ESTABLISHED and TCP_SYN_SENT."""


class Session:
    """A node's connection, and the front's own one to the primary."""

    def __init__(self, client: socket.socket, primary: tuple[str, int]) -> None:
        self._client = client
        self._server = socket.socket()
        for end in (client, self._server):
            end.setblocking(False)
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, 127)):
            client.setsockopt(socket.IPPROTO_TCP, option, value)
        self.forwarding = asyncio.create_task(self._forward(primary))

    def mirror_reachability(self) -> None:
        """Let the primary hear nothing while the node does not answer.

        Otherwise the front would answer the primary's keepalives, and a node that is cut off would keep its locks.
        """
        _, _, retransmits, unanswered_probes = self._client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 4)
        _set_deaf(self._server, is_deaf=bool(retransmits or unanswered_probes))

    def is_open_at_primary(self) -> bool:
        """Return False if the primary has closed or refused the connection, even if the front has not read that yet."""
        if self._server.fileno() < 0:
            return False
        (state,) = self._server.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
        return state in OPEN_STATES

    async def silence(self) -> None:
        """Forward nothing more, and let the node hear nothing, as if the machine behind the address had vanished."""
        self.forwarding.cancel()
        await asyncio.wait([self.forwarding])
        self._server.close()
        is_open = self._client.fileno() >= 0  # the session may just have ended
        if is_open:
            self._client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
            _set_deaf(self._client, is_deaf=True)

    def reset(self) -> None:
        """End both connections with a TCP reset."""
        for end in (self._client, self._server):
            with suppress(OSError):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            end.close()

    async def _forward(self, primary: tuple[str, int]) -> None:
        try:
            await asyncio.get_running_loop().sock_connect(self._server, primary)
            async with asyncio.TaskGroup() as directions:
                requests = directions.create_task(_copy(self._client, self._server))
                await _copy(self._server, self._client)
                requests.cancel()  # the primary has closed the session, or has died
        except* OSError:
            self.reset()
        self._client.close()
        self._server.close()


async def _copy(source: socket.socket, target: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    while data := await loop.sock_recv(source, PIECE_BYTES):
        await loop.sock_sendall(target, data)
    target.shutdown(socket.SHUT_WR)


def _set_deaf(end: socket.socket, *, is_deaf: bool) -> None:
    """Make a socket drop all packets, so that it answers no keepalive; or undo that.

    It demands a time to live that no packet has. A packet filter would need a capability on newer kernels.
    """
    end.setsockopt(socket.IPPROTO_IP, IP_MINTTL, TTL_MAX if is_deaf else 0)


class Front:
    """Accepts the nodes' connections, and follows the file `route`."""

    def __init__(self, ip: str, port: int) -> None:
        self._port = port
        self._listener = socket.create_server((ip, port), backlog=socket.SOMAXCONN)
        self._listener.setblocking(False)
        self._primary = NOWHERE
        self._sessions: list[Session] = []
        self._silent: list[Session] = []

    async def serve(self) -> None:
        """Run until the process is killed."""
        asyncio.get_running_loop().add_reader(self._listener, self._accept)
        followed = ""
        while True:
            self._sessions = [session for session in self._sessions if not session.forwarding.done()]
            for session in self._sessions:
                session.mirror_reachability()

            line = Path(ROUTE).read_text()
            is_complete = line.endswith("\n")
            if is_complete and line != followed:
                await self._follow(*line.split())
                followed = line
            await asyncio.sleep(POLL_S)

    def _accept(self) -> None:
        with suppress(BlockingIOError, ConnectionError):
            client, _ = self._listener.accept()
            if self._primary == NOWHERE:
                client.close()
            else:
                self._sessions.append(Session(client, (self._primary, self._port)))

    async def _follow(self, serial: str, primary: str, silent_connections: str) -> None:
        if primary != self._primary:
            self._primary = primary
            of_old_primary = self._sessions
            self._sessions = []
            # A primary that was killed has closed its connections, and the nodes must see that.
            closed = [session for session in of_old_primary if not session.is_open_at_primary()]
            await asyncio.gather(*(session.silence() for session in of_old_primary))
            for session in closed:
                session.reset()
            self._silent += [session for session in of_old_primary if session not in closed]

        if silent_connections == "reset":
            for session in self._silent:
                session.reset()
            self._silent = []
        Path(ROUTED).write_text(f"{serial} {len(self._silent)}\n")


if __name__ == "__main__":
    asyncio.run(Front(sys.argv[1], int(sys.argv[2])).serve())
