"""Asking a node by HTTP: bodies by length and by chunks, errors as OSError, always in bounded time."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from kingslayer.clusters.systems.shared import http


def ask(reply: bytes, *, hang: bool = False, timeout_s: float = 5.0) -> bytes:
    """Return what `get` makes of a server that sends these bytes, and then closes or hangs."""

    async def main() -> bytes:
        ended = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(reply)
            with contextlib.suppress(ConnectionError):
                if hang:
                    await reader.read()
            writer.close()
            ended.set()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        async with server:
            port = server.sockets[0].getsockname()[1]
            try:
                return await http.get("127.0.0.1", port, "/x", timeout_s=timeout_s)
            finally:
                await ended.wait()

    return asyncio.run(main())


def test_a_body_by_its_length() -> None:
    """As many bytes as announced are the body, and the connection need not end."""
    assert ask(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", hang=True) == b"hello"


def test_a_body_in_chunks() -> None:
    """Chunks are joined."""
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    assert ask(head + b"5\r\nhello\r\na\r\n, sunshine\r\n0\r\n\r\n", hang=True) == b"hello, sunshine"


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        b"HTTP/1.1 200 OK\r\nContent-Le",
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel",
        b"HTTP/1.1 200 OK\r\nContent-Length: five\r\n\r\nhello",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhel",
        b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 18\r\n\r\n" + b'{"health":"false"}',
        b"HTTP/1.1 200 OK\r\nContent-Length: 9999999999\r\n\r\n",
        b"no http at all\r\n\r\n",
    ],
)
def test_anything_else_is_an_oserror(reply: bytes) -> None:
    with pytest.raises(OSError, match=r"127\.0\.0\.1"):
        ask(reply)


def test_silence_ends_within_the_time() -> None:
    """A server that never answers ends in a time-out."""
    with pytest.raises(TimeoutError):
        ask(b"", hang=True, timeout_s=0.1)


def test_nobody_listens() -> None:
    """A refused connection is an OSError too."""
    with pytest.raises(OSError, match="Errno 111"):
        asyncio.run(http.get("127.0.0.1", 1, "/x", timeout_s=1))


def converse(*replies: bytes, method: str = "GET") -> list[tuple[bytes, int]]:
    """Send a request for each reply. Return each body with the number of its connection.

    The server sends a reply up to a "|" byte by byte, and the rest at once.
    """

    async def main() -> list[tuple[bytes, int]]:
        left, writers = list(replies), []

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writers.append(writer)
            with contextlib.suppress(ConnectionError, EOFError), contextlib.closing(writer):
                while await reader.readuntil(b"\r\n\r\n"):
                    slow, _, rest = left.pop(0).partition(b"|")
                    for byte in slow:
                        writer.write(bytes([byte]))
                        await asyncio.sleep(0)
                    writer.write(rest)

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            connection = http.HttpConnection(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            found = [((await connection.request(method, "/")).body, len(writers)) for _ in replies]
            await connection.close()
        return found

    return asyncio.run(main())


def test_replies_may_arrive_in_any_pieces() -> None:
    """One connection serves them all, also after chunks with trailers."""
    chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n\r\n\r\n\r\n1\r\nx\r\n0\r\nA: b\r\n\r\n"
    plain = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab"
    assert converse(chunked, plain, b"|" + chunked) == [(b"\r\n\r\nx", 1), (b"ab", 1), (b"\r\n\r\nx", 1)]


def test_a_reply_to_head_has_no_body() -> None:
    """A reply to HEAD ends after its headers, whatever they announce, and the connection serves the next request."""
    headers = (b"Content-Length: 5", b"Transfer-Encoding: chunked", b"Server: db")
    assert converse(*(b"HTTP/1.1 200 OK\r\n%s\r\n\r\n" % each for each in headers), method="HEAD") == [(b"", 1)] * 3


def test_a_reply_that_nobody_asked_for_ends_the_connection() -> None:
    """The next request does not take it for its own."""
    one, two, three = (b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n%d" % number for number in (1, 2, 3))
    assert converse(b"|" + one + two, three) == [(b"1", 1), (b"3", 2)]


def test_chunk_extensions_are_ignored() -> None:
    """RFC 9112 requires that of every recipient."""
    assert converse(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nok\r\n0;c\r\n\r\n") == [(b"ok", 1)]
