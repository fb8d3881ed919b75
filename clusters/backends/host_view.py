"""Plans the read-only view of this machine in which a Docker node runs the user's build; see agent/host_root.py."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.agent.host_root import HOST
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages.project import Project

_NOT_WHOLE: Final = frozenset(
    Path("/", name)
    for name in (
        "",
        "boot",
        "dev",
        "lost+found",
        "media",
        "mnt",
        "proc",
        "run",
        "sys",
        "tmp",
        "var",
        "var/lib",
        "var/tmp",
    )
)
"""These hold devices, other disks, the engine's socket and its containers. A node sees only the build in them."""


class HostView:
    """The folders of this machine that the servers of a project see.

    Args:
        paths: the files that the system has installed.
    """

    def __init__(self, project: Project, paths: Sequence[Path]) -> None:
        self._search_path = project.search_path()
        self._wanted = [*project.visible_paths(), *paths, Path(sys.prefix), Path(sys.base_prefix)]

        on_path = [Path(name) for name in self._search_path.split(os.pathsep) if os.path.isabs(name)]
        needed = [*filter(os.path.isdir, Path("/").iterdir()), *on_path, *self._wanted, project.folder, cache_folder()]
        # For each needed path, mount its topmost ancestor that may be shown as a whole.
        self._sources: set[Path] = set()
        for path in filter(os.path.exists, needed):
            for name in (path, path.resolve()):
                ancestors = [ancestor for ancestor in (name, *name.parents) if ancestor not in _NOT_WHOLE]
                self._sources.update(ancestors[-1:])

    def options(self) -> list[str]:
        """Return the options of `docker run`. Unlike --volume, --mount creates no source that the engine lacks."""
        names = [str(source).replace('"', '""') for source in sorted(self._sources)]
        return [f'--mount=type=bind,readonly,"source={name}","target={HOST}{name}"' for name in names]

    async def enter(self, agent: AgentConnection) -> None:
        """Let a node start its servers in the view of this machine's files.

        Unless the harness runs as root, the servers run as the owner of the cache folder.

        Raises:
            ClusterError: the engine has mounted other folders than those of this machine.
        """
        try:
            await agent.call(
                "use_host",
                inodes={str(source): source.stat().st_ino for source in self._sources},
                wanted=[str(path) for path in self._wanted],
                search_path=self._search_path,
                owned=str(cache_folder().resolve()) if os.getuid() else "",
                user=os.getuid(),
                groups=[os.getgid(), *os.getgroups()],
            )
        except ClusterError as error:
            raise ClusterError(error.message, "use --backend netns, or give the server an `image`") from None
