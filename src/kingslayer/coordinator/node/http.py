"""HTTP/1.1 for clients: as much of it as the requests of api.py need."""

from __future__ import annotations

import asyncio
import hmac
import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from http import HTTPStatus
from typing import Final, NamedTuple

from kingslayer.coordinator.machine.keys import KeyChange
from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome, outcome
from kingslayer.coordinator.node.api import handle, watch_fields
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.node.requests import BadRequestError
from kingslayer.coordinator.node.watches import ClientWatch

HEAD_BYTES_MAX: Final = 16 << 10
BODY_BYTES_MAX: Final = 1 << 20
LINGER_S: Final = 1.0
"""How long a client may go on sending after the last answer. It would lose this answer if the connection broke."""

UNAUTHORIZED: Final = 401
LENGTH_REQUIRED: Final = 411
TOO_LARGE: Final = 413

_HEAD_END: Final = b"\r\n\r\n"
_FIRST_LINE: Final = re.compile(r"([A-Z]+) ([^\s\0-\x20\x7f]+) HTTP/1\.([01])")
_HEADER_NAME: Final = re.compile(r"[!#-'*+.0-9A-Z^-z|~-]+")


class IncomingRequest(NamedTuple):
    """A request. `is_last`: the client wants the connection to end with the answer."""

    method: str
    target: str
    body: bytes
    is_last: bool


class _Head(NamedTuple):
    """What comes before the body of a request. `length` is the body's in bytes; None if the client does not tell it."""

    method: str
    target: str
    authorization: str
    length: int | None
    is_last: bool


def take_request(received: bytearray, admits: Callable[[str], bool]) -> IncomingRequest | None:
    """Take the next request from what a client has sent; return None if it is not complete yet.

    Args:
        received: the input buffer, from which the request is removed.
        admits: says whether a client with this header `Authorization` may ask.

    Raises:
        BadRequestError: the request is malformed or not allowed. The start of the next request is then unknown.
    """
    head_end = received.find(_HEAD_END, 0, HEAD_BYTES_MAX)
    if head_end < 0:
        if len(received) >= HEAD_BYTES_MAX:
            raise BadRequestError(f"the request line and headers have more than {HEAD_BYTES_MAX} bytes", TOO_LARGE)
        return None

    head = _head(bytes(received[:head_end]))
    if not admits(head.authorization):
        raise BadRequestError(
            "the secret is missing or wrong: send the cluster's secret as `Authorization: Bearer SECRET`", UNAUTHORIZED
        )
    if head.length is None:
        raise BadRequestError("the request needs a Content-Length header with the length of its body", LENGTH_REQUIRED)
    if head.length > BODY_BYTES_MAX:
        raise BadRequestError(f"the request body has more than {BODY_BYTES_MAX} bytes", TOO_LARGE)

    body_start = head_end + len(_HEAD_END)
    if len(received) < body_start + head.length:
        return None
    body = bytes(received[body_start : body_start + head.length])
    del received[: body_start + head.length]
    return IncomingRequest(head.method, head.target, body, head.is_last)


@lru_cache(maxsize=256)  # clients send the same head again and again
def _head(data: bytes) -> _Head:
    """Parse the request line and the headers."""
    try:
        first, *lines = data.decode().split("\r\n")
    except UnicodeDecodeError:
        raise BadRequestError("the request line or a header is not valid UTF-8") from None
    request_line = _FIRST_LINE.fullmatch(first)
    headers: dict[str, str] = {}
    for name, _, value in (line.partition(":") for line in lines):
        if not _HEADER_NAME.fullmatch(name) or (name.lower() == "content-length" and "content-length" in headers):
            raise BadRequestError(f"the header {name!r} is malformed, or appears twice")
        headers[name.lower()] = value.strip()
    if request_line is None:
        raise BadRequestError("the first line is not a valid HTTP/1.1 request line")
    method, target, minor_version = request_line.groups()
    is_last = minor_version == "0" or headers.get("connection", "").lower() == "close"
    return _Head(method, target, headers.get("authorization", ""), _length(headers), is_last)


def _length(headers: dict[str, str]) -> int | None:
    """Return the body's length, or None if the headers give no usable one. Ten digits or more count as too long."""
    length = headers.get("content-length", "0")
    if "transfer-encoding" in headers or not (length.isascii() and length.isdigit()):
        return None
    return int(length) if len(length) < 10 else BODY_BYTES_MAX + 1


@lru_cache(maxsize=256)
def _reply_head(status: int, length: int, is_last: bool) -> bytes:
    head = f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n"
    head += "Connection: close\r\n" if is_last else ""
    return f"{head}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n".encode()


class HttpServer:
    """What all clients' connections share.

    Args:
        secret: clients send it as `Authorization: Bearer SECRET`; "" if anybody may ask.
        wake: called when the replica has something to do.
    """

    def __init__(self, replica: Replica, secret: str, wake: Callable[[], None]) -> None:
        self.replica = replica
        self.wake = wake
        self.watching: dict[AcceptedConnection, None] = {}  # in their order, so that a simulation replays
        self._authorization = f"Bearer {secret}".encode() if secret else b""

    def admits(self, authorization: str) -> bool:
        """Say whether a client with this header may ask."""
        return not self._authorization or hmac.compare_digest(authorization.encode(), self._authorization)

    def tell(self, changes: Sequence[KeyChange]) -> None:
        """Send changes to all watches."""
        for connection in list(self.watching):
            connection.tell(changes)

    def end_watches(self) -> None:
        """End all watches. This is needed after a snapshot has skipped changes, which the watches would miss."""
        for connection in list(self.watching):
            connection.end()


class AcceptedConnection(asyncio.Protocol):
    """One client. Its requests are answered one after the other, as fast as it reads the answers."""

    _transport: asyncio.Transport

    def __init__(self, server: HttpServer) -> None:
        self._server = server
        self._received = bytearray()
        self._is_busy = False  # a request is under way
        self._is_last = False  # the connection ends with its answer
        self._is_over = False  # the last answer was sent
        self._is_full = False  # the write buffer is full, so the client has to read first
        self._watch: ClientWatch | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def connection_lost(self, error: Exception | None) -> None:
        self._server.watching.pop(self, None)

    def data_received(self, data: bytes) -> None:
        if not self._is_over:
            self._received += data
            self._go_on()

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        if self in self._server.watching:
            self._tell_missed()
        else:
            self._go_on()

    def answer(self, result: RequestOutcome) -> None:
        """Send the answer to the request under way, if the client is still there."""
        if self._transport.is_closing():
            return
        starts_watch = self._watch is not None and result.status == DONE
        if starts_watch:
            head = "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\nConnection: close\r\n\r\n"
            self._transport.write((head + result.body).encode())
            self._server.watching[self] = None  # until the client closes the connection
            self._tell_missed()
            return
        self._watch = None
        self._is_busy = False
        self._reply(result)
        self._go_on()

    def tell(self, changes: Sequence[KeyChange]) -> None:
        """Send changes to this client's watch until the write buffer is full. `resume_writing` sends the rest."""
        assert self._watch is not None
        while not self._is_full and (lines := self._watch.tell(changes)):
            self._transport.write(lines.encode())

    def _tell_missed(self) -> None:
        """Send the stored changes that this client's watch has not received yet."""
        assert self._watch is not None
        keys = self._server.replica.state.keys
        if self._watch.next < keys.first:
            self._transport.abort()  # the client was so slow that its next changes are dropped
        self.tell(keys.changes(self._watch.next))

    def end(self) -> None:
        """Close the connection."""
        if self._transport is not None:
            self._transport.close()

    def _go_on(self) -> None:
        """Begin the requests that have arrived, until one has to wait."""
        while self._received and not (self._is_busy or self._is_full or self._is_over):
            try:
                request = take_request(self._received, self._server.admits)
            except BadRequestError as error:
                self._is_last = True
                self._reply(outcome(error.status, error=str(error)))
                break
            if request is None:
                break
            self._begin(request)
        if len(self._received) > HEAD_BYTES_MAX + BODY_BYTES_MAX:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    def _begin(self, request: IncomingRequest) -> None:
        """Start a request or a watch. Reply at once if the outcome is known, and otherwise wake the replica."""
        self._is_last = request.is_last
        replica = self._server.replica
        result: RequestOutcome | None = None
        try:
            prefix_and_start = watch_fields(request.target) if request.method == "GET" else None
            if prefix_and_start is None:
                result = handle(replica, self, request.method, request.target, request.body)
            else:
                self._watch = replica.parts.watch(*prefix_and_start)
                replica.read(self, self._watch.begin)
        except BadRequestError as error:
            result = outcome(error.status, error=str(error))
        if result is None:
            self._is_busy = True
            self._server.wake()
        else:
            self._reply(result)

    def _reply(self, result: RequestOutcome) -> None:
        body = result.body.encode() + b"\n"
        self._transport.write(_reply_head(result.status, len(body), self._is_last) + body)
        if self._is_last:
            self._is_over = True
            self._received.clear()
            self._transport.write_eof()
            asyncio.get_running_loop().call_later(LINGER_S, self._transport.abort)
