"""Finds ports of servers that this machine cannot reach, to explain why a cluster does not start."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import Node

CONNECT_TIMEOUT_S: Final = 1.0
"""A firewall may drop packets silently, so a port that takes longer than this counts as unreachable."""
_LOCAL_ADDRESS_COLUMN: Final = 3
LISTENING: Final = ("ss", "--listening", "--tcp", "--numeric", "--no-header")


async def unreachable(nodes: Iterable[Node]) -> list[str]:
    """Return "ip:port" for each port that is listening on a node but unreachable from this machine."""
    by_node = await asyncio.gather(*(_unreachable(node) for node in nodes))
    return [address for addresses in by_node for address in addresses]


async def _unreachable(node: Node) -> list[str]:
    """Ask a node on which ports it listens, and return "ip:port" for those that we cannot connect to."""
    try:
        _, output = await node.run(LISTENING)
    except HarnessError:  # a node that cannot be asked shows nothing about its ports
        return []
    addresses = [(node.ip, port) for port in ports(output, node.ip)]
    answers = await asyncio.gather(*(_connects(*address) for address in addresses))
    return [f"{ip}:{port}" for (ip, port), connects in zip(addresses, answers, strict=True) if not connects]


async def _connects(ip: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(ip, port)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


def ports(listing: str, ip: str) -> Sequence[int]:
    """Return the ports on which something listens at an address, from the output of LISTENING."""
    listening = set()
    for line in listing.splitlines():
        words = line.split()
        if len(words) > _LOCAL_ADDRESS_COLUMN:
            address, _, port = words[_LOCAL_ADDRESS_COLUMN].rpartition(":")
            if address.strip("[]") in (ip, "*", "0.0.0.0", "::") and port.isdecimal():  # noqa: S104 # it only compares
                listening.add(int(port))
    return sorted(listening)
