"""Validates paths that come from stored runs, exports and journals, which are untrusted input.

A campaign's folder, with the journal that lists its runs, may have come from another machine.
"""

from __future__ import annotations

import errno
import os
import posixpath
import tomllib
from pathlib import Path, PurePath


class UnsafePath(OSError):
    """A stored path leads to a file that the command must not touch."""

    def __init__(self, path: str | PurePath, why: str) -> None:
        super().__init__(errno.EINVAL, f"the path {str(path)[:200]!r} {why}")

    def __str__(self) -> str:
        return str(self.strerror)


def inside(folder: Path, name: str) -> Path:
    """Return `folder / name`, after checking that the path stays inside `folder`.

    The last component may still be a symlink, so callers must replace the file rather than open it.

    Raises:
        UnsafePath: the name leaves the folder, by `..`, by being absolute, or through a symbolic link.
    """
    relative = PurePath(name)
    if relative.anchor or ".." in relative.parts or "\0" in name:
        raise UnsafePath(name, f"leads out of {folder}")
    if any((folder / parent).is_symlink() for parent in relative.parents[:-1]):
        raise UnsafePath(name, f"leads through a symbolic link in {folder}")
    return folder / relative


def file_inside(folder: Path, name: str) -> Path:
    """Return `folder / name`, after checking that it is safe to open: inside `folder`, and regular if it exists.

    Raises:
        UnsafePath: as for `inside`, or the name is that of a link, a FIFO or a device.
    """
    path = inside(folder, name)
    if path.is_symlink() or (path.exists() and not path.is_file()):
        raise UnsafePath(path, "is not a regular file")
    return path


def require_host_path(name: str) -> None:
    """Validate a host path that is stored in the record of an `--exact` run.

    Such a run executes in an emulated VM, which is built from files of the host.

    Raises:
        UnsafePath: it is not absolute and normalized, or it names a FIFO or a device of this machine.
    """
    if not name.startswith("/") or posixpath.normpath(name) != name or "\0" in name:
        raise UnsafePath(name, "is not absolute and normalized")
    if os.path.exists(name) and not (os.path.isfile(name) or os.path.isdir(name)):
        raise UnsafePath(name, "is neither a file nor a folder")


def run_in(store: Path, name: str) -> Path:
    """Map a run folder's path, as a journal recorded it, to its location in `store`, which may have been moved.

    Raises:
        UnsafePath: the name leads out of the store.
    """
    # A run is store/NAME/TIME. Naming a file in it makes `inside` refuse a run folder that is a link, too.
    return inside(store, posixpath.join(*PurePath(name).parts[-2:], "run.json")).parent


def known_file(night: Path, name: str) -> Path:
    """Return the path of the file of known bugs that a campaign's results name, for `kingslayer triage` to append to.

    Args:
        night: the folder of the campaign.
        name: the file's path as the results store it, relative to that folder.

    Raises:
        UnsafePath: the file is outside the current folder, so it could belong to another project. Or it could belong
            to another tool: it is neither a regular or new known.toml, nor a file with nothing but [[finding]] tables.
    """
    if "\0" in name:
        raise UnsafePath(name, "is not a file name")
    path = Path(os.path.realpath(night / name))
    if not path.is_relative_to(Path.cwd()):
        raise UnsafePath(path, "is outside the current folder")
    is_known_toml = path.name == "known.toml" and (path.is_file() or not path.exists())
    if not (_has_only_findings(path) or is_known_toml):
        raise UnsafePath(path, "does not look like a file of known bugs")
    return path


def _has_only_findings(path: Path) -> bool:
    """Return whether a file is TOML with the key `finding`, which lists known bugs, and at most `format` besides."""
    try:
        return path.is_file() and tomllib.loads(path.read_text("utf-8-sig")).keys() - {"format"} == {"finding"}
    except (ValueError, RecursionError):
        return False
