"""The network between nodes, services and clients: it delays, drops, counts and records messages.

As in Maelstrom, messages from and to clients are never delayed or dropped: that would only hide anomalies.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Mapping
from random import Random
from typing import Any, BinaryIO, Final

import msgspec

from kingslayer.addons.maelstrom.options import Options
from kingslayer.api.errors import ClusterError, ContractError
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.options.limits import WAITING_BYTES_MAX, size_in_words

JOURNAL_BYTES_MAX: Final = 256 << 20
"""Beyond this size, the journal gets only the messages of clients."""

TYPES_MAX: Final = 100
"""This many types of messages are counted each by itself."""

_SPREADS: Final[Mapping[str, Callable[[Random], float]]] = {
    "constant": lambda random: 1.0,
    "uniform": lambda random: random.uniform(0, 2),
    "exponential": lambda random: random.expovariate(1),
}
"""Distributions with the mean 1."""

Body = dict[str, Any]
HEADER: Final = ("type", "msg_id", "in_reply_to")
"""The members that any body may have."""

_encode = msgspec.json.Encoder().encode


class Envelope(msgspec.Struct, gc=False):
    """A message as its receiver gets it."""

    id: int
    src: str
    dest: str
    body: msgspec.Raw


class Packet(msgspec.Struct, gc=False, omit_defaults=True):
    """A message on its way, and then one line of the journal.

    Attributes:
        sender: who wrote it. A node that forwards a request may leave the client in `src`.
        line: its number in the output of that node, from 1.
        sent_ns, arrived_ns: in the time of the history.
        lost: the network dropped it at `arrived_ns`.
    """

    message: Envelope
    sender: str
    line: int
    sent_ns: int
    arrived_ns: int = 0
    lost: bool = False


class MaelstromNetwork:
    """Carries messages until it is closed.

    Args:
        options: latency, loss, seed, and what is logged.
        now_ns: the clock of the history.
        journal: gets each message when it arrives or is dropped.
        log: gets the lines of --log-net-send and --log-net-recv.
        stop: ends the run if the journal cannot be written.

    Attributes:
        receivers: by address, the function that takes its messages.
        cut: for each node, the nodes that it does not hear.
        sent, sent_by_servers, lost: numbers of messages so far.
        sent_by_type: the same by the `type` of the body.
    """

    def __init__(
        self, options: Options, now_ns: Callable[[], int], journal: BinaryIO, log: Callable[[str], None], stop: Stop
    ) -> None:
        self.receivers: dict[str, Callable[[Packet], None]] = {}
        self.cut: dict[str, frozenset[str]] = {}
        self.sent = 0
        self.sent_by_servers = 0
        self.lost = 0
        self._options = options
        self._now_ns = now_ns
        self._journal = journal
        self._log = log
        self._stop = stop
        self._nodes = frozenset(options.names)
        self._clients: set[str] = set()
        self._random = Random(f"network {options.seed}")  # noqa: S311 - reproducible, not secret
        self._loop = asyncio.get_running_loop()
        self._journal_bytes = 0
        self._is_open = True
        self.sent_by_type: Counter[str] = Counter()
        self._unread_bytes: dict[str, int] = {}
        self._waiting_bytes = 0
        self._connected_ns: dict[str, float] = {}
        self._starting: dict[str, str] = {}

    def add_client(self, receive: Callable[[Packet], None]) -> str:
        """Return the address of a new client. It stays valid, because a node may answer late."""
        name = f"c{len(self._clients)}"
        self._clients.add(name)
        self.receivers[name] = receive
        return name

    def send(self, src: str, dest: str, body: Body, sender: str = "", line: int = 0) -> None:
        """Send a message from one address to another one. For `sender` and `line`, see Packet."""
        if not self._is_open:
            return
        options = self._options
        packet = Packet(Envelope(self.sent, src, dest, msgspec.Raw(_encode(body))), sender or src, line, self._now_ns())
        is_between_servers = src not in self._clients and dest not in self._clients

        self.sent += 1
        self.sent_by_servers += is_between_servers
        kind = body.get("type")
        has_own_counter = isinstance(kind, str) and (kind in self.sent_by_type or len(self.sent_by_type) < TYPES_MAX)
        self.sent_by_type[str(kind) if has_own_counter else "others"] += 1
        if options.log_net_send:
            self._log(f"send {_encode(packet.message).decode()}")

        if options.loss and src != dest and {src, dest} <= self._nodes:
            packet.lost = self._random.random() < options.loss
        if is_between_servers and options.latency:
            delay_s = options.latency / 1000 * _SPREADS[options.latency_dist](self._random)
            self._wait(len(packet.message.body))
            self._loop.call_later(delay_s, self._arrive_late, packet)
        else:
            self._arrive(packet, is_between_servers)

    def set_unread(self, node: str, count: int) -> None:
        """Note how many bytes a node has not yet read."""
        more = count - self._unread_bytes.get(node, 0)
        self._unread_bytes[node] = count
        self._wait(more)

    def _wait(self, more_bytes: int) -> None:
        """Count messages that wait in this process, and end the run before they fill its memory."""
        self._waiting_bytes += more_bytes
        if self._waiting_bytes > WAITING_BYTES_MAX and self._is_open:
            self.close()
            node, unread_bytes = max(self._unread_bytes.items(), key=lambda item: item[1], default=("", 0))
            where = f"for node {node} to read them" if 2 * unread_bytes > self._waiting_bytes else "in the network"
            what = (
                f"the nodes flood each other: more than {size_in_words(WAITING_BYTES_MAX)} of "
                f"messages are waiting {where}"
            )
            self._stop.fail(
                ContractError(what, "make each node keep reading stdin, and send fewer or smaller messages")
            )

    def disconnect(self, node: str) -> None:
        """Drop all messages to a node, because it is dead."""
        self._connected_ns[node] = math.inf

    def reconnect(self, node: str, client: str) -> None:
        """Deliver what is sent to a node from now on. Until `admit_clients`, only this one client reaches it."""
        self._connected_ns[node] = self._now_ns()
        self._starting[node] = client

    def admit_clients(self, node: str) -> None:
        """Let all clients reach a node again."""
        del self._starting[node]

    def close(self) -> None:
        """Deliver nothing more."""
        self._is_open = False

    def blocks(self, src: str, dest: str) -> bool:
        """Return whether a partition drops the messages from one address to another."""
        return src in self.cut.get(dest, ())

    def _misses(self, packet: Packet) -> bool:
        """Return whether a message was meant for an earlier process of its node, or comes before the node's setup."""
        src = packet.sender
        dest = packet.message.dest
        # While a node restarts, only the client that initializes it may reach it.
        too_early = src in self._clients and self._starting.get(dest, src) != src
        return too_early or packet.sent_ns < self._connected_ns.get(dest, 0)

    def _arrive_late(self, packet: Packet) -> None:
        self._wait(-len(packet.message.body))
        self._arrive(packet, of_servers=True)

    def _arrive(self, packet: Packet, of_servers: bool) -> None:
        """Write a message to the journal, and deliver it unless it is lost."""
        if not self._is_open:
            return
        message = packet.message
        packet.arrived_ns = self._now_ns()
        packet.lost |= self.blocks(message.src, message.dest) or self._misses(packet)
        if self._journal_bytes < JOURNAL_BYTES_MAX or not of_servers:
            try:
                self._journal_bytes += self._journal.write(_encode(packet) + b"\n")
            except OSError as error:
                self._stop.fail(ClusterError(f"cannot record messages: {error.strerror}", "choose another --store"))
        if packet.lost:
            self.lost += 1
            return
        if self._options.log_net_recv:
            self._log(f"recv {_encode(message).decode()}")
        self.receivers[message.dest](packet)
