"""QEMU, the guest's kernel and the guest's programs, from Debian's packages. Nothing is installed on this host."""

from __future__ import annotations

import platform
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.fetch import Server, ensure, find, libraries, require_version
from kingslayer.clusters.packages.sources import SourceError, run

SUITE: Final = "trixie"
LIBC: Final = (2, 41)
"""The version of the suite's C library."""


class _WithDependencies(NamedTuple):
    """A source of packages with their dependencies. The first package must have `version`; `kept` matches files."""

    names: Sequence[str]
    version: str
    kept: str = ""

    def __str__(self) -> str:
        return str(Packages(SUITE, self.names))

    def fetch(self, folder: Path) -> Sequence[Path]:
        packages = Packages(SUITE, self.names).fetch_all(folder)
        main_package = next(path for path in packages if path.name.startswith(f"{self.names[0]}_"))
        require_version(Server(self.names[0], self.version, ()), main_package)
        return [path for path in packages if re.match(self.kept, path.name)]


def _pinned(name: str, version: str, *packages: str, kept: str = "") -> Server:
    return Server(name, version, [_WithDependencies(packages, version, kept)])


QEMU: Final = _pinned("qemu", "10.0", "qemu-system-x86", "qemu-utils", "erofs-utils")
KERNEL: Final = _pinned("linux", "6.12", "linux-image-cloud-amd64", "busybox-static", kept="linux-image|busybox")
PROGRAMS: Final = _pinned(
    "debian", "13", "base-files", "bash", "coreutils", "dash", "e2fsprogs", "findutils", "grep", "iproute2", "iptables",
    "libc-bin", "libstdc++6", "mawk", "mount", "netbase", "procps", "sed", "tar", "util-linux",
)  # fmt: skip


def lack() -> str:
    """Return why this host cannot do exact runs; "" if it can."""
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        return f"exact runs need Linux on x86_64, and this is {platform.system()} on {platform.machine()}"
    return "" if platform.libc_ver()[0] == "glibc" else "exact runs need a Python that uses glibc"


def require_host() -> None:
    """Raise ClusterError if this host cannot do exact runs."""
    if reason := lack():
        raise ClusterError(reason, "leave out --exact, or use another machine")


def files_of(part: Server) -> Path:
    """Return the folder with the files of QEMU, KERNEL or PROGRAMS, after fetching them if they are missing.

    Raises:
        ClusterError: they cannot be fetched, or do not run on this host.
    """
    require_host()
    try:
        return ensure(part)
    except ClusterError as error:
        raise ClusterError(
            error.message,
            "the first run with --exact needs a Debian mirror to download its tools; see `kingslayer doctor`",
        ) from None


def command(name: str) -> list[str]:
    """Return the command of a program that comes with QEMU. It brings its loader and libraries, so it runs anywhere."""
    files = files_of(QEMU)
    loader = find(files, "usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2")
    return [str(loader), "--library-path", libraries(files), str(find(files, f"usr/bin/{name}"))]


def call(argv: Sequence[str | Path], what: str) -> str:
    """Run a program that makes `what`, and return its output.

    Raises:
        ClusterError: it failed.
    """
    try:
        return run(what, [*map(str, argv)], cwd=Path("/"), env={"PYTHONHASHSEED": "0"})
    except SourceError as error:
        raise ClusterError(
            f"cannot prepare the emulator for --exact: failed to produce {error}",
            "free some space, or set XDG_CACHE_HOME to another folder",
        ) from None
