"""Tells the folder of one project or program from the folders that hold all kinds of files, such as a home."""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

_OF_THE_MACHINE: Final = re.compile(
    r"/(boot|home|media|mnt|opt|run|run/user|srv|tmp|var|var/(home|lib|tmp))?|/(dev|proc|sys)(/.*)?"
)
_OF_A_USER: Final = re.compile(r"/root|/(home|var/home|run/user|media)/[^/]+")
_IN_A_HOME: Final = (
    ".", ".cache", ".cargo", ".config", ".local", ".local/share", ".local/state", "Desktop", "Documents", "Downloads",
)  # fmt: skip
_VARIABLES: Final = (
    "CARGO_HOME", "TMPDIR", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "XDG_STATE_HOME",
)  # fmt: skip
_REPOSITORY_MARKERS: Final = (".git", ".hg", ".jj", ".svn")


def real(path: Path | str) -> Path:
    """Return a path without links. Unlike `Path.resolve`, this raises no error for a cycle."""
    return Path(os.path.realpath(path))


def is_of_the_machine(path: Path) -> bool:
    """Return whether a real path is for devices, disks, or the files and sockets of all users."""
    return bool(_OF_THE_MACHINE.fullmatch(str(path)))


class MixedFolders:
    """The real paths of the folders in which a build may lie beside private files.

    Attributes:
        homes: the folder in HOME, and that of the user's account.
    """

    def __init__(self) -> None:
        homes = [os.path.expanduser("~")]
        if sys.platform != "win32":
            import pwd

            with suppress(KeyError):
                homes.append(pwd.getpwuid(os.getuid()).pw_dir)
        self.homes = {real(home) for home in homes}
        self._folders = {real(home / name) for home in self.homes for name in _IN_A_HOME}
        self._folders |= {real(os.environ[name]) for name in _VARIABLES if os.environ.get(name)}

    def __contains__(self, path: Path) -> bool:
        is_of_a_user = path in self._folders or bool(_OF_A_USER.fullmatch(str(path)))
        return is_of_a_user or is_of_the_machine(path)

    def repository_of(self, folder: Path) -> Path:
        """Return the repository around a real folder, or else that folder. A home with dotfiles in git is none."""
        for candidate in (folder, *folder.parents):
            if candidate in self:
                break
            if any(os.path.exists(candidate / marker) for marker in _REPOSITORY_MARKERS):
                return candidate
        return folder
