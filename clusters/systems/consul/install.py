"""Where each version of Consul comes from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.fetch import Server, ensure, find
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import ArchiveSource, Release, go_machine
from kingslayer.clusters.systems.shared.builds import ServerProgram

SOURCES: Final[Mapping[str, Sequence[ArchiveSource]]] = {"1.8.7": [Packages("bullseye", ["consul"])]}

VERSIONS: Final = tuple(SOURCES)
OLDEST: Final = "1.7"
PROGRAM: Final = ServerProgram(("consul",), ("version",), "Consul v", r"\d+\.\d+\.\d+")


def sources(version: str) -> list[ArchiveSource]:
    """Return the sources of a version: HashiCorp's release first, then third parties."""
    name = f"https://releases.hashicorp.com/consul/{version}/consul_{version}"
    return [Release(f"{name}_linux_{go_machine()}.zip", f"{name}_SHA256SUMS"), *SOURCES.get(version, ())]


def install(version: str) -> Installed:
    """Return Consul on this host, after fetching it where it is missing.

    Raises:
        ClusterError: no source has it.
    """
    files = ensure(Server("consul", version, sources(version)))
    program = find(files, "consul", "usr/bin/consul")
    return Installed((program,), (str(program),))
