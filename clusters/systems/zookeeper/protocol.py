"""One session of ZooKeeper on one TCP connection, in kazoo's wire format. Every request is sent once.

kazoo's own client would not do. It reconnects by itself, keeps requests while it is disconnected and sends them later.
It also sends pings from a thread of its own, so a frozen client would not fall silent. Here a session is kept alive
only by what its user sends, and a lost connection stays lost.
"""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass
from typing import Any, ClassVar, Final, NamedTuple

from kazoo.exceptions import EXCEPTIONS
from kazoo.protocol.serialization import Close, Connect, Ping, ReplyHeader, Watch, write_string

from kingslayer.api.errors import Definite, Indefinite, NotSent, OpError
from kingslayer.clusters.systems.zookeeper.outcomes import DEFINITE, is_definite

OPEN_TIMEOUT_S: Final = 0.8
REPLY_BYTES_MAX: Final = 4 << 20

CREATED: Final = 1
DELETED: Final = 2
CHANGED: Final = 3
"""The kinds of events that are changes of a node."""

_PERSISTENT_RECURSIVE: Final = 1
_ANY_WATCH: Final = 3

_EVENT_XID: Final = -1
_PING_XID: Final = -2
_NUMBER: Final = struct.Struct("!i")
_REQUEST: Final = struct.Struct("!iii")  # length, xid, type


class ZnodeEvent(NamedTuple):
    """An event that a watch reported.

    Attributes:
        kind: CREATED, DELETED, CHANGED, or another kind of ZooKeeper's.
        zxid: id of the transaction that caused it; -1 before ZooKeeper 3.9 (ZOOKEEPER-4655).
    """

    kind: int
    path: str
    zxid: int


@dataclass(frozen=True)
class AddWatch:
    """A request that kazoo lacks: watch a node and all below it until the watch is removed or the connection lost."""

    path: str
    type: ClassVar[int] = 106

    def serialize(self) -> bytes:
        """Return the request's body."""
        return bytes(write_string(self.path)) + _NUMBER.pack(_PERSISTENT_RECURSIVE)


@dataclass(frozen=True)
class RemoveWatches:
    """A request that kazoo lacks: remove all watches of this connection on a node."""

    path: str
    type: ClassVar[int] = 18

    def serialize(self) -> bytes:
        """Return the request's body."""
        return bytes(write_string(self.path)) + _NUMBER.pack(_ANY_WATCH)


class Refused(Definite):
    """ZooKeeper returned an error that is in the table of outcomes: the request changed nothing and never will.

    Attributes:
        code: ZooKeeper's error code.
    """

    def __init__(self, code: int) -> None:
        super().__init__(DEFINITE[code])
        self.code = code


class SessionExpired(Exception):
    """The session that a client wanted to resume does not exist any more."""


class ZooKeeperSession(asyncio.Protocol):
    """A session, from `open` until it ends or its connection is lost.

    Attributes:
        identity: its number and password, with which another connection can resume it.
        timeout_s: the time without any message after which the server ends it, as the server decided.
        lost: why there is no connection; "" while there is one.
        events: what its watches reported; None means that the connection is lost.
    """

    def __init__(self) -> None:
        self.identity: tuple[int, bytes] = (0, bytes(16))
        self.timeout_s = 0.0
        self.lost = "not connected yet"
        self.events: asyncio.Queue[ZnodeEvent | None] = asyncio.Queue()
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray()
        self._connect_reply: asyncio.Future[bytes] | None = None
        # By xid: the request, the future of its reply, and whether the caller also wants the reply's zxid.
        self._pending: dict[int, tuple[Any, asyncio.Future[Any], bool]] = {}
        self._pings: list[asyncio.Future[Any]] = []
        self._xid = 0

    async def open(self, address: str, timeout_s: float, session: tuple[int, bytes] | None = None) -> None:
        """Connect, and begin a session or resume one.

        Args:
            address: "ip:port" of the node.
            timeout_s: the requested session timeout; the server may choose another one.
            session: the identity of the session to resume; None: begin a new one.

        Raises:
            OSError: no connection or no session within OPEN_TIMEOUT_S.
            SessionExpired: the session to resume does not exist any more.
        """
        host, _, port = address.rpartition(":")
        loop = asyncio.get_running_loop()
        self._connect_reply = loop.create_future()
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S):
                await loop.create_connection(lambda: self, host, int(port))
                session_id, password = session or self.identity
                connect = Connect(0, 0, round(timeout_s * 1000), session_id, password, read_only=False)
                self._send(bytes(connect.serialize()))
                reply, _ = Connect.deserialize(await self._connect_reply, 0)
        except BaseException as error:
            self._connect_reply.cancel()
            self._lose("no session was established")
            if isinstance(error, TimeoutError):
                raise ConnectionError(
                    f"{address}: no session was established with ZooKeeper within {OPEN_TIMEOUT_S:g} s"
                ) from None
            raise
        if reply.time_out <= 0:
            self._lose("the session has expired")
            raise SessionExpired
        self.identity = (reply.session_id, reply.passwd)
        self.timeout_s = reply.time_out / 1000
        self.lost = ""

    async def call(self, request: Any) -> Any:
        """Send one request, once, and return the content of the reply.

        Raises:
            Definite: there is no connection, so nothing was sent; or Refused.
            Indefinite: the connection broke, or ZooKeeper returned another error.
        """
        return await self.send(request)

    async def stamped(self, request: Any) -> tuple[Any, int]:
        """Do the same as `call`, and also return the id of the last transaction that the server knew.

        For a request that changes something, that is its own transaction.
        """
        reply: tuple[Any, int] = await self.send(request, stamped=True)
        return reply

    def send(self, request: Any, *, stamped: bool = False) -> asyncio.Future[Any]:
        """Send one request now, and return a future of its reply. A session's requests are served in order.

        Args:
            request: one of kazoo's requests.
            stamped: the future also returns the id of the transaction in the reply's header.

        Raises:
            Definite: there is no connection.
        """
        if self.lost:
            raise NotSent(f"nothing was sent: {self.lost}")
        self._xid += 1
        body = bytes(request.serialize())
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._pending[self._xid] = (request, future, stamped)
        # The length includes the 8 bytes of the xid and the type.
        self._write(_REQUEST.pack(len(body) + 8, self._xid, request.type) + body)
        return future

    async def ping(self) -> None:
        """Keep the session alive, and return when the server has confirmed it.

        Raises:
            Definite, Indefinite: see `call`.
        """
        if self.lost:
            raise NotSent(f"nothing was sent: {self.lost}")
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._pings.append(future)
        self._write(_REQUEST.pack(8, _PING_XID, Ping.type))  # no body: only the 8 bytes of the xid and the type
        await future

    async def next_event(self, ping_s: float) -> ZnodeEvent:
        """Return the next event of its watches, and keep the session alive by a ping every `ping_s` seconds.

        Raises:
            Definite: the connection was lost.
        """
        while True:
            try:
                async with asyncio.timeout(ping_s):
                    event = await self.events.get()
            except TimeoutError:
                try:
                    await self.ping()
                except OpError as error:
                    raise Definite(f"lost the connection while waiting for a watch event: {error.error}") from None
                continue
            if event is None:
                raise Definite(f"lost the connection while waiting for a watch event: {self.lost}")
            return event

    async def end(self) -> None:
        """End the session and remove its ephemeral nodes. All of that is done when this returns.

        Raises:
            Definite, Indefinite: see `call`.
        """
        await self.send(Close())

    def abort(self) -> None:
        """Drop the connection. The session lives on until its timeout."""
        self._lose("closed")

    # asyncio's callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        self._lose(f"connection lost: {exc or 'closed by the server'}")

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        while len(self._buffer) >= _NUMBER.size:
            (length,) = _NUMBER.unpack_from(self._buffer)
            if not 0 <= length <= REPLY_BYTES_MAX:
                self._lose(f"the server announced a reply with an invalid length of {length} bytes")
                return
            if len(self._buffer) < _NUMBER.size + length:
                return
            frame = bytes(self._buffer[_NUMBER.size : _NUMBER.size + length])
            del self._buffer[: _NUMBER.size + length]
            self._take(frame)

    def _take(self, frame: bytes) -> None:
        """Pass a frame to the request or watch that it belongs to."""
        if self._connect_reply is not None and not self._connect_reply.done():
            self._connect_reply.set_result(frame)
            return
        header, offset = ReplyHeader.deserialize(frame, 0)
        if header.xid == _EVENT_XID:
            watch, _ = Watch.deserialize(frame, offset)
            self.events.put_nowait(ZnodeEvent(watch.type, watch.path, header.zxid))
            return
        if header.xid == _PING_XID:
            if self._pings:
                _settle(self._pings.pop(0), None)
            return
        request, future, stamped = self._pending.pop(header.xid)
        if header.err:
            _settle(future, _error(header.err))
        else:
            decode = getattr(request, "deserialize", None)
            value = decode(frame, offset) if decode else None
            _settle(future, (value, header.zxid) if stamped else value)

    def _send(self, body: bytes) -> None:
        self._write(_NUMBER.pack(len(body)) + body)

    def _write(self, data: bytes) -> None:
        assert self._transport is not None
        self._transport.write(data)

    def _lose(self, why: str) -> None:
        """Drop the connection. The requests under way may have taken effect."""
        if not self.lost or self.lost == "not connected yet":
            self.lost = why
        if self._transport is not None:
            self._transport.abort()
        if self._connect_reply is not None and not self._connect_reply.done():
            self._connect_reply.set_exception(ConnectionError(why))
        waiting = [future for _, future, _ in self._pending.values()] + self._pings
        self._pending.clear()
        self._pings.clear()
        for future in waiting:
            _settle(future, Indefinite(why))
        self.events.put_nowait(None)


def _settle(future: asyncio.Future[Any], result: Any) -> None:
    """Complete a future with a result, or with an exception if the result is an OpError."""
    if future.done():  # the caller was cancelled
        return
    if isinstance(result, OpError):
        future.set_exception(result)
    else:
        future.set_result(result)


def _error(code: int) -> OpError:
    return Refused(code) if is_definite(code) else Indefinite(EXCEPTIONS[code].__name__)
