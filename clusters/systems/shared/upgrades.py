"""The base class of systems whose nodes can change to the next version during a run."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import Node
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.shared.choices import numbers
from kingslayer.clusters.systems.shared.server import ServerSystem, require_on_node


class UpgradeSystem(ServerSystem):
    """Implements HasUpgrades, except `running_version`. The new version gets the configuration of the old one.

    The next version is the option `upgrade_to`: a release, a binary or an image. Without it, a release is followed by
    the next one of `versions`. A node may go back only between two patch releases, such as 3.5.1 and 3.5.16, which have
    the same formats.
    """

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        self.upgraded: set[str] = set()
        later_versions = [version for version in self.versions if numbers(version) > numbers(self.version)]
        self.next_version = later_versions[0] if later_versions and self.can_upgrade_to(later_versions[0]) else ""

        if target := options.get("upgrade_to"):
            self._next = self._successor(target)
            self.next_version = self._next.version
            self.builds |= {f"next {kind}": digest for kind, digest in self._next.builds.items()}
            if not self.can_upgrade_to(self.next_version):
                what = f"{self.title} {self.version} does not support a rolling upgrade to {self.next_version}"
                raise UsageError(
                    what,
                    f"start from the release series just before {self.next_version}, "
                    "or choose another version with --upgrade-to",
                )

        # Only releases with the same major and minor version allow a downgrade.
        self.may_go_back = bool(self.next_version) and numbers(self.next_version)[:2] == numbers(self.version)[:2]

    def can_upgrade_to(self, version: str) -> bool:
        """Return whether upstream supports this upgrade. A crash after an unsupported one would not be a bug."""
        return numbers(version)[:2] >= numbers(self.version)[:2]

    def _successor(self, wanted: str) -> Self:
        """Return an instance of this system for the value of --upgrade-to: a version, a binary or an image."""
        if re.fullmatch(self.program.version, wanted):
            return type(self)(wanted)
        is_file = wanted.startswith((".", "/", "~")) or os.path.exists(wanted)
        return type(self)("", {"binary" if is_file else "image": wanted})

    @cached_property
    def _next(self) -> Self:
        return type(self)(self.next_version)

    async def install_next(self) -> Sequence[Path]:
        """See HasUpgrades."""
        return self._next.installed.paths

    async def choose_version(self, node: Node, version: str) -> None:
        """See ServerSystem."""
        if version == self.version:
            self.upgraded.discard(node.name)
            return
        if version != self.next_version:
            what = f"this session has no {self.title} {version}"
            raise UsageError(what, f"run pytest with --cluster-upgrade-to={version}")
        await require_on_node(node, await self.install_next(), version)
        self.upgraded.add(node.name)

    def installed_on(self, node: Node) -> Installed:
        """Return the next version for a node that was upgraded."""
        return self._next.installed if node.name in self.upgraded else self.installed
