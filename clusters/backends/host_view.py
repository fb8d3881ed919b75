"""Plans the read-only view of this machine in which a Docker node runs the user's build; see agent/host_root.py."""

from __future__ import annotations

import json
import logging
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.agent.host_root import HOST
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages.places import is_of_the_machine, real
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.packages.shipment import ENTRY_FILES_MAX, NAMED_MAX, Shipment
from kingslayer.clusters.packages.visible_files import VisibleFiles

_NOT_FOUND: Final = re.compile(
    r"no ?such ?file|not ?found|not exist|ENOENT|missing|(cannot|can't|could not|unable to|failed to) "
    r"(open|find|access|read|load|cd)",
    re.IGNORECASE,
)
_PLACE_IN_SOURCE: Final = re.compile(r"/[^\s:'\"]{1,300}+:\d+")
"""Go and Rust log where an error was raised, as in "/go/pkg/db.go:12: record not found"."""
_QUOTED_PATH: Final = re.compile(r"""['"`](/[^'"`]+)""")
_BARE_PATH: Final = re.compile(r"""(?<![\w./])/[^\s'"`:,;()\[\]\\]*[\w/]""")

_log = logging.getLogger(__name__)


class HostView:
    """The folders of this machine that the servers of a project see.

    Args:
        paths: the files that the system has installed.
    """

    def __init__(self, project: Project, paths: Sequence[Path]) -> None:
        self._project = project
        self._search_path = project.search_path()
        self._files = VisibleFiles(project, paths)
        wanted = [*project.visible_paths(), *paths, Path(sys.prefix), Path(sys.base_prefix)]
        self._wanted = [path for path in wanted if not self._files.hides(path)]

        # This empty folder tells a node which number the engine gives to the user.
        self._owned = cache_folder().resolve() / "owner"
        self._owned.mkdir(exist_ok=True)
        self._sources = [*self._files.mounts, self._owned]

    def warn_of_gaps(self) -> None:
        """Warn if the server sees only a part of the project's folder. It might use defaults without a word."""
        folder = self._project.folder
        if self._files.hides(folder):
            _log.warning(
                "warning: %s also holds files that are not the project's, so a server in Docker sees only a part of "
                "it. Give the project a folder of its own, or %s",
                folder,
                self.how_to_grant(["/path/to/file"]),
            )
        elif links := self._broken_links():
            _log.warning(
                "warning: a server in Docker cannot follow links that leave the repository. If it needs them, %s",
                self.how_to_grant(links[:NAMED_MAX]),
            )

    def _broken_links(self) -> list[str]:
        """Return the links in the project whose targets are hidden. In a large project, only the upper ones."""
        shipment = Shipment(self._project)
        links = []
        entries = sorted(self._project.folder.iterdir())
        for entry in entries:  # the list grows
            if os.path.islink(entry):
                if self._files.hides(entry) and not shipment.is_local(entry):
                    links.append(str(entry.relative_to(self._project.folder)))
                continue
            is_source_folder = os.path.isdir(entry) and shipment.takes(entry)
            if is_source_folder and len(entries) < ENTRY_FILES_MAX:
                entries += sorted(entry.glob("*"))
        return links

    def missed_in(self, output: str) -> str:
        """Return a sentence about the first hidden path that a server's output calls missing; "" if there is none."""
        for line in dict.fromkeys(output.splitlines()):
            if "/" not in line or not _NOT_FOUND.search(line):
                continue
            message = _PLACE_IN_SOURCE.sub("", line)
            for name in (*_QUOTED_PATH.findall(message), *_BARE_PATH.findall(message)):
                if self._lacks(Path(name)):
                    path = os.path.normpath(name)
                    return f"Docker nodes do not see {path}. If the server needs it, {self.how_to_grant([path])}"
        return ""

    def _lacks(self, path: Path) -> bool:
        """Return whether this machine has a path, and a node has nothing there."""
        if not self._files.hides(path) or is_of_the_machine(real(path)):
            return False
        is_top_level = len(path.parts) == 2  # more likely a URL, as in "GET /data: not found"
        return not is_top_level and not any(source.is_relative_to(path) for source in self._sources)

    def how_to_grant(self, paths: Sequence[str]) -> str:
        """Return the advice that makes paths visible."""
        names = json.dumps(paths, ensure_ascii=False)
        if self._project.description:
            return f"add files = {names} to [server] in {self._project.description}"
        return f"add {names} to the paths that the system's `install` returns"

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
                links={str(link): target for link, target in self._files.links.items()},
                wanted=[str(path) for path in self._wanted],
                search_path=self._search_path,
                owned=str(self._owned) if os.getuid() else "",
                user=os.getuid(),
                groups=[os.getgid(), *os.getgroups()],
            )
        except ClusterError as error:
            raise ClusterError(error.message, "use --backend netns, or give the server an `image`") from None
