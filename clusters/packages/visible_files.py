"""Decides which files of this machine a server in Docker sees.

The server runs as the user, so it can read each file and connect to each socket that it sees. But a file that it
misses may change the build: the shell then takes the next `python3` on the PATH, and the loader the next library.

It sees these, read-only:

- /usr, /etc, the loader's library folders, and the packages of Nix, Guix and Snap.
- The repository around the description, or else the description's folder. A home or a folder such as /tmp never counts
  as one: the server then gets only the named files and that folder's Python modules. That gets a warning, and so does a
  link that leaves the repository, unless `files` or `local_files` lists it.
- The programs on the PATH with their libraries: ~/.cargo/bin, but not the rest of ~/.cargo. Their settings and keys
  stay hidden, except for a JDK's security policy and logging defaults, and conda's root certificates.
- The tools that its commands and scripts name, with their conf, ssl, share and include.
- Its interpreter or toolchain, also under pyenv, uv, conda or rustup, with its virtual environment and editable
  packages.
- `files`, and the paths in commands, `env` and `config`. A socket, a path below /run, or a file directly in /tmp must
  be in `files`.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages.binaries import libraries_of
from kingslayer.clusters.packages.called_programs import programs_called
from kingslayer.clusters.packages.environments import (
    editable_sources,
    installation_of,
    modules_in,
    virtual_environment_of,
)
from kingslayer.clusters.packages.places import MixedFolders, is_of_the_machine, real
from kingslayer.clusters.packages.project import Project

_SYSTEM: Final = (
    "/usr", "/etc", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/nix/store", "/gnu/store", "/snap",
)  # fmt: skip
_LIBRARIES: Final = ("lib", "lib64", "libexec")
_OF_HOMEBREW: Final = ("Cellar", "opt")
_OF_ANY_TOOL: Final = (*_LIBRARIES, *_OF_HOMEBREW, "pyvenv.cfg")
_OF_A_USED_TOOL: Final = ("bin", *_OF_ANY_TOOL, "conf", "include", "share", "ssl")
_STOCK_FILES: Final = (
    "conf/security/java.security", "conf/security/java.policy", "conf/security/policy", "conf/logging.properties",
    "ssl/cacert.pem",
)  # fmt: skip
"""A JDK's security policy and conda's public root certificates. A compiled server may start such a tool unnoticed."""
_OF_A_VERSION_MANAGER: Final = ("bin", "libexec", "plugins", "pyenv.d", "rbenv.d", "version")
_VERSIONS_BEHIND_SHIMS: Final = ("versions/*", "installs/*/*")
_NEVER_OPENED: Final = (
    "/boot", "/dev", "/proc", "/run", "/sys", "/var/lib/containerd", "/var/lib/containers", "/var/lib/docker",
    "/var/lib/kingslayer",
)  # fmt: skip
"""Devices, the sockets and containers of the engine, and the place of a node's own folder."""
_SCRATCH: Final = (Path("/tmp"), Path("/var/tmp"))  # noqa: S108
_SHEBANG_BYTES_MAX: Final = 256
_SCRIPT_BYTES_MAX: Final = 1 << 16
_BIN_FOLDER: Final = re.compile(rb"""(?<=[\s=:'"])/[^\s=:'"$]+/bin\b""")


class VisibleFiles:
    """The system's programs and libraries, a project's repository and toolchain, and what its description names.

    Args:
        paths: the files that the system has installed.
    """

    def __init__(self, project: Project, paths: Sequence[Path]) -> None:
        self._mixed = MixedFolders()
        self._search_path = project.search_path()
        self._granted = {real(path) for path in (project.listed if project.description else paths)}
        self._shown: set[Path] = set()
        self._links: dict[Path, str] = {}
        self._programs: set[Path] = set()
        self._search_folders: set[Path] = set()
        self._used_folders: list[Path] = []

        for name in (*_SYSTEM, *_library_folders(), sys.prefix, sys.base_prefix):
            self._add(Path(name))
        self._add_repository(project.folder)

        for path in (*paths, *project.listed, *filter(_is_input, project.named)):
            self._add_named(path)
        # A start script often calls Python.
        for name in (*project.programs, "python3"):
            self._add_command(name, project.folder)
        if not project.description:
            self._add_program(Path(sys.executable))

        on_path = [Path(name) for name in self._search_path.split(os.pathsep) if os.path.isabs(name)]
        sources = [*paths, *project.listed, *project.named, *sorted(self._programs), *project.sources]
        for program in programs_called(project.words, sources, [*self._used_folders, *on_path]):
            self._add_used_tool(program)
        for folder in on_path:
            self._add_search_folder(folder)

    @property
    def mounts(self) -> list[Path]:
        """The real paths that are shown with all that is in them. None lies in another."""
        return sorted(path for path in self._shown if not self._is_mounted(path.parent))

    @property
    def links(self) -> dict[Path, str]:
        """The targets of the symbolic links that lead to the mounts, but lie outside of them."""
        return {link: target for link, target in self._links.items() if not self._is_mounted(link)}

    @property
    def writable(self) -> list[Path]:
        """The mounts to which the server may write."""
        return []

    def hides(self, path: Path) -> bool:
        """Return whether this machine has a path, but the server does not see it, or sees only a part of it."""
        if not os.path.exists(path):
            return False
        has_links = all(link in self._links or self._is_mounted(link) for link in _links_to(path))
        return not (has_links and self._is_mounted(real(path)))

    def _is_mounted(self, path: Path) -> bool:
        return path in self._shown or not self._shown.isdisjoint(path.parents)

    def _add(self, path: Path) -> None:
        """Show a path, with the links that lead to it. Of a mixed folder, show only programs and libraries."""
        if not os.path.exists(path):
            return
        self._links |= _links_to(path)
        path = real(path)
        if is_of_the_machine(path) or self._is_mounted(path):
            return

        if path in self._granted:
            self._shown.add(path)
        elif path in self._mixed:
            if os.path.isdir(path / "bin"):  # it is the prefix of an installation, as ~/.local can be
                self._add_programs_in(path / "bin")
                self._add_parts(path, _LIBRARIES)
        elif any(home.is_relative_to(path) for home in self._mixed.homes):  # as with /usr/home
            self._add_entries([entry for entry in _entries(path) if entry not in self._mixed])
        elif os.path.isdir(path / "conda-meta"):  # its .condarc may have the tokens of channels
            self._add_entries([entry for entry in _entries(path) if "condarc" not in entry.name])
        else:
            self._shown.add(path)

    def _add_entries(self, entries: Sequence[Path]) -> None:
        """Show entries of a real folder as a mount of that folder would: a link does not bring its target."""
        for entry in entries:
            if os.path.islink(entry):
                self._links[entry] = os.readlink(entry)
            else:
                self._add(entry)

    def _add_parts(self, folder: Path, names: Sequence[str]) -> None:
        for name in names:
            if real(folder / name) not in self._mixed:
                self._add(folder / name)

    def _add_repository(self, folder: Path) -> None:
        self._links |= _links_to(folder)
        folder = real(folder)
        if folder in self._mixed:
            self._add_entries(modules_in(folder))
            self._add_environment(folder / ".venv")
            return

        repository = self._mixed.repository_of(folder)
        self._add(repository)
        # `uv run` and start scripts use virtual environments that no command names.
        for place in (folder, *folder.parents):
            if place.is_relative_to(repository):
                for entry in _entries(place):
                    self._add_environment(entry)

    def _add_environment(self, folder: Path) -> None:
        """If a folder is a virtual environment, show it with its interpreter and its editable packages."""
        if os.path.isfile(folder / "pyvenv.cfg"):
            self._add_program(folder / "bin/python")

    def _add_named(self, path: Path) -> None:
        """Show a path of the description, and what it needs if it is a program, a script or a folder of programs."""
        self._add(path)
        self._add_program(path)
        self._add_environment(path)
        if path.suffix == ".sh":
            self._add_toolchains_of(path)
        for folder in (path, path.parent):  # as in a PATH, or in venv/bin/activate
            if folder.name == "bin":
                self._add_used_folder(folder)

    def _add_toolchains_of(self, script: Path) -> None:
        """Show the folders of programs that a start script names, as in PATH=/opt/jdk/bin:$PATH."""
        with suppress(OSError), script.open("rb") as file:
            for name in set(_BIN_FOLDER.findall(file.read(_SCRIPT_BYTES_MAX))):
                self._add_used_folder(Path(os.fsdecode(name)))

    def _add_command(self, name: str, folder: Path) -> None:
        """Show the program that the first word of a command names."""
        if found := shutil.which(folder / name if "/" in name else name, path=self._search_path):
            self._add_program(Path(found).absolute())

    def _add_program(self, program: Path) -> None:
        """Show a program with its environment, and its interpreter or its libraries. Ignore any other file."""
        if program in self._programs or not _is_program(program):
            return
        self._programs.add(program)
        self._add(program)

        environment = virtual_environment_of(program) or virtual_environment_of(real(program))
        if not environment:
            environment = installation_of(real(program))
            if program.name.startswith("python"):
                environment += editable_sources(real(program).parent.parent)
        for path in environment:
            self._add(path)

        with suppress(OSError, UsageError):  # the server's start will report an unreadable file or a missing library
            with program.open("rb") as file:
                first_line = file.readline(_SHEBANG_BYTES_MAX)
            if first_line.startswith(b"#!"):
                for word in os.fsdecode(first_line[2:]).split():  # such as /usr/bin/env and node
                    self._add_command(word, program.parent)
                self._add_toolchains_of(program)
            elif first_line.startswith(b"\x7fELF"):
                for library in libraries_of(program).values():
                    self._add(library)

    def _add_used_tool(self, program: Path) -> None:
        """Show a program that the server calls by its name, with the settings of its installation."""
        self._add_used_folder(program.parent)
        self._add_used_folder(real(program).parent)
        if program.parent.name == "shims":
            for version in self._versions_behind(program.parent):
                if os.path.exists(version / "bin" / program.name):
                    self._add(version)

    def _add_used_folder(self, folder: Path) -> None:
        """Show a folder of programs that the server uses, with the settings of its installation."""
        if folder in self._used_folders or not os.path.isdir(folder):
            return
        self._used_folders.append(folder)

        self._add_environment(folder.parent)
        self._add_runtime(real(folder), _OF_A_USED_TOOL)
        self._add_search_folder(folder)

    def _add_search_folder(self, folder: Path) -> None:
        """Show the programs in a folder of the PATH with their libraries, but without their settings and keys."""
        if folder in self._search_folders or not os.path.isdir(folder):
            return
        self._search_folders.add(folder)

        self._add_runtime(real(folder), (*_OF_ANY_TOOL, *_STOCK_FILES))
        self._add_programs_in(folder)
        if folder.name == "shims" and real(folder.parent) not in self._mixed:
            self._add_parts(folder.parent, _OF_A_VERSION_MANAGER)
            for version in self._versions_behind(folder):
                self._add_search_folder(version / "bin")

        for link in filter(os.path.islink, _entries(real(folder))):
            if _is_program(link) and self.hides(link):
                self._add(link)
                if _is_of_installation(real(link).parent):
                    self._add_search_folder(real(link).parent)

    def _versions_behind(self, shims: Path) -> list[Path]:
        """Return the installations among which the shims of a version manager choose."""
        if real(shims.parent) in self._mixed:
            return []
        return sorted(version for pattern in _VERSIONS_BEHIND_SHIMS for version in shims.parent.glob(pattern))

    def _add_runtime(self, programs: Path, parts: Sequence[str]) -> None:
        """If a folder of programs belongs to an installation, show these parts of the installation."""
        prefix = programs.parent
        if _is_of_installation(programs):
            self._add_parts(prefix, _LIBRARIES if prefix in self._mixed else parts)

    def _add_programs_in(self, folder: Path) -> None:
        """Show the programs in a folder, but no other files or sockets."""
        self._links |= _links_to(folder)
        folder = real(folder)
        if self._is_mounted(folder):
            return

        entries = _entries(folder)
        programs = [entry for entry in entries if _is_program(entry)]
        if programs == entries and folder not in self._mixed:
            self._add(folder)  # one mount instead of hundreds
        else:
            self._add_entries(programs)


class OpenFiles(VisibleFiles):
    """Nearly all that a server sees on the backend netns. Outside of the system, it may write where the user may."""

    def __init__(self, project: Project, paths: Sequence[Path]) -> None:
        super().__init__(project, paths)
        self._opened: set[Path] = set()
        self._open_entries(Path("/"))
        self._shown |= self._opened

    @property
    def writable(self) -> list[Path]:
        """The mounts to which the server may write."""
        return [path for path in self.mounts if path in self._opened]

    def _open_entries(self, folder: Path) -> None:
        for entry in _entries(folder):
            if str(entry) in (*_NEVER_OPENED, *_SYSTEM):
                continue
            if os.path.islink(entry):
                self._links[entry] = os.readlink(entry)
            elif any(Path(name).is_relative_to(entry) for name in (*_NEVER_OPENED, *_SYSTEM)):
                self._open_entries(entry)
            elif os.access(entry, os.X_OK if os.path.isdir(entry) else os.R_OK):
                self._opened.add(entry)


def _is_input(path: Path) -> bool:
    """Return whether a path that a description mentions is meant for reading. Sockets need an entry in `files`.

    /tmp/server.pid may be left from another start. A node must be able to write its own.
    """
    is_temporary = path.parent in _SCRATCH or real(path).is_relative_to("/run")
    is_file_or_folder = os.path.isfile(path) or os.path.isdir(path)
    return is_file_or_folder and not is_temporary


def _is_of_installation(programs: Path) -> bool:
    return programs.name == "bin" and os.path.isdir(programs.parent / "lib")


def _is_program(path: Path) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK)


def _entries(folder: Path) -> list[Path]:
    try:
        return sorted(folder.iterdir())
    except OSError:
        return []


def _links_to(path: Path) -> dict[Path, str]:
    """Return the symbolic links that the kernel follows to open a path that exists, each with its target."""
    links = {}
    for step in filter(os.path.islink, (path, *path.parents)):
        link = real(step.parent) / step.name
        target = os.readlink(link)
        links[link] = target
        links |= _links_to(link.parent / target)
    return links


def _library_folders() -> list[str]:
    """Return the folders in which the system's loader looks, such as /opt/cuda/lib64."""
    folders = []
    for file in (Path("/etc/ld.so.conf"), *Path("/etc/ld.so.conf.d").glob("*.conf")):
        with suppress(OSError):
            folders += re.findall(r"(?m)^/\S+", file.read_text(errors="replace"))
    return folders
