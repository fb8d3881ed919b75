"""The system Redlock: Redis servers that do not know each other, and forget everything when they restart."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import ClassVar, Final

from kingslayer.api.errors import InternalError
from kingslayer.api.protocols import Node
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.redis.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.redis.system import PORT, ask, version_of
from kingslayer.clusters.systems.shared.upgrades import UpgradeSystem

SERVING_TIMEOUT_S: Final = 20.0


class Redlock(UpgradeSystem):
    """Independent Redis servers, as the algorithm Redlock asks for; five are usual."""

    name = "redlock"
    title = "Redlock"
    info = SystemInfo(
        summary="Redlock: locks that a majority of independent Redis servers grants, in memory only",
        versions=VERSIONS,
        clients_ask_all=True,
    )
    oldest = OLDEST
    program = PROGRAM
    clients: ClassVar = {"lock": "RedlockLock"}
    port = PORT
    extra = "redis"

    def _install(self) -> Installed:
        return install(self.version)

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System."""
        self.nodes = nodes
        self.commands = {node.name: self._command(node) for node in nodes}
        await asyncio.gather(*(self.start(node) for node in nodes))
        await self.wait(nodes, self.ready, "serve", SERVING_TIMEOUT_S)

    async def ready(self, node: Node) -> bool:
        """Say whether the server answers."""
        try:
            await ask(node.ip, PORT, "INFO server")
        except OSError:
            return False
        return True

    async def running_version(self, node: Node) -> str:
        """See HasUpgrades."""
        return await version_of(node)

    def address(self, node: Node) -> str:
        """Return the addresses of all servers, with commas between: a client of Redlock asks all of them.

        The address of `node` is taken from the argument, because it may be that of a proxy.
        """
        if not self.nodes:
            raise InternalError("Redlock: the addresses of its servers are not known before the cluster has booted")
        return ",".join(f"{(node if peer.name == node.name else peer).ip}:{PORT}" for peer in self.nodes)

    def _command(self, node: Node) -> list[str]:
        flags = {"bind": node.ip, "port": PORT, "protected-mode": "no", "save": "", "appendonly": "no"}
        return [*self.installed.command, *(word for name, value in flags.items() for word in (f"--{name}", str(value)))]
