"""Numbered test packets between nodes and the harness, by which faults of links are measured."""

from __future__ import annotations

import contextlib
import errno
import selectors
import socket
import struct
import time
from collections.abc import Mapping
from typing import Any

from kingslayer.clusters.agent.firewall import address
from kingslayer.clusters.agent.machine import Machine, Part

PORT = 47113
SO_TIMESTAMPNS = 35
BUFFER_BYTES = 4 << 20
SO_RCVBUFFORCE = 33  # beyond the usual limit, which only root may
MARK = b"kingslayer probe"
FIELDS = struct.Struct(">IQ")  # the packet's number, and when it was sent


class ProbeSocket:
    """A UDP socket that sends test packets and remembers those that arrive.

    A packet says when it was sent, by a clock that all nodes of one machine share.
    """

    def __init__(self) -> None:
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.setblocking(False)
        # All nodes send at once, and a busy machine reads late. Packets that do not fit would look like lost ones.
        for option in (socket.SO_RCVBUF, SO_RCVBUFFORCE):
            with contextlib.suppress(OSError):
                self.socket.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
        self.number = 0
        self.arrived: dict[str, list[tuple[int, float]]] = {}  # by source: number and delay in ms
        self.other_ports: dict[str, int] = {}  # by address: the receivers that do not listen on PORT

    def bind(self, ip: str) -> None:
        """Take the port for test packets on this address."""
        self.socket.bind((ip, PORT))

    def bind_free(self, ip: str) -> None:
        """Take the port for test packets on this address, or any free port if that one is in use."""
        try:
            self.bind(ip)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            self.socket.bind((ip, 0))

    def send(self, targets: list[str], count: int, size: int) -> None:
        """Send `count` packets of `size` bytes to each address."""
        for target in targets:
            for _ in range(count):
                self.number += 1
                packet = (MARK + FIELDS.pack(self.number, time.monotonic_ns())).ljust(size, b".")
                # a firewall rule that cuts the way out reports an error to the sender
                with contextlib.suppress(BlockingIOError, PermissionError):
                    self.socket.sendto(packet, (target, self.other_ports.get(target, PORT)))

    def take(self) -> None:
        """Read the packets that have arrived."""
        with contextlib.suppress(BlockingIOError):
            while True:
                packet, ancillary, _, (source, _) = self.socket.recvmsg(2048, 64)
                if packet.startswith(MARK):
                    number, sent_ns = FIELDS.unpack_from(packet, len(MARK))
                    delay_ms = (arrival_ns(ancillary) - sent_ns) / 1e6
                    self.arrived.setdefault(source, []).append((number, delay_ms))

    def received(self) -> dict[str, dict[str, Any]]:
        """Return the packets since the last call, by source; see kingslayer.api.parts.Arrivals."""
        self.take()
        by_source = {}
        for source, packets in self.arrived.items():
            numbers = [number for number, _ in packets]
            distinct = len(set(numbers))
            delays = sorted(delay for _, delay in packets)
            by_source[source] = {
                "arrived": distinct,
                "duplicates": len(numbers) - distinct,
                "reordered": sum(number < numbers[previous] for previous, number in enumerate(numbers[1:])),
                "delay_ms_min": delays[0],
                "delay_ms_median": delays[len(delays) // 2],
                "delay_ms_max": delays[-1],
            }
        self.arrived.clear()
        return by_source


class Probes(Part):
    """See kingslayer.api.parts.Probes."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.probes = self._open()
        machine.when_moved.append(self._follow)

    def do_send(self, targets: list[str], count: int, size: int) -> None:
        self.probes.send([address(target) for target in targets], count, size)

    def do_received(self) -> dict[str, dict[str, Any]]:
        return self.probes.received()

    def _open(self) -> ProbeSocket:
        probes = ProbeSocket()
        probes.other_ports = self.machine.probe_ports
        probes.bind(self.machine.ip)
        self.machine.selector.register(probes.socket, selectors.EVENT_READ, probes.take)
        return probes

    def _follow(self, moves: Mapping[str, str]) -> None:
        """Listen on the node's new address, if it has one."""
        if self.probes.socket.getsockname()[0] != self.machine.ip:
            self.machine.selector.unregister(self.probes.socket)
            self.probes.socket.close()
            self.probes = self._open()


def arrival_ns(told: list[tuple[int, int, bytes]]) -> int:
    """Return when a packet arrived, by the monotonic clock.

    The kernel's timestamp is used if the socket has SO_TIMESTAMPNS. A node must not set that option: the kernel stamps
    a packet when it reaches the machine, before a fault delays it.

    Args:
        told: the packet's ancillary data.
    """
    for level, kind, data in told:
        if (level, kind) == (socket.SOL_SOCKET, SO_TIMESTAMPNS):
            seconds, ns = struct.unpack_from("=qq", data)
            age_ns: int = time.time_ns() - (seconds * 1_000_000_000 + ns)
            return time.monotonic_ns() - max(0, age_ns)
    return time.monotonic_ns()
