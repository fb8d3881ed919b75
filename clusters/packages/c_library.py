"""Debian's C library, for servers from Debian's packages on a host whose own is older, such as Ubuntu 22.04."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.fetch import Server, ensure, find, libraries
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import GLIBC

_LIBRARY = Server("glibc", ".".join(map(str, GLIBC)), [Packages("bookworm", ["libc6"])])


def with_libraries(files: Path, program: Path) -> Installed:
    """Return a program that uses the libraries among its files. If the host's glibc is too old, it gets Debian's.

    Raises:
        ClusterError: the C library cannot be fetched.
    """
    library_path = libraries(files)
    # A package of conda-forge has no library path: it finds its libraries itself, and runs on old systems.
    if not library_path or not _is_older_here():
        return Installed((files,), (str(program),), {"LD_LIBRARY_PATH": library_path})
    glibc = ensure(_LIBRARY)
    loader = find(glibc, "lib/*-linux-gnu/ld-linux-*.so.*")
    command = (str(loader), "--library-path", f"{libraries(glibc)}:{library_path}", str(program))
    return Installed((files, glibc), command)


@answered_by_caller
def _is_older_here() -> bool:
    """Return whether this host's glibc is older than GLIBC."""
    with contextlib.suppress(ValueError, OSError):  # there is no glibc, so the nodes are containers
        version = (os.confstr("CS_GNU_LIBC_VERSION") or "").removeprefix("glibc ")
        return tuple(map(int, version.split(".")[:2])) < GLIBC
    return False
