"""Decides which files of a build go to another machine: an SSH host, a dask worker, or a remote Docker engine.

It sends the description's folder and the files that the description names. Unless they are named, it leaves out hidden
files, logs, stores, virtual environments, and caches such as Cargo's target. It also leaves out an unnamed file or
folder of more than 32 MiB or 5,000 files, except for dask workers. A hidden file may hold secrets or settings, so the
user must list it in `files` or `local_files`, unless it is a tool's, such as .git. SSH hosts and remote engines get a
folder that a compose file mounts as a whole.
"""

from __future__ import annotations

import json
import logging
import os
import re
from collections.abc import Iterable
from fnmatch import fnmatch
from pathlib import Path
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages.project import Project

ENTRY_BYTES_MAX: Final = 32 << 20
ENTRY_FILES_MAX: Final = 5_000
"""A larger file or folder, such as a compiler's output, goes to a node only if the description names it."""
NAMED_MAX: Final = 20
VENV: Final = "pyvenv.cfg"
_MARKERS: Final = (VENV, "CACHEDIR.TAG", "history.jsonl", "latest/history.jsonl", "latest-night", "latest-session")
"""A folder with such an entry is a virtual environment, a compiler's cache, a run or a store."""
_OF_TOOLS: Final = re.compile(
    r"\.((git|hg|svn|clang|prettier|pre-commit|golangci|goreleaser|travis|coverage|readthedocs|rustfmt).*"
    r"|.*(ignore|cache|lint.*|-versions?|\.sw.|\.example|\.sample)"
    r"|ci|circleci|devcontainer|DS_Store|editorconfig|flake8|gradle|hypothesis|idea|keep|mailmap|mvn|[nt]ox|vscode)"
)
"""The hidden files of development tools. No server reads them, so nobody is asked about them."""

_log = logging.getLogger(__name__)


class UnlistedFiles(UsageError):
    """A description does not say whether its hidden files may leave this machine. No test is to blame for that."""


class Shipment:
    """Chooses among the entries of folders, and remembers what it has left out."""

    def __init__(self, project: Project) -> None:
        self._project = project
        self._left_out: set[Path] = set()

    def takes(self, entry: Path) -> bool:
        """Return whether an entry is sent with its folder. If it is not, record it as left out."""
        if entry in self._project.listed or "node_modules" in entry.parent.parts:
            return True
        is_hidden = entry.name.startswith(".")
        if is_hidden or self.is_local(entry) or _is_generated(entry):
            self._left_out.add(entry)
            return False
        return True

    def of_folder(self) -> list[Path]:
        """Return the listed paths and the small entries of the project's folder. No command needs to name them."""
        paths = [*self._project.listed]
        for entry in filter(self.takes, sorted(self._project.folder.iterdir())):
            if _is_small(entry):
                paths.append(entry)
            else:
                self._left_out.add(entry)
        return [path for path in paths if path.exists()]

    def of_named(self, paths: Iterable[Path]) -> list[Path]:
        """Return what to copy for `paths`. A project folder with left-out entries is split into its other parts.

        Installed programs stay complete, with their hidden files.
        """
        project_folders = (self._project.folder, *self._project.listed)
        to_copy = []
        for path in dict.fromkeys(paths):
            is_in_project = any(map(path.is_relative_to, project_folders))
            is_installed = path.is_relative_to(cache_folder()) or any(
                os.path.exists(path / name) for name in (VENV, "conda-meta")
            )
            to_copy += self._parts(path) if is_in_project and not is_installed else [path]
        return to_copy

    def omissions(self, sent: Iterable[Path], receiver: str) -> str:
        """Return a sentence that names what a receiver does not get; "" if it gets everything."""
        names = [self._name(path) for path in self._missing(sent)]
        more = f", and {len(names) - NAMED_MAX} more" if names[NAMED_MAX:] else ""
        return f"not sent to {receiver}: {', '.join(names[:NAMED_MAX])}{more}" if names else ""

    def require_decisions(self, sent: Iterable[Path], receiver: str) -> None:
        """Raise UnlistedFiles if a description says nothing about a hidden file.

        The file may hold a secret, so it must not be sent. It may also hold settings, so the server must not lack it.
        """
        project = self._project
        undecided = []
        for path in self._missing(sent):
            belongs_to_project = path.name.startswith(".env") or any(
                map(path.is_relative_to, (project.folder, *project.listed))
            )
            is_decided = self.is_local(path) or not is_of_build(path)
            if belongs_to_project and path.name.startswith(".") and not is_decided:
                undecided.append(self._name(path))

        if undecided and project.description:
            names = json.dumps(undecided, ensure_ascii=False)
            raise UnlistedFiles(
                f"{project.description} does not say whether {', '.join(undecided)} may go to {receiver}",
                f"in [server], add files = {names} to send that, or local_files = {names} to keep it here",
            )

    def log_omissions(self, sent: Iterable[Path], receiver: str) -> None:
        """Tell the user what a receiver does not get."""
        if omissions := self.omissions(sent, receiver):
            _log.info("%s", omissions)

    def _parts(self, path: Path) -> list[Path]:
        """Return [path] if all of it is sent, and otherwise the largest parts of it that can be copied whole."""
        if not os.access(path, os.R_OK):
            return []
        if not path.is_dir():
            return [path] if path.is_file() else []
        if path.is_symlink() and path.resolve() in (parent.resolve() for parent in path.parents):
            return []  # a cycle

        entries = sorted(path.iterdir())
        taken = [*filter(self.takes, entries)]
        # A symlink stays a link if its whole folder is copied. Otherwise it stands for its target.
        parts = {entry: [entry] if entry.is_symlink() else self._parts(entry) for entry in taken}
        is_complete = [part for entry_parts in parts.values() for part in entry_parts] == entries
        if is_complete:
            return [path]
        parts |= {entry: self._parts(entry) for entry in taken if entry.is_symlink()}
        return [part for entry_parts in parts.values() for part in entry_parts]

    def _missing(self, sent: Iterable[Path]) -> list[Path]:
        """Return the paths that were left out, except those that are in `sent` or contain a sent path."""
        return sorted(self._left_out - {covered for path in sent for covered in (path, *path.parents)})

    def is_local(self, path: Path) -> bool:
        """Return whether `local_files` keeps a path on this machine."""
        return any(fnmatch(self._name(path), os.path.normpath(glob)) for glob in self._project.local)

    def _name(self, path: Path) -> str:
        return os.path.relpath(path, self._project.folder)


def is_of_build(entry: Path) -> bool:
    """Return whether a server may read an entry: it is sent, or else the description must say that it stays here."""
    return not (_is_generated(entry) or _OF_TOOLS.fullmatch(entry.name))


def _is_generated(entry: Path) -> bool:
    """Return whether an entry is a log, a cache, a virtual environment, a run or a store."""
    if entry.suffix == ".log" or (entry.name == "kingslayer" and entry == cache_folder()):
        return True
    return any(os.path.lexists(entry / marker) for marker in _MARKERS)


def _is_small(entry: Path) -> bool:
    paths = (Path(folder, name) for folder, _, names in os.walk(entry) for name in names)
    total_bytes = 0
    for count, path in enumerate(paths if entry.is_dir() else [entry]):
        total_bytes += path.lstat().st_size
        if count > ENTRY_FILES_MAX or total_bytes > ENTRY_BYTES_MAX:
            return False
    return True
