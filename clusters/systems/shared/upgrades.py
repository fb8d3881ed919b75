"""The base class of systems whose nodes can change to the next version during a run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

from kingslayer.clusters.systems.shared.server import LOG, Installed, ServerSystem
from kingslayer.protocols import Node


class UpgradeSystem(ServerSystem):
    """Implements HasUpgrades, except `running_version`. The new version gets the configuration of the old one.

    A node may go back only between two patch releases, such as 3.5.1 and 3.5.16, which have the same formats.
    """

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        self.next_version = [*self.versions, ""][self.versions.index(self.version) + 1]
        self.may_go_back = self.next_version.split(".")[:2] == self.version.split(".")[:2]
        self.upgraded: set[str] = set()

    @cached_property
    def _next(self) -> Installed:
        return type(self)(self.next_version).installed

    async def install_next(self) -> Sequence[Path]:
        """See HasUpgrades."""
        return self._next.paths

    async def start(self, node: Node) -> None:
        """See System."""
        if node.name not in self.upgraded:
            await super().start(node)
            return
        arguments = self.commands[node.name][len(self.installed.command) :]
        await node.start([*self._next.command, *arguments], env=self._next.environment, log=LOG)
