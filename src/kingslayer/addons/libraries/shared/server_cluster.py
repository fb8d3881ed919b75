"""The server behind a library as a cluster of a shipped system, so that the library meets failovers."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import cast

from kingslayer.addons.libraries.shared.server import LOCAL_BACKENDS, Server
from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import System
from kingslayer.clusters.backends.choice import choose_backend
from kingslayer.clusters.relay.addresses import loopback, ports_of
from kingslayer.clusters.relay.links import Way
from kingslayer.clusters.systems.shared.server import LOG, ServerSystem
from kingslayer.clusters.systems.store_cluster import StoreCluster
from kingslayer.harness.run.signals import interrupt
from kingslayer.harness.run.store import LOG_BYTES
from kingslayer.nemesis import parts_for
from kingslayer.platforms.needs import require_linux


class ServerCluster(StoreCluster):
    """A store with its own machines. It must be made before the event loop, because a backend may move the process.

    Raises:
        UsageError: there is no such system, version or option.
        ClusterError: no backend works, or the system cannot be installed.
    """

    def __init__(self, server: Server, seed: int) -> None:
        require_linux("a cluster as the server of a library")
        super().__init__(server.system, server.nodes, server.options, seed)
        self.system.backends = local_backends(self.system)
        self._names = server.node_names
        self._backend = choose_backend(server.backend, cast(System, self.system), secrets.token_hex(4))
        if self.system.boots_with_client and (missing := self.system.missing_client()):
            raise missing
        self._paths = interrupt.run(self.obtain().install())
        self._backend.enter()

    @property
    def versions(self) -> dict[str, str]:
        """The versions of the backend and the system, for run.json."""
        return {"backend": self._backend.describe(), self.system.name: self.system.version}

    @asynccontextmanager
    async def running(self, logs: Callable[[], Path]) -> AsyncIterator[None]:
        """Run the cluster inside the block. Afterwards, the log of each node is stored below the folder `logs()`.

        Raises:
            ClusterError: it does not start.
        """
        try:
            nodes = await self._backend.up(self._names, self._paths, parts_for(["partition"]))
            await self.boot(nodes)
            yield
        finally:
            await interrupt.certainly(self._end(logs))

    async def ways(self, slots: Sequence[str]) -> dict[str, Way]:
        """Return the arguments of each slot's relay. A relay has one loopback address for each node."""
        targets = [(node.ip, port) for node in self.nodes.values() for port in await ports_of(node)]
        # Other runs have relays with the same ports, so start at a random address.
        first = secrets.randbelow(1 << 20)
        node_count = len(self.nodes)
        return {
            slot: Way(
                targets,
                aliases={
                    node.ip: loopback(len(node.ip), number)
                    for number, node in enumerate(self.nodes.values(), first + slot_index * node_count)
                },
            )
            for slot_index, slot in enumerate(slots)
        }

    async def _end(self, logs: Callable[[], Path]) -> None:
        """Store the nodes' logs below the folder `logs()`, and remove the machines."""
        try:
            for name, node in self.nodes.items():
                with suppress(HarnessError, OSError):  # a missing log must not hide the verdict, or an earlier error
                    text = await node.read(LOG, tail_bytes=LOG_BYTES)
                    (logs() / name).mkdir(parents=True, exist_ok=True)
                    (logs() / name / LOG).write_bytes(text)
        finally:
            await self._backend.down()


def cluster_of(server: Server | None, seed: int) -> ServerCluster | None:
    """Return a ServerCluster if the server names a system, or else None. Raises the same errors as ServerCluster."""
    return ServerCluster(server, seed) if server and server.system else None


def local_backends(system: ServerSystem) -> list[str]:
    """Return the backends of a system that workers on this machine can use."""
    return [backend for backend in system.backends if backend in LOCAL_BACKENDS]
