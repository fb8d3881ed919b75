"""Where each version of Redis comes from, with the libraries that it needs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from kingslayer.clusters.packages.debian import Packages, find_mirror
from kingslayer.clusters.packages.fetch import Server, ensure, find, libraries
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import Conda, Source, conda_client
from kingslayer.clusters.systems.shared.builds import Program

_PACKAGES: Final = (
    "redis-server", "redis-tools", "libatomic1", "libcap2", "libgcrypt20", "libgpg-error0", "libjemalloc2", "liblz4-1",
    "liblzf1", "liblzma5", "libssl3", "libstdc++6", "libgcc-s1", "libsystemd0", "libzstd1",
)  # fmt: skip

SOURCES: Final[Mapping[str, Sequence[Source]]] = {"7.0.15": [Packages("bookworm", _PACKAGES)]}

VERSIONS: Final = tuple(SOURCES)
OLDEST: Final = "6.2"
PROGRAM: Final = Program(("redis-server", "valkey-server"), ("--version",), "[Ss]erver v=")


def default_version() -> str:
    """Return the tested version. A host without Debian's apt gets the nearest one that conda-forge has, if it can."""
    return "7.0.12" if conda_client() and not find_mirror() else VERSIONS[-1]


def sources(version: str) -> list[Source]:
    """Return where a version is looked for. The makers of Redis publish source code, but no programs."""
    return [*SOURCES.get(version, ()), Conda("redis-server", version)]


def install(version: str) -> Installed:
    """Return the server on this host, after fetching it where it is missing. With --sentinel it is a Sentinel.

    Raises:
        ClusterError: no source has it.
    """
    files = ensure(Server("redis", version, sources(version)))
    return Installed(
        (files,), (str(find(files, "usr/bin/redis-server", "bin/redis-server")),), {"LD_LIBRARY_PATH": libraries(files)}
    )
