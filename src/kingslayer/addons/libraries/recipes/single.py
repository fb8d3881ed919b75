"""A System with one node, which runs a user's command or PostgreSQL. Without a server, the node is idle."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, Final, cast

from kingslayer.addons.libraries.shared.server import FOLDER, Server
from kingslayer.addons.libraries.shared.server_nodes import POLL_S, SETUP_S
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Node
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.systems.described import postgres
from kingslayer.clusters.systems.described.keys import ServiceTable
from kingslayer.clusters.systems.shared.server import LOG, log_tail, write_files
from kingslayer.nemesis.schedule.run_plan import CONNECTIONS, GROUPS

PORT: Final = 7000
"""The value of {port}. Each node has a network of its own, so it is free."""


class IdleNode:
    """A run needs a node, even if no client talks to it."""

    info = SystemInfo()
    version = "1"
    backends = ("netns", "docker")
    logs = (LOG,)

    def __init__(self, version: str, options: Mapping[str, Any]) -> None:
        """Ignore the arguments: there are no versions and no options."""

    async def install(self) -> Sequence[Path]:
        """See System."""
        return []

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System."""
        if len(nodes) != 1:
            raise UsageError(f"these Workers have no cluster, but the run has {len(nodes)} nodes", "ask for 1 node")
        await self._prepare(nodes[0])
        await self.start(nodes[0])

    async def _prepare(self, node: Node) -> None:
        """Fill the node's folder before the first start."""

    async def start(self, node: Node) -> None:
        """See System."""
        await node.start(["sleep", "infinity"])

    async def ready(self, node: Node) -> bool:
        """See System."""
        return await node.state() == "running"


class CommandServer(IdleNode):
    """The server that `Server(command=…)` starts."""

    info = SystemInfo(survives=("kill", "pause", *GROUPS[CONNECTIONS]))
    server: ClassVar[Server]

    def __init__(self, version: str, options: Mapping[str, Any]) -> None:
        self.port = self.server.address_with(PORT).port
        self._here = Path(self.server.cwd or ".").resolve()
        self._init = self._with_full_paths(self.server.init_with(PORT, f"{FOLDER}/data"))
        self._start = self._with_full_paths(self.server.command_with(PORT, f"{FOLDER}/data"))

    @property
    def project(self) -> Project:
        """What the node needs of this machine."""
        return Project(self._here, programs=[*self._init[:1], *self._start[:1]], words=[*self._init, *self._start])

    async def install(self) -> Sequence[Path]:
        """Return the files that the commands name."""
        return [Path(word) for word in (*self._init, *self._start) if word.startswith("/") and Path(word).exists()]

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System."""
        await super().boot(nodes)
        node = nodes[0]
        end_s = asyncio.get_running_loop().time() + SETUP_S
        while not await self.ready(node):
            if await node.state() == "dead":
                raise ClusterError("the server has ended", await log_tail(node))
            if asyncio.get_running_loop().time() > end_s:
                hint = "it has a network of its own, so let it listen on 0.0.0.0"
                raise ClusterError(f"the server accepts no connections at {node.ip}:{self.port}", hint)
            await asyncio.sleep(POLL_S)

    async def _prepare(self, node: Node) -> None:
        await node.run(["mkdir", "-m", "700", f"{node.folder}/data"])
        if self._init:
            code, output = await node.run(_on(node, self._init), timeout_s=SETUP_S)
            if code:
                raise ClusterError(f"the server's `init` command failed: {output.strip()}")

    async def start(self, node: Node) -> None:
        """See System."""
        await node.start(_on(node, self._start))

    async def ready(self, node: Node) -> bool:
        """Return whether the server accepts a connection."""
        try:
            _, writer = await asyncio.open_connection(node.ip, self.port)
        except OSError:
            return False
        writer.close()
        return True

    def _with_full_paths(self, words: Sequence[str]) -> list[str]:
        """Return a command that finds the user's files, although it runs in the node's folder."""
        return [str(self._here / word) if os.path.isfile(self._here / word) else word for word in words]


class Postgres(CommandServer):
    """The PostgreSQL of this machine, as a description's service runs it."""

    def __init__(self, version: str, options: Mapping[str, Any]) -> None:
        table = ServiceTable(options=dict(self.server.options))
        self._service = cast(Any, postgres.spelled_out(table, "Server"))
        self.port = int(postgres.port_of(table))
        self._here = Path.cwd()
        self._init = self._service.init
        self._start = self._service.start

    async def _prepare(self, node: Node) -> None:
        await write_files(node, self._service.config)
        await super()._prepare(node)

    async def ready(self, node: Node) -> bool:
        """Return whether the server has finished its recovery."""
        code, _ = await node.run(_on(node, self._service.ready))
        return code == 0


def _on(node: Node, words: Sequence[str]) -> list[str]:
    return [word.replace(FOLDER, node.folder).replace("{ip}", node.ip) for word in words]
