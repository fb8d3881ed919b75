"""The relay as `kingslayer try` uses it: it counts the requests with a mark, and loses them or their replies."""

from __future__ import annotations

import asyncio
import base64
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

from kingslayer.api.relays import Direction
from kingslayer.clusters.relay.forwarding import Relay, RelayedConnection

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


class Proxy(Relay):
    """A relay that loses what it is told to lose.

    Args:
        host: the server's address.
        ports: on which the server listens.
        ip: see Relay. Where the server tells its own address to a client, the proxy puts this one there, if it is as
            long.

    Attributes:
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
        super().__init__([(host, port) for port in ports], ip)
        self._told = (host.encode(), (ip if len(ip) == len(host) else host).encode())
        self._requests: dict[RelayedConnection, _Request] = defaultdict(_Request)
        self.lose_replies = False
        self.lose_requests = False
        self.spare = 0
        self._passing = 0
        self.requests = asyncio.Event()
        self.replies = asyncio.Event()
        self._marks: Sequence[bytes] = ()
        self.heard = False
        self.marked = 0
        self._first = 0
        self._count_number = 0

    def lose(self, *, requests: bool = False, replies: bool = False) -> None:
        """Choose whether requests and replies are dropped from now on, and reset the counts and the events."""
        self.lose_requests = requests
        self.lose_replies = replies
        self._passing = self.spare
        self._forget()

    def mark(self, text: str, first: int = 1) -> None:
        """Count the requests that have this text. All that a client sends until the server answers is one request.

        Args:
            text: 12 to 40 letters, digits and dots. It is found as it is, in hex and in base64.
            first: number of the request with which losing begins, and from which on `requests` and `replies` are set.
        """
        data = text.encode()
        # Base64 has three forms of a text, by its offset. The first and last characters depend on their neighbours.
        coded = [base64.b64encode(b"\0" * start + data)[(4 if start else 0) :].rstrip(b"=")[:-1] for start in range(3)]
        self._marks = (data, data.hex().encode(), *coded)
        self._first = first
        self.heard = False
        self._forget()

    def _forget(self) -> None:
        """Clear the events, and begin a new count of marked requests."""
        self.requests.clear()
        self.replies.clear()
        self.marked = 0
        self._count_number += 1

    def passing(self, connection: RelayedConnection, direction: Direction, data: bytes) -> bytes:
        """Count a chunk of traffic, and return the bytes to forward: none if the chunk is dropped."""
        from_server = direction == "answers"
        if from_server:
            self._requests.pop(connection, None)
            data = data.replace(*self._told)  # the proxy's address in place of the server's
        else:
            self._count(self._requests[connection], data)

        is_before_first_loss = self.marked < self._first
        if is_before_first_loss:
            return data
        is_dropped = self.lose_replies if from_server else self.lose_requests
        if is_dropped and self._passing:  # the first `spare` chunks still get through
            self._passing -= 1
            return data
        (self.replies if from_server else self.requests).set()
        return b"" if is_dropped else data

    def _count(self, request: _Request, data: bytes) -> None:
        """Count a request, at most once, if its newest chunk `data` completes the marker text."""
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
