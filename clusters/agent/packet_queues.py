"""Queues of the kernel (NFQUEUE) through which the packets of shaped links pass.

The kernel hands each packet to this process, and sends it on when it is told to. So every directed link has effects of
its own, what was done is counted, and no module of traffic control is needed. If this process is dead, the kernel lets
all packets pass (`--queue-bypass`).
"""

from __future__ import annotations

import contextlib
import errno
import heapq
import os
import random
import select
import selectors
import socket
import struct
import time
from collections.abc import Collection, Iterator, Mapping

from kingslayer.clusters.agent.processes import AgentRefusal

NETLINK_NETFILTER = 12
# Messages of the kernel's subsystem "queue".
PACKET = 0x300
VERDICT = 0x301
CONFIG = 0x302
CFG_CMD = 1
CFG_PARAMS = 2
CFG_MAXLEN = 3
CFG_MASK = 4
CFG_FLAGS = 5
BIND = 1
UNBIND = 2
COPY_PACKET = 2
FAIL_OPEN = 1
PACKET_HEADER = 1
VERDICT_HEADER = 2
PAYLOAD = 10
WHOLE_LENGTH = 13
DROP = 0
ACCEPT = 1
REQUEST = 1
ACKNOWLEDGE = 4
ERROR = 2
SO_MARK = 36
MARK = 0x4B4C  # of the duplicates that this process sends
HELD_MAX = 65_536  # packets of one link
BACKLOG_NS_MAX = 2_000_000_000  # at a limited rate, a packet that would wait longer is dropped, as a router does
BUFFER_BYTES = 8 << 20
HEADER_BYTES = 64
EFFECTS = ("delay_ms", "jitter_ms", "loss", "duplicate", "reorder", "corrupt", "rate_kbit")
ANSWER_TIMEOUT_S = 2.0


class ShapedLink:
    """The effects on the packets of one directed link, and how often each has happened.

    Args:
        queue: the kernel's number of its queue.
        effects: see kingslayer.api.parts.Packets.
        loses: whether this process drops the lost packets. For incoming packets a firewall rule does that. For
            outgoing ones it cannot: a rule that drops them reports an error to the sender, and a real loss does not.
    """

    def __init__(self, queue: int, effects: Mapping[str, float], *, loses: bool = False) -> None:
        if not set(effects) <= set(EFFECTS):
            raise AgentRefusal(f"unknown packet fault: the effects that a link supports are {', '.join(EFFECTS)}")
        self.queue = queue
        self.loses = loses
        self.effects = {name: float(effects.get(name, 0)) for name in EFFECTS}
        self.delay_ns, self.jitter_ns = (int(self.effects[name] * 1e6) for name in ("delay_ms", "jitter_ms"))
        self.free_ns = 0  # when the line is free again
        self.last_ns = 0  # when the last packet leaves
        self.counts = dict.fromkeys(("seen", "held", "duplicated", "reordered", "corrupted", "overflowed", "lost"), 0)

    def queued(self) -> bool:
        """Return whether its packets must pass through this process."""
        if self.effects["loss"] >= 1:  # a firewall rule cuts the link
            return False
        # A firewall rule handles the loss of incoming packets. Every other effect needs the queue.
        return any(value for name, value in self.effects.items() if self.loses or name != "loss")

    def whole(self) -> bool:
        """Return whether this process needs the packets' content, and not only their sizes."""
        return bool(self.effects["duplicate"] or self.effects["corrupt"])

    def due(self, now_ns: int, size: int) -> int | None:
        """Return when a packet of `size` bytes is sent on; None if the link is full and drops it."""
        when = now_ns
        if rate := self.effects["rate_kbit"]:
            self.free_ns = max(self.free_ns, now_ns)
            if self.free_ns - now_ns > BACKLOG_NS_MAX:
                return None
            transmission_ns = int(size * 8e6 / rate)
            self.free_ns += transmission_ns
            when = self.free_ns
        if self.happens("reorder"):
            self.counts["reordered"] += 1
            return when  # without the delay, this packet overtakes the earlier ones
        when += self.delay_ns + int(random.uniform(-self.jitter_ns, self.jitter_ns))  # noqa: S311
        self.last_ns = max(when, self.last_ns)  # jitter keeps the order
        return self.last_ns

    def happens(self, effect: str) -> bool:
        """Decide at random whether an effect happens to one packet."""
        probability = self.effects[effect]
        return bool(probability) and random.random() < probability  # noqa: S311


class PacketQueues:
    """Holds the packets of a group of links until they are due. The agent's loop calls `tick`.

    Args:
        first: the kernel's number of the first queue. The numbers of two groups must not overlap.
        selector: the agent's, which calls `take` when packets wait.
    """

    def __init__(self, first: int, selector: selectors.BaseSelector) -> None:
        self.first = first
        self.selector = selector
        self.links: dict[str, ShapedLink] = {}
        self.socket: socket.socket | None = None
        self.sender: socket.socket | None = None
        self.by_queue: dict[int, ShapedLink] = {}
        self.heap: list[tuple[int, int, int, int, bytes, bool]] = []
        self.number = 0

    def shape(self, links: Mapping[str, Mapping[str, float]], *, outgoing: Collection[str] = ()) -> None:
        """Apply effects to links, in place of any others. Packets that are held are sent on at once.

        Args:
            links: the effects by the link's name.
            outgoing: the names of the links that lead away from this node.
        """
        fresh = {
            name: ShapedLink(self.first + at, links[name], loses=name in outgoing)
            for at, name in enumerate(sorted(links))
        }
        self.close()
        self.links = fresh
        self.by_queue = {link.queue: link for link in fresh.values() if link.queued()}
        if self.by_queue:
            self._open()

    def close(self) -> None:
        """Send on every packet that is held, and close the queues."""
        if self.socket is not None:
            with contextlib.suppress(OSError, AgentRefusal):
                self.take()
            while self.heap:
                self._release(heapq.heappop(self.heap))
            self.selector.unregister(self.socket)
            self.socket.close()  # the kernel drops packets that arrived since then
        if self.sender is not None:
            self.sender.close()
        self.socket = None
        self.sender = None
        self.links = {}
        self.by_queue = {}

    def report(self) -> dict[str, dict[str, int]]:
        """Return how often each effect has happened, by link."""
        return {source: dict(link.counts) for source, link in self.links.items()}

    def take(self) -> None:
        """Take the packets that wait in the queues, and send on those that are due."""
        if self.socket is None:  # closed in the same round of the agent's loop
            return
        with contextlib.suppress(BlockingIOError):
            while True:
                try:
                    data = self.socket.recv(1 << 17)
                except OSError as error:
                    if error.errno != errno.ENOBUFS:  # this only reports that packets were lost
                        raise
                    continue
                self._messages(data)
        self.tick()

    def tick(self) -> float | None:
        """Send on the packets that are due; return the seconds until the next one is, or None."""
        while self.heap:
            next_due_ns = self.heap[0][0]
            wait_ns = next_due_ns - time.monotonic_ns()
            if wait_ns > 0:
                return wait_ns / 1e9
            self._release(heapq.heappop(self.heap))
        return None

    def _open(self) -> None:
        """Open the netlink socket, and bind and configure each queue. Duplicates also need a raw socket."""
        try:
            self.socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
            self.selector.register(self.socket, selectors.EVENT_READ, self.take)
            self.socket.bind((0, 0))
            self.socket.setblocking(False)
            for option in (socket.SO_RCVBUF, 33):  # 33: SO_RCVBUFFORCE, which needs real root
                with contextlib.suppress(OSError):
                    self.socket.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
            if any(link.effects["duplicate"] for link in self.by_queue.values()):
                self.sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
                self.sender.setsockopt(socket.SOL_SOCKET, SO_MARK, MARK)
            for queue, link in self.by_queue.items():
                self._ask(queue, attribute(CFG_CMD, struct.pack(">BxH", BIND, socket.AF_INET)))
                size = 0xFFFF if link.whole() else HEADER_BYTES
                self._ask(
                    queue,
                    attribute(CFG_PARAMS, struct.pack(">IB", size, COPY_PACKET))
                    + attribute(CFG_MAXLEN, struct.pack(">I", HELD_MAX))
                    + attribute(CFG_FLAGS, struct.pack(">I", FAIL_OPEN))
                    + attribute(CFG_MASK, struct.pack(">I", FAIL_OPEN)),
                )
        except OSError as error:
            self.close()
            reason = os.strerror(error.errno or 0)
            raise AgentRefusal(
                f"this kernel does not provide NFQUEUE or raw sockets, which packet faults need: {reason}"
            ) from None

    def _ask(self, queue: int, attributes: bytes) -> None:
        """Configure a queue and wait for the kernel's answer."""
        assert self.socket is not None
        self.socket.send(message(CONFIG, REQUEST | ACKNOWLEDGE, queue, attributes))
        while select.select([self.socket], [], [], ANSWER_TIMEOUT_S)[0]:
            for code in self._messages(self.socket.recv(1 << 17)):
                if code:
                    raise OSError(code, os.strerror(code))
                return
        raise AgentRefusal("the kernel did not answer a request to configure a packet queue (NFQUEUE)")

    def _messages(self, data: bytes) -> list[int]:
        """Handle every packet in `data`; return the error codes of the answers in it."""
        error_codes = []
        offset = 0
        # A message has a netlink header of 16 bytes. A packet then has 4 bytes that end with its queue's number.
        while offset + 16 <= len(data):
            length, kind = struct.unpack_from("=IH", data, offset)
            if kind == ERROR:
                error_codes.append(-struct.unpack_from("=i", data, offset + 16)[0])
            elif kind == PACKET:
                (queue,) = struct.unpack_from(">H", data, offset + 18)
                self._packet(queue, dict(attributes(data[offset + 20 : offset + length])))
            offset += (length + 3) & ~3  # messages are aligned to 4 bytes
        return error_codes

    def _packet(self, queue: int, fields: dict[int, bytes]) -> None:
        """Decide what happens to one packet."""
        link = self.by_queue.get(queue)
        (packet_id,) = struct.unpack_from(">I", fields[PACKET_HEADER])
        if link is None:
            self._verdict(queue, packet_id, ACCEPT, b"")
            return

        payload = fields.get(PAYLOAD, b"")
        size = struct.unpack(">I", fields[WHOLE_LENGTH])[0] if WHOLE_LENGTH in fields else len(payload)
        link.counts["seen"] += 1
        if link.loses and link.happens("loss"):
            link.counts["lost"] += 1
            self._verdict(queue, packet_id, DROP, b"")
            return
        due = link.due(time.monotonic_ns(), size)
        if due is None:
            link.counts["overflowed"] += 1
            self._verdict(queue, packet_id, DROP, b"")
            return

        damaged = b""
        if link.happens("corrupt") and (damaged := flipped(payload)):
            link.counts["corrupted"] += 1
        is_duplicated = link.happens("duplicate")
        link.counts["duplicated"] += is_duplicated
        link.counts["held"] += 1
        self.number += 1
        kept_payload = damaged or (payload if is_duplicated else b"")
        heapq.heappush(self.heap, (due, self.number, queue, packet_id, kept_payload, is_duplicated))

    def _release(self, item: tuple[int, int, int, int, bytes, bool]) -> None:
        """Let a held packet pass, and send its duplicate, if any."""
        _, _, queue, packet_id, payload, is_duplicated = item
        self._verdict(queue, packet_id, ACCEPT, payload)
        if is_duplicated and self.sender is not None:
            with contextlib.suppress(OSError):  # the buffer is full: there is no duplicate then
                # The duplicate comes in by the loopback, or goes out with our mark. The rules leave both alone.
                destination = socket.inet_ntoa(payload[16:20])
                self.sender.sendto(payload, (destination, 0))

    def _verdict(self, queue: int, packet_id: int, verdict: int, payload: bytes) -> None:
        """Tell the kernel to accept or drop a packet. A non-empty payload replaces the packet's content."""
        assert self.socket is not None
        fields = attribute(VERDICT_HEADER, struct.pack(">II", verdict, packet_id))
        if payload:
            fields += attribute(PAYLOAD, payload)
        with contextlib.suppress(FileNotFoundError):  # the kernel has dropped the packet by now
            self.socket.send(message(VERDICT, REQUEST, queue, fields))


def flipped(packet: bytes) -> bytes:
    """Return an IPv4 packet with one bit of its content flipped; empty if it has no content.

    The checksum of TCP or UDP is wrong then, so the receiver's kernel drops the packet like any damaged one.
    """
    # IP and TCP give their header lengths in 4-byte words. Byte 9 is the protocol, and UDP's header has 8 bytes.
    ip_header_bytes = (packet[0] & 15) * 4
    transport_header_bytes = (packet[ip_header_bytes + 12] >> 4) * 4 if packet[9] == socket.IPPROTO_TCP else 8
    content_start = ip_header_bytes + transport_header_bytes
    if content_start >= len(packet):
        return b""
    damaged = bytearray(packet)
    damaged[random.randrange(content_start, len(packet))] ^= 1 << random.randrange(8)  # noqa: S311
    return bytes(damaged)


def message(kind: int, flags: int, queue: int, attributes: bytes) -> bytes:
    """Return a netlink message about a queue."""
    head = struct.pack("=IHHII", 20 + len(attributes), kind, flags, 0, 0)
    return head + struct.pack(">BBH", 0, 0, queue) + attributes


def attribute(kind: int, data: bytes) -> bytes:
    """Return one netlink attribute, padded."""
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) & 3)


def attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield kind and content of each netlink attribute."""
    offset = 0
    while offset + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        if length < 4:
            return
        yield kind & 0x3FFF, data[offset + 4 : offset + length]  # the top two bits of the kind are flags
        offset += (length + 3) & ~3  # attributes are aligned to 4 bytes
