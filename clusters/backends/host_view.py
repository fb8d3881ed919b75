"""Plans the view of this machine in which a Docker node runs the user's build; see agent/host_root.py."""

from __future__ import annotations

import glob
import json
import logging
import os
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.agent.host_root import HOST
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages.places import MixedFolders, is_of_the_machine, real
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.packages.shipment import ENTRY_FILES_MAX, NAMED_MAX, Shipment
from kingslayer.clusters.packages.visible_files import OpenFiles, VisibleFiles

_NOT_FOUND: Final = re.compile(
    r"no ?such ?file|not ?found|not exist|ENOENT|missing|(cannot|can't|could not|unable to|failed to) "
    r"(open|find|access|read|load|cd)",
    re.IGNORECASE,
)
_PLACE_IN_SOURCE: Final = re.compile(r"/[^\s:'\"]{1,300}+:\d+")
"""Go and Rust log where an error was raised, as in "/go/pkg/db.go:12: record not found"."""
_QUOTED_PATH: Final = re.compile(r"""['"`](/[^'"`]+)""")
_BARE_PATH: Final = re.compile(r"""(?<![\w./])/[^\s'"`:,;()\[\]\\]*[\w/]""")
_MISSING_NAME: Final = re.compile(r"""(?:No module named|(?i:cannot find|no such file)[^'"`]*) ['"`]([\w./-]+)['"`]""")

_log = logging.getLogger(__name__)


class HostView:
    """The folders of this machine that the servers of a project see.

    Args:
        paths: the files that the system has installed.
        is_open: the servers see the user's other files, too.
    """

    def __init__(self, project: Project, paths: Sequence[Path], *, is_open: bool = False) -> None:
        self.is_open = is_open
        self._project = project
        self._search_path = project.search_path()
        self._files = OpenFiles(project, paths) if is_open else VisibleFiles(project, paths)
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
        for path in self._missed_paths(output):
            return f"Docker nodes do not see {path}. If the server needs it, {self.how_to_grant([path])}"
        return ""

    def advice_for(self, output: str) -> str:
        """Return how to grant what a server has missed. Without a path in its output, guess among the neighbours."""
        paths = [*dict.fromkeys(self._missed_paths(output))] or self._neighbours_named_in(output)
        return self.how_to_grant(paths[:NAMED_MAX] or ["/path/to/file"])

    def _missed_paths(self, output: str) -> Iterator[str]:
        for line in dict.fromkeys(output.splitlines()):
            if "/" not in line or not _NOT_FOUND.search(line):
                continue
            message = _PLACE_IN_SOURCE.sub("", line)
            for name in (*_QUOTED_PATH.findall(message), *_BARE_PATH.findall(message)):
                if self._lacks(Path(name)):
                    yield os.path.normpath(name)

    def _neighbours_named_in(self, output: str) -> list[str]:
        """Return the hidden folders beside the repository that have a module or file that the output calls missing."""
        around = MixedFolders().repository_of(real(self._project.folder)).parent
        found: list[Path] = []
        for name in _MISSING_NAME.findall(output):
            last = os.path.basename(name)
            for pattern in (last, f"{last}.*", f"*/{last}", f"*/{last}.*") if last.strip(".") else ():
                found += [around / Path(match).parts[0] for match in glob.glob(pattern, root_dir=around)]
        return sorted({str(path) for path in found if self._lacks(path)})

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
        writable = self._files.writable
        options = []
        for source in sorted(self._sources):
            name = str(source).replace('"', '""')
            access = "" if source in writable else "readonly,"
            options.append(f'--mount=type=bind,{access}"source={name}","target={HOST}{name}"')
        return options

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
                writable=[str(path) for path in self._files.writable],
                wanted=[str(path) for path in self._wanted],
                search_path=self._search_path,
                owned=str(self._owned) if os.getuid() else "",
                user=os.getuid(),
                groups=[os.getgid(), *os.getgroups()],
            )
        except ClusterError as error:
            raise ClusterError(error.message, "use --backend netns, or give the server an `image`") from None
