"""The steps of a boot that only a Compose file has: one-shot services, the nodes' order, and shared folders.

A *preparer* is a one-shot service that seems only to prepare files. An *unprivileged* boot is the fallback if a start
as under Docker fails: all servers run as the node's user, and writable mounts start empty.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.nodes import Node
from kingslayer.clusters.systems.described.compose import SHARING_HINT
from kingslayer.clusters.systems.described.compose_servers import ComposeServers
from kingslayer.clusters.systems.described.health_checks import HealthCheck
from kingslayer.clusters.systems.described.services import run_to_end, until_ready
from kingslayer.clusters.systems.described.starter import Starter

if TYPE_CHECKING:
    from kingslayer.clusters.backends.remote_node import RemoteNode

_NO_STATE: Final = re.compile(r"\.(pyc|log|pid)\Z|(\A|/)logs?/")
"""Matches the files that a server may write to a shared folder without harm: bytecode, logs and pid files."""


class ComposeBoot:
    """The boot of the services of a Compose file on some machines. The first machine is a node."""

    def __init__(self, servers: ComposeServers, starter: Starter, machines: Sequence[Node]) -> None:
        self._servers = servers
        self._file = servers.file
        self._starter = starter
        self._machines = machines
        self._services = {machine: name for machine, (name, _) in self._file.assignments(machines).items()}

    async def run_once(self, name: str, node: Node, limit_s: float) -> None:
        """Run a one-shot service on a node, keep the files that it leaves for others, and wipe the node.

        Raises:
            ClusterError: it fails, and is not optional.
        """
        launch = self._servers.launch_once(name, self._machines)
        try:
            await run_to_end(self._starter, node, launch, f"{self._file.where}: {name}", limit_s)
            for volume in self._file.handed_over(name):
                # Of a mounted host folder, keep only the changes: the other services mount that folder too.
                files = await cast("RemoteNode", node).files_in(volume.target, only_changed=volume.is_mounted)
                self._servers.prepared |= {Path(volume.source, path): file for path, file in files.items()}
        except ClusterError as error:
            # A service that only calls chown fails on nodes with one user, which do not need it.
            if not (name in self._file.preparers or self._file.is_optional(name, self._file.used)):
                raise
            logging.getLogger(__name__).warning("warning: %s; the boot goes on without it", error.message)
        await node.wipe()

    def waves(self, nodes: Sequence[Node]) -> list[list[Node]]:
        """Return the nodes in groups. Each group starts after the ones before it.

        The groups follow `depends_on`. The unprivileged fallback does not imitate Docker, and starts all nodes at once.
        """
        if self._starter.is_unprivileged:
            return [[*nodes]]
        return [[node for node in nodes if self._services[node.name] in wave] for wave in self._file.waves()]

    async def await_health(self, node: Node, limit_s: float) -> None:
        """Wait for a node's health check, if another service depends on the node being healthy.

        Raises:
            ClusterError: the server exits, or is not healthy in time.
        """
        name = self._services[node.name]
        if not self._file.is_awaited(name):
            return
        if check := self._servers.health_check(name):
            await until_ready(node, partial(_why_unhealthy, check, node), f"{self._file.where}: {name}", limit_s, check)

    async def refuse_shared_state(self) -> None:
        """Raise UsageError if a server has stored something in its copy of a mount that Docker would share."""
        shared = self._file.shared(Counter(self._services.values()))
        for name, volume in shared:
            if not volume.is_mounted or volume.is_for_logs:
                continue
            if self._starter.is_unprivileged and volume.may_hold_data:  # it starts empty, so it can only be for state
                what = f"{shared[name, volume]} to {volume.source}, which an unprivileged server gets empty"
                raise UsageError(f"{self._file.where}: {what}", SHARING_HINT)
            for node in (machine for machine in self._machines if self._services.get(machine.name) == name):
                for path in await cast("RemoteNode", node).written(volume.target):
                    if not _NO_STATE.search(path):
                        what = f"{name} has written to {Path(volume.source, path)}, but nodes cannot share files"
                        raise UsageError(f"{self._file.where}: {what}", SHARING_HINT)


async def _why_unhealthy(check: HealthCheck, node: Node) -> str:
    """Run a health check once, and return why it failed; "" if it passed."""
    try:
        await check.require(node)
    except OSError as error:
        return str(error)
    return ""
