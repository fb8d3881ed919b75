"""HTTP for nodes, without a library: a single GET, and a connection that sends every request once."""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import Final, NamedTuple

from kingslayer.errors import Definite, Indefinite

REPLY_BYTES_MAX: Final = 1 << 20
OPEN_TIMEOUT_S: Final = 0.5
DOWNLOAD_BYTES_MAX: Final = 1 << 30
DOWNLOAD_TIMEOUT_S: Final = 10.0


class Reply(NamedTuple):
    """A reply.

    Attributes:
        status: such as 200.
        reason: the text after the status.
        body: the data.
        last: whether the server closes the connection after it.
    """

    status: int
    reason: str
    body: bytes
    last: bool


async def get(address: str, port: int, path: str, *, timeout_s: float, headers: str = "") -> bytes:
    """Return the body of a reply with status 200, on a connection of its own.

    This client closes the connection. Servers written in Go would keep it open for half a second if they were asked to
    close it.

    Args:
        address: IP of the node.
        port: of the server.
        path: with the query.
        timeout_s: for everything, from connecting to the last byte, in seconds.
        headers: more header lines, each with its line end.

    Raises:
        OSError: there is no connection; the reply is cut off, too long or malformed, or has another status; or it needs
            longer than the timeout (TimeoutError is an OSError).
    """
    where = f"{address}:{port}{path}"
    async with asyncio.timeout(timeout_s):
        reader, writer = await asyncio.open_connection(address, port)
        try:
            writer.write(f"GET {path} HTTP/1.1\r\nHost: {address}:{port}\r\n{headers}\r\n".encode())
            reply = await _read_reply(reader, where, REPLY_BYTES_MAX)
        except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError) as error:
            raise OSError(f"{where}: the HTTP reply is cut off or malformed: {error}") from error
        finally:
            writer.close()
    if reply.status != 200:
        raise OSError(f"{where}: {reply.status} {reply.reason}: {reply.body[:100].decode(errors='replace')}")
    return reply.body


async def download(address: str, method: str, path: str, body: bytes = b"") -> bytes:
    """Return the body of a reply with status 200, which may be as large as a backup. `address` is "ip:port".

    Raises:
        OSError: it has another status, or does not come in time.
        OpError: see HttpConnection.request.
    """
    connection = HttpConnection(address)
    try:
        async with asyncio.timeout(DOWNLOAD_TIMEOUT_S):
            reply = await connection.request(method, path, body, DOWNLOAD_BYTES_MAX)
    finally:
        await connection.close()
    if reply.status != 200:
        raise OSError(f"{address}{path}: {reply.status}: {reply.body[:200].decode(errors='replace')}")
    return reply.body


class HttpConnection:
    """A connection to one node, for one request at a time.

    A lost connection is replaced before the next request, and never during one. A request that is cancelled closes the
    connection; otherwise the next request would get its reply.

    Args:
        address: "ip:port".
        headers: more header lines for each request, each with its line end.
    """

    def __init__(self, address: str, headers: str = "") -> None:
        self._address = address
        self._headers = headers
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def open(self) -> None:
        """Connect.

        Raises:
            OSError: no connection within OPEN_TIMEOUT_S.
        """
        await self.close()
        host, _, port = self._address.rpartition(":")
        async with asyncio.timeout(OPEN_TIMEOUT_S):
            self._streams = await asyncio.open_connection(host, int(port))

    async def close(self) -> None:
        """Disconnect. The request under way fails."""
        streams, self._streams = self._streams, None
        if streams is not None:
            streams[1].transport.abort()

    async def request(self, method: str, path: str, body: bytes = b"", bytes_max: int = REPLY_BYTES_MAX) -> Reply:
        """Send one request, once. A reply of more than `bytes_max` counts as incomplete.

        Raises:
            Definite: there is no connection, so nothing was sent.
            Indefinite: there was no complete reply.
        """
        if self._streams is None or self._streams[0].at_eof() or self._streams[1].is_closing():
            try:
                await self.open()
            except OSError as error:
                raise Definite(f"no connection: {error or 'not in time'}") from None
        assert self._streams is not None
        reader, writer = self._streams
        usable = False
        try:
            head = f"{method} {path} HTTP/1.1\r\nHost: {self._address}\r\nContent-Length: {len(body)}\r\n"
            writer.write(f"{head}{self._headers}\r\n".encode() + body)
            reply = await _read_reply(reader, self._address, bytes_max)
            usable = not reply.last
        except (OSError, EOFError, asyncio.LimitOverrunError, ValueError) as error:
            raise Indefinite(f"no complete reply: {error}") from None
        finally:
            if not usable:
                await self.close()
        return reply


async def _read_reply(reader: asyncio.StreamReader, where: str, bytes_max: int) -> Reply:
    status, reason, size, last = _head(await reader.readuntil(b"\r\n\r\n"))
    if size is not None:
        _require_bounded(size, where, bytes_max)
        return Reply(status, reason, await reader.readexactly(size), last)
    body = bytearray()
    while size := int(await reader.readuntil(b"\r\n"), 16):
        _require_bounded(len(body) + size, where, bytes_max)
        body += (await reader.readexactly(size + 2))[:-2]
    while await reader.readuntil(b"\r\n") != b"\r\n":
        pass  # read the trailers, too: the rest of a reply would be taken for the next one
    return Reply(status, reason, bytes(body), last)


@lru_cache(maxsize=64)  # servers send the same head again and again
def _head(data: bytes) -> tuple[int, str, int | None, bool]:
    """Return the fields of a Reply, with the body's size in place of the body: None if it comes in chunks."""
    first, *lines = data.decode("latin-1").split("\r\n")
    status, _, reason = first.partition(" ")[2].partition(" ")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    size = None if headers.get("transfer-encoding") == "chunked" else int(headers.get("content-length", "0"))
    return int(status), reason, size, headers.get("connection", "").lower() == "close"


def _require_bounded(size: int, where: str, bytes_max: int) -> None:
    if size > bytes_max:
        raise OSError(f"{where}: the reply has more than {bytes_max} bytes")
