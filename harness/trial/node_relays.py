"""Proxies that take the place of a node: a client reaches the node's server through them, on the same ports."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

from kingslayer.harness.trial.relay import Proxy, proxied
from kingslayer.protocols import Node

LISTENS: Final = "0A"
"""The state of a listening socket in /proc/net/tcp."""


class Proxies:
    """Makes proxies in front of a node, each at an IP address of its own.

    Args:
        node: a real one.
        ports: on which its server listens, see `ports_of`.
        at_once: how many proxies there are at the same time. Whoever wants another one waits.

    Attributes:
        ip: of the node.
    """

    def __init__(self, node: Node, ports: Sequence[int], at_once: int) -> None:
        self.ip = node.ip
        self._ports = ports
        self._turn = asyncio.Semaphore(at_once)
        self._numbers = itertools.count(100 * os.getpid())

    @asynccontextmanager
    async def one(self) -> AsyncIterator[Proxy]:
        """Run a proxy inside the block."""
        async with (
            self._turn,
            proxied(self.ip, *self._ports, ip=_loopback(len(self.ip), next(self._numbers))) as proxy,
        ):
            yield proxy


def _loopback(length: int, number: int) -> str:
    """Return an address of this host with so many characters, another one for each of many successive numbers."""
    parts, digits = ["127"], length - len("127...")
    for left in (2, 1, 0):
        width = max(1, min(3, digits - left))
        digits -= width
        least = 10 ** (width - 1)
        number, rest = divmod(number, min(10**width, 250) - least)
        parts.append(str(least + rest))
    return ".".join(parts)


async def ports_of(node: Node) -> list[int]:
    """Return the TCP ports on which the node's server listens for other machines."""
    _, text = await node.run(["cat", "/proc/net/tcp", "/proc/net/tcp6"])
    ports = set()
    for line in text.splitlines():
        fields = line.split()
        if len(fields) > 3 and fields[3] == LISTENS:
            ip, _, port = fields[1].partition(":")
            if not ip.endswith("7F") and int(ip, 16) != 1 << 24:  # 127.0.0.0/8 and ::1
                ports.add(int(port, 16))
    return sorted(ports)
