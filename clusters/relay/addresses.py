"""Finds the address and the ports for a relay that stands in for a node: a loopback address, and the node's ports."""

from __future__ import annotations

from typing import Final

from kingslayer.api.nodes import Node

LISTENS: Final = "0A"
"""The state of a listening socket in /proc/net/tcp."""


def loopback(length: int, number: int) -> str:
    """Return a loopback address that is `length` characters long. Successive numbers give different addresses."""
    octets = ["127"]
    digits_left = length - len("127...")
    for later_octets in (2, 1, 0):
        # Make this octet as wide as possible, but leave one digit for each later octet.
        width = max(1, min(3, digits_left - later_octets))
        digits_left -= width
        smallest = 10 ** (width - 1)
        choices = min(10**width, 250) - smallest
        number, offset = divmod(number, choices)
        octets.append(str(smallest + offset))
    return ".".join(octets)


async def ports_of(node: Node) -> list[int]:
    """Return the TCP ports on which the node's server listens for other machines."""
    _, text = await node.run(["cat", "/proc/net/tcp", "/proc/net/tcp6"])
    ports = set()
    for line in text.splitlines():
        # A line begins with its number, the local "ip:port", the remote "ip:port", and the state.
        fields = line.split()
        if len(fields) > 3 and fields[3] == LISTENS:
            ip, _, port = fields[1].partition(":")
            if not ip.endswith("7F") and int(ip, 16) != 1 << 24:  # skip 127.0.0.0/8 and ::1, in little-endian hex
                ports.add(int(port, 16))
    return sorted(ports)
