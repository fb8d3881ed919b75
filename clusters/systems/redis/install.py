"""Where each version of Redis comes from, with the libraries that it needs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.packages.c_library import with_libraries
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.fetch import Server, ensure, find
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import ArchiveSource, Conda, conda_client
from kingslayer.clusters.systems.shared.builds import ServerProgram

_PACKAGES: Final = (
    "redis-server", "redis-tools", "libatomic1", "libcap2", "libgcrypt20", "libgpg-error0", "libjemalloc2", "liblz4-1",
    "liblzf1", "liblzma5", "libssl3", "libstdc++6", "libgcc-s1", "libsystemd0", "libzstd1",
)  # fmt: skip

SOURCES: Final[Mapping[str, Sequence[ArchiveSource]]] = {"7.0.15": [Packages("bookworm", _PACKAGES)]}

VERSIONS: Final = tuple(SOURCES)
ON_CONDA: Final = "7.0.12"
"""The nearest version that conda-forge has."""
OLDEST: Final = "6.2"
PROGRAM: Final = ServerProgram(("redis-server", "valkey-server"), ("--version",), "[Ss]erver v=")


def default_version() -> str:
    """Return the tested version. It is the same on every machine, so that known bugs match."""
    return VERSIONS[-1]


def sources(version: str) -> list[ArchiveSource]:
    """Return where a version is looked for. Redis publishes source code, but no binaries."""
    return [*SOURCES.get(version, ()), Conda("redis-server", version)]


def install(version: str) -> Installed:
    """Return the server on this host, after fetching it where it is missing. With --sentinel it is a Sentinel.

    Raises:
        ClusterError: no source has it.
    """
    try:
        files = ensure(Server("redis", version, sources(version)))
    except ClusterError as error:
        if version in SOURCES and conda_client():
            error.hint += f". conda-forge has redis:{ON_CONDA}"
        raise
    return with_libraries(files, find(files, "usr/bin/redis-server", "bin/redis-server"))
