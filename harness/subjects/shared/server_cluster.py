"""The server behind a library as a cluster of a shipped system, so that the library meets failovers."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from pkgutil import resolve_name
from typing import Final, cast

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.api.protocols import HasStatus, Node, System
from kingslayer.clusters.backends.choice import choose_backend
from kingslayer.clusters.relay.addresses import loopback, ports_of
from kingslayer.clusters.relay.links import Way
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.shared.server import LOG, ServerSystem
from kingslayer.harness.run.store import LOG_BYTES
from kingslayer.harness.signals import interrupt
from kingslayer.harness.subjects.shared.server import LOCAL_BACKENDS, Server
from kingslayer.nemesis import parts_for
from kingslayer.nemesis.targets import leader_in
from kingslayer.platforms.needs import require_linux

RECOVER_S: Final = 90.0
ANSWER_S: Final = 2.0
"""A node that takes longer to say whether it serves does not."""


class ServerCluster:
    """The nodes of a shipped system. It must be made before the event loop, because a backend may move the process.

    Raises:
        UsageError: there is no such system, version or option.
        ClusterError: no backend works, or the system cannot be installed.
    """

    def __init__(self, server: Server, seed: int) -> None:
        require_linux("a cluster as the server of a library")
        self.system = built_in_system(server, seed)
        self._names = server.node_names
        self.nodes: Mapping[str, Node] = {}
        self._backend = choose_backend(server.backend, cast(System, self.system), secrets.token_hex(4))
        if self.system.boots_with_client and (missing := self.system.missing_client()):
            raise missing
        self.system = self.system.obtainable()
        self._paths = interrupt.run(self.system.install())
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
            self.nodes = {node.name: node for node in nodes}
            await cast(System, self.system).boot(nodes)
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

    async def leader(self) -> str | None:
        """Return the node that leads; None if none does, or the system does not tell."""
        if not isinstance(system := self.system, HasStatus):
            return None
        return leader_in(await asyncio.gather(*map(system.status, self.nodes.values()), return_exceptions=True))

    async def serves(self) -> bool:
        """Return whether all nodes serve now."""
        asked = (asyncio.wait_for(self.system.ready(node), ANSWER_S) for node in self.nodes.values())
        return all(answer is True for answer in await asyncio.gather(*asked, return_exceptions=True))

    async def recovered(self) -> None:
        """Wait until all nodes serve. Until then, a library cannot be blamed for a lock that nobody gets.

        Raises:
            ClusterError: one does not.
        """
        await self.system.wait(self.nodes.values(), self.system.ready, "serve again after the fault", RECOVER_S)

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


def built_in_system(server: Server, seed: int) -> ServerSystem:
    """Validate and instantiate the built-in system that a Server names, restricted to local backends."""
    name, _, version = server.system.partition(":")
    if name not in SYSTEMS or not issubclass(system_class := resolve_name(SYSTEMS[name]), ServerSystem):
        known = (system_name for system_name, path in SYSTEMS.items() if issubclass(resolve_name(path), ServerSystem))
        raise UsageError(
            f"the server's `system` is {name!r}, which is not a built-in system that can be used here: choose "
            f"from {', '.join(known)}"
        )
    if unknown := [option for option in server.options if option not in system_class.info.options]:
        raise UsageError(f"{name} has no option {unknown[0]!r}: choose from {', '.join(system_class.info.options)}")
    if server.nodes < system_class.info.nodes_min:
        raise UsageError(
            f"{name} needs at least {system_class.info.nodes_min} nodes, but the server has nodes={server.nodes}"
        )
    system: ServerSystem = system_class(version, {"seed": seed, **server.options})
    system.backends = [backend for backend in system.backends if backend in LOCAL_BACKENDS]
    return system
