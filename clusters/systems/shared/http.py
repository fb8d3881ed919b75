"""HTTP for nodes, without a library: a single GET, and a connection that sends every request once."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from kingslayer.api.errors import Indefinite, NotSent

if TYPE_CHECKING:
    from ssl import SSLContext

REPLY_BYTES_MAX: Final = 1 << 20
HEAD_BYTES_MAX: Final = 1 << 16
OPEN_TIMEOUT_S: Final = 0.5
DOWNLOAD_BYTES_MAX: Final = 1 << 30
DOWNLOAD_TIMEOUT_S: Final = 10.0

_Head = tuple[int, str, int | None, bool, Mapping[str, str]]
"""The fields of a Reply, with the body's size in place of the body: None if no size is announced."""


class Reply(NamedTuple):
    """A reply.

    Attributes:
        status: such as 200.
        reason: the text after the status.
        body: the data.
        last: whether the server closes the connection after it.
        headers: by their names in lower case.
    """

    status: int
    reason: str
    body: bytes
    last: bool
    headers: Mapping[str, str]

    @property
    def may_be_cut(self) -> bool:
        """Whether only the end of the connection marked the end of the body. A crash of the server looks the same."""
        return _has_body(self.status) and "content-length" not in self.headers and not _is_chunked(self.headers)


async def get(address: str, port: int, path: str, *, timeout_s: float, headers: str = "") -> bytes:
    """Return the body of a reply with status 200, on a connection of its own.

    This client closes the connection. Servers written in Go would keep it open for half a second if they were asked to
    close it.

    Args:
        address: IP of the node.
        path: with the query.
        timeout_s: for everything, from connecting to the last byte, in seconds.
        headers: more header lines, each with its line end.

    Raises:
        OSError: there is no connection; the reply is cut off, too long or malformed, or has another status; or it needs
            longer than the timeout (TimeoutError is an OSError).
    """
    where = f"{address}:{port}{path}"
    async with asyncio.timeout(timeout_s):
        _, client = await asyncio.get_running_loop().create_connection(_Client, address, port)
        try:
            request = f"GET {path} HTTP/1.1\r\nHost: {address}:{port}\r\n{headers}\r\n"
            reply = await client.ask(request.encode(), REPLY_BYTES_MAX)
        except _BadReplyError as error:
            raise OSError(f"{where}: {error}") from error
        finally:
            client.transport.close()
    if reply.status != 200:
        raise OSError(
            f"{where} answered HTTP {reply.status} {reply.reason}: {reply.body[:100].decode(errors='replace')}"
        )
    return reply.body


async def download(address: str, method: str, path: str, body: bytes = b"", headers: str = "") -> bytes:
    """Return the body of a reply with status 200, which may be as large as a backup. `address` is "ip:port".

    Raises:
        OSError: it has another status, or does not come in time.
        OpError: see HttpConnection.request.
    """
    connection = HttpConnection(address, headers)
    try:
        async with asyncio.timeout(DOWNLOAD_TIMEOUT_S):
            reply = await connection.request(method, path, body, DOWNLOAD_BYTES_MAX)
    finally:
        await connection.close()
    if reply.status != 200:
        raise OSError(f"{address}{path} answered HTTP {reply.status}: {reply.body[:200].decode(errors='replace')}")
    return reply.body


class HttpConnection:
    """A connection to one node, for one request at a time.

    A lost connection is replaced before the next request, and never during one. A request that is cancelled closes the
    connection; otherwise the next request would get its reply.

    Args:
        address: "ip:port".
        headers: more header lines for each request, each with its line end.
        tls: for HTTPS.
    """

    def __init__(self, address: str, headers: str = "", tls: SSLContext | None = None) -> None:
        self._address = address
        self._headers = headers
        self._tls = tls
        self._client: _Client | None = None

    async def open(self) -> None:
        """Connect.

        Raises:
            OSError: no connection within OPEN_TIMEOUT_S.
        """
        await self.close()
        host, _, port = self._address.rpartition(":")
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(OPEN_TIMEOUT_S):
            _, self._client = await loop.create_connection(_Client, host, int(port), ssl=self._tls)

    async def close(self) -> None:
        """Disconnect. The request under way fails."""
        client = self._client
        self._client = None
        if client is not None:
            client.transport.abort()

    async def request(
        self, method: str, path: str, body: bytes = b"", bytes_max: int = REPLY_BYTES_MAX, headers: str = ""
    ) -> Reply:
        """Send one request, once, with these further header lines. A reply over `bytes_max` counts as incomplete.

        Raises:
            Definite: there is no connection, so nothing was sent.
            Indefinite: there was no complete reply.
        """
        if self._client is None or self._client.transport.is_closing():
            try:
                await self.open()
            except OSError as error:
                raise NotSent(f"no connection: {str(error) or 'no answer in time'}") from None
        assert self._client is not None
        usable = False
        try:
            head = f"{method} {path} HTTP/1.1\r\nHost: {self._address}\r\nContent-Length: {len(body)}\r\n"
            reply = await self._client.ask(f"{head}{self._headers}{headers}\r\n".encode() + body, bytes_max)
            usable = not reply.last
        except _BadReplyError as error:
            raise Indefinite(f"no complete reply: {error}") from None
        finally:
            if not usable:
                await self.close()
        return reply


class _BadReplyError(Exception):
    """The reply is cut off, too long or malformed."""


class _Client(asyncio.Protocol):
    """Reads the replies on one connection. The streams of asyncio would take twice as long."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._received = bytearray()
        self._waiter: asyncio.Future[Reply] | None = None
        self._bytes_max = 0
        self._is_head = False
        self._head: _Head | None = None
        self._chunks = bytearray()

    def ask(self, request: bytes, bytes_max: int) -> asyncio.Future[Reply]:
        """Send a request. The result is its reply, or a _BadReplyError. After an error, close the connection."""
        self._waiter = self._loop.create_future()
        self._bytes_max = bytes_max
        self._is_head = request.startswith(b"HEAD ")
        if self.transport.is_closing():
            self._fail("the connection is closed")
        else:
            self.transport.write(request)
        return self._waiter

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def connection_lost(self, error: Exception | None) -> None:
        """Complete a reply whose body ends with the connection. Any other pending request fails."""
        if error is None and self._head is not None and self._waiter is not None and not self._waiter.done():
            status, reason, _, _, headers = self._head
            if (reply := Reply(status, reason, bytes(self._received), last=True, headers=headers)).may_be_cut:
                self._waiter.set_result(reply)
        self._fail(str(error or "the connection ended before the reply was complete"))

    def data_received(self, data: bytes) -> None:
        self._received += data
        if self._waiter is not None and not self._waiter.done():
            try:
                if (reply := self._take_reply()) is None:
                    return
                self._waiter.set_result(reply)
            except ValueError as error:
                self._fail(f"the reply is malformed or too long: {error}")
        if self._received:
            # These bytes answer no request, and the next request would mistake them for its reply.
            self.transport.abort()

    def _fail(self, why: str) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_exception(_BadReplyError(why))

    def _take_reply(self) -> Reply | None:
        """Take a reply from the received bytes; None if it is not complete yet."""
        received = self._received
        while self._head is None or self._head[0] < 200:  # skip interim replies, whose status is 1xx
            if (end := _after(received, b"\r\n\r\n")) is None:
                return None
            self._head = _head(bytes(received[:end]))
            del received[:end]

        status, reason, size, last, headers = self._head
        if self._is_head:  # the reply to a HEAD request has no body, whatever its headers announce
            body = b""
            headers = {"content-length": "0", **headers}
        elif size is None:
            if not _is_chunked(headers):
                self._require_bounded(len(received))
                return None  # the body ends with the connection
            if not self._take_chunks():
                return None
            body = bytes(self._chunks)
            self._chunks = bytearray()
        else:
            self._require_bounded(size)
            if len(received) < size:
                return None
            body = bytes(received[:size])
            del received[:size]
        self._head = None
        return Reply(status, reason, body, last, headers)

    def _take_chunks(self) -> bool:
        """Take the chunks that are complete. Return whether the last one has come, with the trailers after it."""
        received = self._received
        while (data_start := _after(received, b"\r\n")) is not None:
            size_text = received[:data_start].partition(b";")[0]  # extensions follow a semicolon
            if not (size := int(size_text, 16)):  # the last chunk is empty
                end = _after(received, b"\r\n\r\n")
                del received[: end or 0]
                return end is not None

            self._require_bounded(size, len(self._chunks))
            if len(received) < data_start + size + 2:  # a CRLF follows the data
                break
            self._chunks += received[data_start : data_start + size]
            del received[: data_start + size + 2]
        return False

    def _require_bounded(self, size: int, earlier_bytes: int = 0) -> None:
        """Raise ValueError if `size` is negative, or exceeds the body's limit together with `earlier_bytes`."""
        if not 0 <= size <= self._bytes_max - earlier_bytes:
            raise ValueError(
                f"the server announced {size} bytes, and the limit for the whole body is {self._bytes_max}"
            )


def _after(received: bytearray, mark: bytes) -> int | None:
    """Return the offset after the first `mark`; None if it has not come yet."""
    if (at := received.find(mark, 0, HEAD_BYTES_MAX)) >= 0:
        return at + len(mark)
    if len(received) >= HEAD_BYTES_MAX:
        raise ValueError(f"the headers are longer than {HEAD_BYTES_MAX} bytes")
    return None


@lru_cache(maxsize=64)  # servers send the same head again and again
def _head(data: bytes) -> _Head:
    """Parse the status line and the headers of a reply."""
    status_line, *lines = data.decode("latin-1").split("\r\n")
    status, _, reason = status_line.partition(" ")[2].partition(" ")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}

    size = None if _has_body(int(status)) else 0
    if size is None and "content-length" in headers and not _is_chunked(headers):
        size = int(headers["content-length"])

    connection = headers.get("connection", "close" if status_line.startswith("HTTP/1.0") else "")
    is_last = connection.lower() == "close"
    return int(status), reason, size, is_last, headers


def _has_body(status: int) -> bool:
    return status >= 200 and status not in (204, 304)


def _is_chunked(headers: Mapping[str, str]) -> bool:
    return headers.get("transfer-encoding", "").lower() == "chunked"
