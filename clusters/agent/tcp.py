"""Reads and writes TCP headers, and ends a node's connections with resets, as a firewall on their path can."""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections.abc import Collection, Iterable
from typing import NamedTuple

from kingslayer.clusters.agent.condition import lines

SYN = 2
RST = 4
ACK = 16
ETH_P_ALL = 3
ETH_P_IP = 0x0800
HEADER_BYTES_MAX = 80
ANSWER_S = 0.05
"""How long `reset_connections` waits for the node's own kernel, which usually answers before `sendto` returns."""
_OPEN_STATES = ("01", "02", "04", "05", "08")  # ESTABLISHED, SYN_SENT, FIN_WAIT1, FIN_WAIT2 and CLOSE_WAIT
_IPV4_IN_IPV6 = bytes(10) + b"\xff\xff"


class TcpSegment(NamedTuple):
    """The headers of a TCP packet."""

    source: str
    target: str
    source_port: int
    target_port: int
    sequence: int = 0
    acknowledged: int = 0
    data_bytes: int = 0
    flags: int = 0

    @classmethod
    def of(cls, packet: bytes) -> TcpSegment:
        """Read the start of an IPv4 packet. Raises struct.error if it is too short."""
        version_and_length, size, source, target = struct.unpack_from(">BxH8x4s4s", packet)
        tcp_start = (version_and_length & 15) * 4
        fields = struct.unpack_from(">HHIIBB", packet, tcp_start)
        source_port, target_port, sequence, acknowledged, data_offset, flags = fields
        addresses = socket.inet_ntoa(source), socket.inet_ntoa(target)
        data_bytes = max(0, size - tcp_start - (data_offset >> 4) * 4)
        return cls(*addresses, source_port, target_port, sequence, acknowledged, data_bytes, flags)

    def connection(self) -> TcpSegment:
        """Return only the addresses and the ports."""
        return TcpSegment(self.source, self.target, self.source_port, self.target_port)

    def reply(self) -> TcpSegment:
        """Return the headers that the sender expects next from the other end."""
        ports = self.target_port, self.source_port
        return TcpSegment(self.target, self.source, *ports, self.acknowledged, self.sequence)

    def packet(self, flags: int) -> bytes:
        """Return a packet without data that takes the place of this one."""
        addresses = socket.inet_aton(self.source) + socket.inet_aton(self.target)
        tcp = struct.pack(">HHIIBBH", self.source_port, self.target_port, self.sequence, 0, 5 << 4, flags, 0)
        pseudo_header = addresses + struct.pack(">HH", socket.IPPROTO_TCP, 20)
        tcp += checksum(pseudo_header + tcp) + bytes(2)
        # IPv4 with a header of 20 bytes, a total length of 40, and a TTL of 64.
        ip = struct.pack(">BxH4xBB", 0x45, 40, 64, socket.IPPROTO_TCP)
        return ip + checksum(ip + addresses) + addresses + tcp

    def send(self, flags: int) -> None:
        """Send `packet(flags)` to the target. Like any packet, it may be lost."""
        with contextlib.suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
            raw.sendto(self.packet(flags), (self.target, 0))


def checksum(data: bytes) -> bytes:
    """Return the Internet checksum of an even number of bytes."""
    # 2**16 is 1 modulo 0xFFFF, so the remainder of the whole number is the ones' complement sum of its 16-bit words.
    return (-int.from_bytes(data, "big") % 0xFFFF).to_bytes(2, "big")


def reset_connections(peers: Collection[str]) -> None:
    """Reset both ends of this node's connections to these addresses, also of those that are still being opened.

    A socket accepts only a reset with the sequence number that it expects next. It tells that number when it
    acknowledges an unexpected SYN (RFC 5961). A connection that does not answer stays open, and recovers by itself.

    Raises:
        OSError: the agent may not open a packet socket.
    """
    rows = [*lines("/proc/net/tcp"), *lines("/proc/net/tcp6")]
    pending = {connection for connection in _open_connections(rows) if connection.target in peers}
    if not pending:
        return

    # Only a socket for all protocols sees outgoing packets.
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)) as tap:
        for connection in sorted(pending):
            if connection in pending:
                connection.reply().send(SYN)
                # Read at once: the answers of many connections would overflow the socket's buffer.
                _reset_answering(tap, pending, wait_s=0)
        _reset_answering(tap, pending, wait_s=ANSWER_S)


def _reset_answering(tap: socket.socket, pending: set[TcpSegment], wait_s: float) -> None:
    """Reset each pending connection that sends an acknowledgment, and remove it from `pending`."""
    tap.settimeout(wait_s)
    deadline_s = time.monotonic() + ANSWER_S  # a busy node always has another packet
    while pending and time.monotonic() < deadline_s:
        try:
            packet, (_, protocol, *_) = tap.recvfrom(HEADER_BYTES_MAX)
            segment = TcpSegment.of(packet)
        except struct.error:
            continue
        except OSError:  # no packet has come in time
            return

        is_tcp = protocol == ETH_P_IP and packet[9] == socket.IPPROTO_TCP
        is_acknowledgment = is_tcp and segment.flags & ACK
        if is_acknowledgment and segment.connection() in pending:
            pending.remove(segment.connection())
            segment.reply().send(RST)
            segment.send(RST)


def _open_connections(rows: Iterable[str]) -> list[TcpSegment]:
    """Return the connections in rows of /proc/net/tcp and tcp6, with this node as the source."""
    connections = []
    for _, local, remote, state, *_ in map(str.split, rows):
        if state in _OPEN_STATES:
            source, source_port = _endpoint(local)
            target, target_port = _endpoint(remote)
            connections.append(TcpSegment(source, target, source_port, target_port))
    return connections


def _endpoint(field: str) -> tuple[str, int]:
    """Return the address and the port in a field such as 0100007F:1F40. Its words have the CPU's byte order."""
    digits, port = field.split(":")
    words = [struct.pack("=I", int(digits[start : start + 8], 16)) for start in range(0, len(digits), 8)]
    packed = b"".join(words).removeprefix(_IPV4_IN_IPV6)  # Go and Java use IPv6 sockets for IPv4, too
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    return socket.inet_ntop(family, packed), int(port, 16)
