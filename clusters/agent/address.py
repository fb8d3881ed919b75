"""The node's IP address, which can change, as that of a pod does."""

from __future__ import annotations

import contextlib
import socket
import struct
from typing import Any

from kingslayer.clusters.agent.condition import lines
from kingslayer.clusters.agent.firewall import address
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import tool

DEVICE = "eth0"
DISCARD_PORT = 9
ETHERTYPE_ARP = 0x0806
ARP_REQUEST = struct.pack(">HHBBH", 1, 0x0800, 6, 4, 1)
"""The header of a request for the Ethernet address of an IPv4 address."""
BROADCAST = b"\xff" * 6
ARP_COMPLETE = 2


class Address(Part):
    """See kingslayer.api.parts.Address."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.history = [machine.ip]

    def do_renumber(self, addresses: dict[str, str]) -> None:
        machine = self.machine
        moves = {machine.hosts[name]: address(ip) for name, ip in addresses.items() if machine.hosts[name] != ip}
        if machine.ip in moves:
            self._take(moves[machine.ip])

        machine.hosts.update(addresses)
        machine.peers = [moves.get(peer, peer) for peer in machine.peers]
        for follow in machine.when_moved:
            follow(moves)

    def do_announce(self) -> None:
        own = socket.inet_aton(self.machine.ip)
        hardware = _own_hardware_address()
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:
            link.sendto(ARP_REQUEST + hardware + own + hardware + own, (DEVICE, ETHERTYPE_ARP, 0, 0, BROADCAST))

    def do_held(self) -> dict[str, Any]:
        listed = tool(["ip", "-4", "-oneline", "address", "show", "dev", DEVICE])
        addresses = [line.split()[3].partition("/")[0] for line in listed.splitlines()]
        return {"addresses": addresses, "hardware": _own_hardware_address().hex(":"), "history": self.history}

    def do_find(self, ip: str) -> str:
        return hardware_address_of(address(ip))

    def heal(self) -> None:
        self.history = [self.machine.ip]  # the harness moves the nodes back before it wipes them

    def _take(self, ip: str) -> None:
        """Replace the node's address. The kernel drops the default route with the old one, so it is added again."""
        default_routes = tool(["ip", "-4", "route", "show", "default"]).splitlines()
        commands = [
            f"address delete {self.machine.ip}/24 dev {DEVICE}",
            f"address add {ip}/24 broadcast + dev {DEVICE}",
        ]
        commands += [f"route replace {route}" for route in default_routes]
        tool(["ip", "-batch", "-"], "".join(f"{command}\n" for command in commands))
        self.machine.ip = ip
        self.history.append(ip)


def hardware_address_of(ip: str) -> str:
    """Return the Ethernet address to which this machine sends the packets for `ip`; "" if it knows none yet.

    ARP passes no firewall rule, so this also works across a partition.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking, contextlib.suppress(OSError):
        asking.setblocking(False)
        asking.sendto(b"", (ip, DISCARD_PORT))  # makes the kernel ask

    for line in lines("/proc/thread-self/net/arp")[1:]:
        known_ip, _, flags, hardware, *_ = line.split()
        if known_ip == ip and int(flags, 16) & ARP_COMPLETE:
            return hardware
    return ""


def _own_hardware_address() -> bytes:
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:
        link.bind((DEVICE, 0))
        return bytes(link.getsockname()[4])
