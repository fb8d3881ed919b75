"""The connections to the other nodes.

A node sends on connections that it opened, and receives on those that others opened. There are two in each direction:
heartbeats and votes do not wait behind entries. A message that cannot be sent now is dropped; Raft sends it again when
it still matters.
"""

from __future__ import annotations

import asyncio
import hmac
import json
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final

from kingslayer.coordinator.node.messages import ForwardedWrites
from kingslayer.coordinator.node.system import limit_silence
from kingslayer.coordinator.node.wire import (
    MalformedError,
    PeerMessage,
    SnapshotPiece,
    frame,
    pieces,
    take_message,
)
from kingslayer.coordinator.raft.members import RaftMember
from kingslayer.coordinator.raft.messages import AppendEntries, Install

VERSION: Final = 4
CONNECT_S: Final = 0.5
RETRY_S: Final = 0.1
ACK_TIMEOUT_MS: Final = 1000
"""A connection is dropped if the other side confirms nothing for this long, as behind a partition."""
WAITING_BYTES_MAX: Final = 16 << 20
HELLO_BYTES_MAX: Final = 16 << 10
REASON_BYTES_MAX: Final = 1000

Receive = Callable[[int, PeerMessage], None]
Complain = Callable[[str], None]
"""Called with one line about what is wrong with another node."""


class Identity:
    """What a node says of itself when it connects.

    Args:
        cluster: the name of the cluster.
        node: the node's number.
        address: where others reach it, as "ip:port".
        founders: the addresses with which the cluster began, with commas between; "" if the node joined it later.
        secret: only who knows it may connect.
    """

    def __init__(self, cluster: str, node: int, address: str, founders: str, secret: str) -> None:
        self.node = node
        self._common = {"version": VERSION, "cluster": cluster}
        self._own = {"node": node, "address": address, "founders": founders, "secret": secret}
        self._founders = founders
        self._secret = secret

    def hello(self, target: int) -> bytes:
        """Return the first line on a connection to another node."""
        return json.dumps({**self._common, **self._own, "target": target}).encode() + b"\n"

    def accept(self, line: bytes) -> tuple[int, str]:
        """Return the number and the address of the node that connects.

        Raises:
            MalformedError: it does not belong to this cluster, or looks for another node; the message says why.
        """
        try:
            hello = json.loads(line)
            secret, node, address, founders = (hello[name] for name in ("secret", "node", "address", "founders"))
            has_secret = hmac.compare_digest(secret.encode(), self._secret.encode())
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
            raise MalformedError("the connecting peer did not send a valid coordinator handshake") from None
        if not has_secret:
            raise MalformedError("the connecting node has another secret")
        for name, value in self._common.items():
            if hello.get(name) != value:
                raise MalformedError(
                    f"the connecting node has the {name} {hello.get(name)!r}, but {value!r} is expected"
                )
        if founders and self._founders and founders != self._founders:
            raise MalformedError(
                f"the connecting node was started with the members {founders!r}, "
                f"but this cluster was started with {self._founders!r}"
            )
        if type(node) is not int or node < 1 or node == self.node or type(address) is not str or ":" not in address:
            raise MalformedError(
                f"the connecting node claims to be node {node!r} at {address!r}, "
                "but that id or address is not valid for a peer"
            )
        if hello.get("target") != self.node:
            raise MalformedError(
                f"the connecting node wants node {hello.get('target')!r}, but has reached node {self.node}"
            )
        return node, address


class _Sender(asyncio.Protocol):
    """The side of a connection that sends. It only hears why it is refused."""

    def __init__(self, refused: Complain) -> None:
        self.lost = asyncio.Event()
        self._refused = refused
        self._pieces: Iterator[bytes] | None = None
        self._is_full = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def send(self, what: PeerMessage) -> bool:
        """Send a message; return False if that is not possible now. Nothing overtakes a snapshot."""
        transport = self._transport
        if self._pieces or transport.is_closing():  # `_pieces` is set while a snapshot is being sent
            return False
        if self._is_full and transport.get_write_buffer_size() > WAITING_BYTES_MAX:
            return False
        if type(what) is Install:
            self._pieces = pieces(what)
            self._send_pieces()
        else:
            transport.write(frame(what))
        return True

    def _send_pieces(self) -> None:
        """Send as much of the snapshot as the other side takes now. So no copy of it waits in memory."""
        while self._pieces and not self._is_full and not self._transport.is_closing():
            if (piece := next(self._pieces, None)) is None:
                self._pieces = None
            else:
                self._transport.write(piece)

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        self._send_pieces()

    def data_received(self, data: bytes) -> None:
        self._refused(data[:REASON_BYTES_MAX].decode(errors="replace").partition("\n")[0])

    def connection_lost(self, error: Exception | None) -> None:
        self.lost.set()


class _Link:
    """The way to one node, over one connection."""

    def __init__(self, node: int, address: str, identity: Identity, complain: Complain) -> None:
        self._node = node
        self._address = address
        self._hello = identity.hello(node)
        self._complain = complain
        self.connected: _Sender | None = None

    def _sender(self) -> _Sender:
        return _Sender(lambda reason: self._complain(f"node {self._node} refused this node: {reason}"))

    async def connect(self) -> None:
        """Connect, and return when the connection is lost, or was not possible."""
        ip, _, port = self._address.rpartition(":")
        try:
            async with asyncio.timeout(CONNECT_S):
                transport, sender = await asyncio.get_running_loop().create_connection(self._sender, ip, int(port))
            connection = transport.get_extra_info("socket")
            limit_silence(connection, ACK_TIMEOUT_MS)
            transport.write(self._hello)
            self.connected = sender
            await sender.lost.wait()
        except OSError:
            pass  # the node is down, or cannot be reached
        self.connected = None


class Peers:
    """The ways to the other nodes: to all members, and to those who are connected to this node.

    A new leader may be a member of which this node has not heard yet.

    Args:
        identity: the identity of this node.
        complain: see Complain.
        failed: called with an unexpected error.
    """

    def __init__(self, identity: Identity, complain: Complain, failed: Callable[[BaseException], None]) -> None:
        self._identity = identity
        self._complain = complain
        self._failed = failed
        self._members: Collection[int] = ()
        self._links: dict[tuple[int, bool], _Link] = {}
        self._met: set[int] = set()  # the nodes that have both of their links
        self._tasks: set[asyncio.Task[None]] = set()

    def send(self, target: int, what: PeerMessage) -> bool:
        """Send a message, once at most. Return False if it was certainly not sent."""
        # Large messages have a connection of their own, so that heartbeats and votes do not wait behind them.
        is_large = bool(what.entries) if type(what) is AppendEntries else type(what) in (ForwardedWrites, Install)
        link = self._links.get((target, is_large))
        return link is not None and link.connected is not None and link.connected.send(what)

    def configure(self, members: Mapping[int, RaftMember]) -> None:
        """Keep connections to these members from now on."""
        self._members = members
        for node, member in members.items():
            self.meet(node, member.address)

    def meet(self, node: int, address: str) -> None:
        """Open both connections to a node, for small and for large messages, unless they exist."""
        if node in self._met:
            return
        self._met.add(node)
        for is_large in (False, True):
            if node != self._identity.node and (node, is_large) not in self._links:
                link = _Link(node, address, self._identity, self._complain)
                self._links[node, is_large] = link
                task = asyncio.create_task(self._keep(node, is_large, link))
                self._tasks.add(task)
                task.add_done_callback(self._ended)

    async def _keep(self, node: int, is_large: bool, link: _Link) -> None:
        """Connect, again and again while the node is a member."""
        await link.connect()
        while node in self._members:
            await asyncio.sleep(RETRY_S)
            await link.connect()
        del self._links[node, is_large]
        self._met.discard(node)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._failed(error)


class Receiver(asyncio.Protocol):
    """A connection that another node opened.

    Args:
        identity: the identity of this node.
        meet: called with the number and the address of the node whenever it sends something.
        receive: called with each message and its sender.
        complain: see Complain.
    """

    def __init__(
        self, identity: Identity, meet: Callable[[int, str], None], receive: Receive, complain: Complain
    ) -> None:
        self._identity = identity
        self._meet = meet
        self._receive = receive
        self._complain = complain
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray()
        self._pieces: list[bytes] = []
        self._source: tuple[int, str] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        try:
            if self._source is not None or self._greet():
                self._read_frames()
        except MalformedError as error:
            assert self._transport is not None
            self._complain(f"refused a node at {self._transport.get_extra_info('peername')[0]}: {error}")
            self._transport.write(f"{error}\n".encode())
            self._transport.close()

    def _greet(self) -> bool:
        """Read and check the peer's handshake line. Return False if the line is not complete yet."""
        line, newline, rest = self._buffer.partition(b"\n")
        if not newline:
            if len(line) > HELLO_BYTES_MAX:
                raise MalformedError("the connecting peer did not send a valid coordinator handshake")
            return False
        self._source = self._identity.accept(bytes(line))
        self._buffer = rest
        return True

    def _read_frames(self) -> None:
        """Deliver each complete message in the buffer. Snapshots are reassembled from their pieces."""
        assert self._source is not None
        source, address = self._source
        self._meet(source, address)
        while self._buffer and (message := take_message(self._buffer)) is not None:
            if type(message) is SnapshotPiece:
                # If the connection is lost, so are the pieces, and Raft sends the snapshot again.
                self._pieces.append(message.data)
                continue
            if type(message) is Install:
                message = message._replace(data=b"".join([*self._pieces, message.data]))
                self._pieces = []
            self._receive(source, message)
