"""`ServerFiles`: the files of a user's server, from packages of Debian or conda-forge."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from kingslayer.clusters.packages import fetch
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.sources import Conda


@dataclass(frozen=True)
class ServerFiles:
    """Packages that are unpacked in kingslayer's cache. That needs no root, and installs nothing on this machine.

    They are fetched once for each name and version. If that fails, the constructors raise a HarnessError.

    Attributes:
        folder: where they are. Return it from your System's `install`, so that the nodes can read it.
    """

    folder: Path

    @classmethod
    def from_debian(cls, name: str, version: str, *, suite: str, packages: Sequence[str]) -> Self:
        """Return packages of a suite such as "bookworm", without their dependencies. The first must have `version`."""
        return cls(fetch.ensure(fetch.Server(name, version, [Packages(suite, packages)])))

    @classmethod
    def from_conda(cls, name: str, version: str) -> Self:
        """Return a package of conda-forge with its dependencies. This needs micromamba, mamba or conda."""
        return cls(fetch.ensure(fetch.Server(name, version, [Conda(name, version)])))

    def find(self, pattern: str) -> Path:
        """Return the first file that matches a glob, such as "usr/lib/postgresql/*/bin", or raise ClusterError."""
        return fetch.find(self.folder, pattern)

    @property
    def library_path(self) -> str:
        """The LD_LIBRARY_PATH with which a program finds the libraries among Debian's packages."""
        return fetch.libraries(self.folder)
