"""Proxies that take the place of a node: a client reaches the node's server through them, on the same ports."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from kingslayer.api.protocols import Node
from kingslayer.clusters.relay.addresses import loopback
from kingslayer.harness.cluster.trial.relay import Proxy, proxied


class Proxies:
    """Makes proxies in front of a node, each at an IP address of its own.

    Args:
        node: a real one.
        ports: on which its server listens, see `ports_of`.
        at_once: how many proxies there are at the same time. Whoever wants another one waits.

    Attributes:
        ip: the node's address.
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
            proxied(self.ip, *self._ports, ip=loopback(len(self.ip), next(self._numbers))) as proxy,
        ):
            yield proxy
