"""The system Kubernetes: an API server on each node, which keeps its objects in the etcd member beside it."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property
from pathlib import Path
from typing import Any, ClassVar, Final

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.clusters.systems.etcd.member_changes import members_of
from kingslayer.clusters.systems.kubernetes import settings
from kingslayer.clusters.systems.kubernetes.connection import TOKEN, Connection
from kingslayer.clusters.systems.kubernetes.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.shared.server import LOG, ServerSystem, write_files

API_PORT: Final = 6443

READY_TIMEOUT_S: Final = 120.0
ASK_TIMEOUT_S: Final = 1.0
ASK_AGAIN_S: Final = 0.2
"""A question costs a TLS handshake, and a server that starts needs the processor."""

_THEN_END_PARENT: Final = '"$@"; kill "$PPID"'
"""Nothing would start an etcd again that ends by itself. So it takes the API server along, and the node is dead."""


class Kubernetes(ServerSystem):
    """The control plane as kubeadm stacks it, without kubelets, scheduler and controllers.

    Each API server knows only the etcd member of its node. Faults hit both, and the leader is that of etcd.
    """

    name = "kubernetes"
    title = "Kubernetes"
    info = SystemInfo(
        summary="Kubernetes: API servers on etcd; updates by resourceVersion, Lease objects and watches",
        versions=VERSIONS,
        options={"reads": ("most-recent", "any")},
        log_excuses=(*Etcd.info.log_excuses, "killing connection/stream"),
        stops_by_design=True,  # an API server exits if its etcd has no quorum for some time after the start
    )
    oldest = OLDEST
    program = PROGRAM
    clients: ClassVar = {"register": "KubernetesRegister", "election": "KubernetesElection", "watch": "KubernetesWatch"}
    port = API_PORT

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        if options.get("image"):
            hint = "copy kube-apiserver out of the image, and give it as --binary"
            raise UsageError(
                "Kubernetes cannot run from an image, because the API server needs etcd, "
                "which the image does not contain",
                hint,
            )
        super().__init__(version, options)

    @cached_property
    def _etcd(self) -> Etcd:
        return Etcd(_etcd_version())

    def _install(self) -> Installed:
        return install(self.version)

    async def install(self) -> Sequence[Path]:
        """See System."""
        return [*self.installed.paths, *await self._etcd.install()]

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System."""
        etcd = self._etcd
        token = secrets.token_hex(8)
        self.nodes = nodes
        etcd.nodes = nodes
        members = {node.name: node.ip for node in nodes}
        for node in nodes:
            etcd.commands[node.name] = etcd.command(node, members, token)
            arguments = settings.arguments(node.folder, node.ip, API_PORT, f"http://{etcd.address(node)}")
            self.commands[node.name] = [*self.installed.command, *arguments]
            await write_files(node, {settings.TOKENS: settings.tokens(TOKEN)})
            await self.start(node)
        await self.wait(nodes, self._ready_soon, "become ready", READY_TIMEOUT_S)
        etcd.node_names = etcd.names_of(await members_of(nodes[0]))

    async def start(self, node: Node) -> None:
        """Start the API server, with etcd beside it. If etcd exits, its shell kills the API server too."""
        etcd = ["sh", "-c", _THEN_END_PARENT, "etcd", *self._etcd.commands[node.name]]
        await node.start(self.commands[node.name], log=LOG, beside=etcd)

    async def ready(self, node: Node) -> bool:
        """Say whether the API server is ready, and can do a consistent read now."""
        connection = Connection(self.address(node))
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(ASK_TIMEOUT_S):
                    return await connection.serves()
            return False
        finally:
            await connection.close()

    async def _ready_soon(self, node: Node) -> bool:
        """Pause for ASK_AGAIN_S, and then return whether the node is ready."""
        await asyncio.sleep(ASK_AGAIN_S)
        return await self.ready(node)

    async def status(self, node: Node) -> NodeStatus:
        """Ask the node's etcd. API servers have no leader.

        Raises:
            OSError: it does not answer in time.
        """
        return await self._etcd.status(node)


@answered_by_caller
@cache
def _etcd_version() -> str:
    return Etcd().obtainable().version
