"""Files of this machine as a tar archive, for a place that shares no folder with it."""

from __future__ import annotations

import tarfile
import tempfile
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import IO

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import engine


def pack(names: Iterable[str], output: IO[bytes]) -> None:
    """Write files and folders as a tar archive that is unpacked at /. The same content gives the same archive.

    A link that is named is replaced by its target. Links inside a folder stay links.

    Raises:
        ClusterError: a file cannot be read.
    """
    paths = {*map(Path, names)}
    with tarfile.open(fileobj=output, mode="w|", bufsize=1 << 20) as archive:
        outermost_paths = sorted(path for path in paths if paths.isdisjoint(path.parents))
        for path in outermost_paths:
            try:
                archive.add(path.resolve(), str(path.relative_to("/")), filter=_anonymous)
            except (PermissionError, FileNotFoundError) as error:
                raise ClusterError(
                    f"{error.filename} cannot be read: {error.strerror}",
                    "the run needs this file: check that it exists and that you may read it",
                ) from error


def _anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Let a file belong to root, and be readable by the servers' user. Devices and pipes are left out."""
    member.uid = 0
    member.gid = 0
    member.mtime = 0
    member.uname = ""
    member.gname = ""
    member.mode = 0o755 if member.isdir() or member.mode & 0o100 else 0o644
    return None if member.isdev() else member


def copy_into(container: str, folder: str, names: Collection[str]) -> None:
    """Copy files and folders into a container, each to its absolute path below a folder.

    Raises:
        ClusterError: a file cannot be read, or the engine refuses it.
    """
    if names:
        with tempfile.TemporaryFile() as archive:
            pack(names, archive)
            archive.seek(0)
            engine.command("cp", "-", f"{container}:{folder}", stdin=archive)
