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
    """Return a program that uses the libraries among its files. Debian's loader starts it where they need that.

    Raises:
        ClusterError: the C library cannot be fetched.
    """
    own = libraries(files)
    if not own or not _is_older_here():  # a package of conda-forge finds its own, and runs on old systems
        return Installed((files,), (str(program),), {"LD_LIBRARY_PATH": own})
    library = ensure(_LIBRARY)
    loader = find(library, "lib/*-linux-gnu/ld-linux-*.so.*")
    command = (str(loader), "--library-path", f"{libraries(library)}:{own}", str(program))
    return Installed((files, library), command)


@answered_by_caller
def _is_older_here() -> bool:
    with contextlib.suppress(ValueError, OSError):  # there is no glibc, so the nodes are containers
        version = (os.confstr("CS_GNU_LIBC_VERSION") or "").removeprefix("glibc ")
        return tuple(map(int, version.split(".")[:2])) < GLIBC
    return False
