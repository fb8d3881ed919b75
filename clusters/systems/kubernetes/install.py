"""Where each version of Kubernetes' API server comes from."""

from __future__ import annotations

from typing import Final

from kingslayer.clusters.packages.fetch import Server, ensure, find
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import ArchiveSource, Conda, Release, go_machine
from kingslayer.clusters.systems.shared.builds import ServerProgram

VERSIONS: Final = ("1.34.3",)
OLDEST: Final = "1.31"
PROGRAM: Final = ServerProgram(("kube-apiserver",), ("--version",), "Kubernetes v")


def sources(version: str) -> list[ArchiveSource]:
    """Return where a version is looked for: the upstream release, and then conda-forge."""
    url = f"https://dl.k8s.io/release/v{version}/bin/linux/{go_machine()}/kube-apiserver"
    return [Release(url, f"{url}.sha256"), Conda("kubernetes-server", version)]


def install(version: str) -> Installed:
    """Return the API server on this host, after fetching it where it is missing.

    Raises:
        ClusterError: no source has it.
    """
    files = ensure(Server("kubernetes", version, sources(version)))
    program = find(files, "kube-apiserver", "bin/kube-apiserver")
    return Installed((program,), (str(program),))
