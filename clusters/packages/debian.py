"""Packages of any Debian suite, through apt, which checks Debian's signatures.

apt-get runs with its own configuration, lists and cache, so it needs no root and changes nothing on the host. It uses
the mirror, proxy and credentials of the host's configuration, but not its hooks. A host without a mirror of Debian,
such as Ubuntu or Fedora, uses the apt and the mirror of Debian's image.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.clusters.backends import engine
from kingslayer.clusters.packages.base_image import base_image
from kingslayer.clusters.packages.sources import CONNECT_TIMEOUT_S, SourceError, mirrored, run

_SUITES: Final = frozenset(
    ("oldstable", "stable", "testing", "unstable", "sid", "buster", "bullseye", "bookworm", "trixie", "forky", "duke")
)
"""The suites of the Debian archive itself. Mirrors of security updates and backports have other suites."""
ENDED_SUITES: Final = "http://archive.debian.org/debian"
"""Where Debian keeps a suite, with its signature, after the mirrors have dropped it."""
KEYRING: Final = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
_PROXIES: Final = ("http_proxy", "https_proxy", "no_proxy")


class Mirror(NamedTuple):
    """The mirror of the Debian archive that this host's apt uses.

    Attributes:
        uri: of the archive.
        signed_by: a keyring's path, or "" for apt's trusted ones.
    """

    uri: str
    signed_by: str


def find_mirror(etc: Path = Path("/etc/apt")) -> Mirror | None:
    """Return the mirror of the Debian archive in this host's sources; None if there is none."""
    folder = etc / "sources.list.d"
    paths = [etc / "sources.list", *sorted(folder.glob("*.list")), *sorted(folder.glob("*.sources"))]
    texts = ((path.name, path.read_text(errors="replace")) for path in paths if path.is_file())
    mirrors = [mirror for name, text in texts for mirror in _mirrors(name, text)]
    return min(mirrors, key=lambda mirror: not mirror.uri.rstrip("/").endswith("/debian"), default=None)


def _mirrors(name: str, text: str) -> Iterator[Mirror]:
    """Yield the mirrors of Debian in a file of sources.

    Vendors also call their suites "stable" or "bookworm". But they name a key of their own, or use a file of their own.
    """
    for entry in _stanzas(text) if name.endswith(".sources") else _one_line_entries(text.splitlines()):
        types, suites, components = (entry.get(field, "").split() for field in ("types", "suites", "components"))
        key = entry.get("signed-by", "")
        is_debians = "/debian-archive-" in key if key else name.startswith(("sources.list", "debian."))
        if is_debians and "deb" in types and "main" in components and _SUITES.intersection(suites):
            yield from (Mirror(uri, key) for uri in entry.get("uris", "").split())


def _in_image(image: str, folder: Path) -> list[str]:
    """Return a command line that runs the words after it in Debian's image: as this user, and in this folder."""
    argv = ["docker", "run", "--rm", "--pull=never", "--network=host", f"--volume={folder}:{folder}:z"]
    if not engine.is_rootless():  # there, the container's root is this user
        argv.append(f"--user={os.getuid()}:{os.getgid()}")
    return [*argv, f"--workdir={folder}", *(f"--env={name}" for name in (*_PROXIES, "APT_CONFIG", "LC_ALL")), image]


def _one_line_entries(lines: Iterable[str]) -> Iterator[Mapping[str, str]]:
    """Read `deb [options] uri suite component…`."""
    for line in lines:
        match = re.match(r"(deb)\s+(?:\[([^]]*)\]\s+)?(\S+)\s+(\S+)\s+([^#]+)", line.strip())
        if match:
            kind, options, uri, suite, components = match.groups()
            signed = re.search(r"signed-by=(\S+)", options or "")
            yield {
                "types": kind, "uris": uri, "suites": suite, "components": components,
                "signed-by": signed[1] if signed else "",
            }  # fmt: skip


def _stanzas(text: str) -> Iterator[Mapping[str, str]]:
    """Read stanzas of `Field: value`, continued on lines that begin with a space."""
    for stanza in re.split(r"\n\s*\n", text):
        entry: dict[str, str] = {}
        name = ""
        for line in stanza.splitlines():
            if line.startswith("#"):
                continue
            if line[:1].isspace():
                entry[name] = f"{entry.get(name, '')} {line.strip()}".strip()
            elif ":" in line:
                name, _, value = line.partition(":")
                name = name.strip().lower()
                entry[name] = value.strip()
        if entry.get("enabled", "yes").lower() != "no":
            yield entry


class Packages(NamedTuple):
    """Packages of a Debian suite, from the mirror of the host or of Debian's image.

    Attributes:
        suite: such as "bookworm".
        names: of the packages.
        etc: the host's apt configuration.
        architecture: Debian's name of another CPU than the host's, such as "arm64".
    """

    suite: str
    names: Sequence[str]
    etc: Path = Path("/etc/apt")
    architecture: str = ""

    def __str__(self) -> str:
        return f"Debian package {self.names[0]} of {self.suite}"

    def fetch(self, folder: Path) -> list[Path]:
        """Download the packages into an empty folder; return their files, in the order of `names`.

        Raises:
            SourceError: they cannot be downloaded.
        """
        self._apt(folder, "download")
        return [self._file(folder, name) for name in self.names]

    def fetch_all(self, folder: Path) -> list[Path]:
        """Download the packages and all their dependencies into an empty folder; return the files.

        Raises:
            SourceError: they cannot be downloaded.
        """
        self._apt(folder, "install", "--download-only", "--yes", "--no-install-recommends")
        return sorted((folder / "cache" / "archives").glob("*.deb"))

    def _apt(self, folder: Path, *command: str) -> None:
        """Run a command of apt-get on the packages, with fresh lists in the folder."""
        prefix, mirror = self._find_apt(folder)
        try:
            env = self._update(folder, mirror, prefix)
        except SourceError as error:
            if "does not have a Release file" not in str(error) or not (uri := mirrored(ENDED_SUITES)):
                raise
            env = self._update(folder, mirror._replace(uri=uri), prefix)
        wanted = [f"{name}/{self.suite}" for name in self.names]
        run(self, [*prefix, "apt-get", "--quiet", *command, *wanted], cwd=folder, env=env)

    def _update(self, folder: Path, mirror: Mirror, prefix: Sequence[str]) -> dict[str, str]:
        """Fetch the lists of a mirror, and return the environment in which apt uses them."""
        env = os.environ | {"APT_CONFIG": str(self._configure(folder, mirror, prefix)), "LC_ALL": "C"}
        run(self, [*prefix, "apt-get", "--quiet", "update", "--error-on=any"], cwd=folder, env=env)
        return env

    def _find_apt(self, folder: Path) -> tuple[list[str], Mirror]:
        """Return the words that must stand before the commands of apt, and the mirror of that apt."""
        if mirror := find_mirror(self.etc):
            return [], mirror
        if image := base_image():
            prefix = _in_image(image, folder)
            text = run(self, [*prefix, "cat", "/etc/apt/sources.list.d/debian.sources"], cwd=folder)
            for mirror in _mirrors("debian.sources", text):
                return prefix, mirror
        raise SourceError(f"{self}: {self.etc} has no mirror of Debian, and Docker cannot get Debian's image")

    def _file(self, folder: Path, name: str) -> Path:
        found = list(folder.glob(f"{name}_*.deb"))
        if not found:
            raise SourceError(f"{self}: {name} was not downloaded")
        return found[0]

    def _configure(self, folder: Path, mirror: Mirror, prefix: Sequence[str]) -> Path:
        """Write a configuration with which apt stores everything in the folder; return its path."""
        for name in ("lists/partial", "cache/archives/partial"):
            (folder / name).mkdir(parents=True, exist_ok=True)
        key = mirror.signed_by or (KEYRING if KEYRING.exists() else "")  # not the other keys that the host trusts
        option = f"[signed-by={key}] " if key else ""
        (folder / "sources.list").write_text(f"deb {option}{mirror.uri} {self.suite} main\n")
        (folder / "status").touch()
        settings = {
            "Dir::Etc::sourcelist": folder / "sources.list",
            "Dir::Etc::sourceparts": "/dev/null",
            # The host's hooks would run, and its index targets would fetch six times as much.
            "Dir::Etc::parts": "/dev/null",
            "Dir::Etc::main": "/dev/null",
            "Dir::State::lists": folder / "lists",
            "Dir::State::status": folder / "status",
            "Dir::Cache": folder / "cache",
            # As root apt would change to a user who cannot reach this folder.
            "APT::Sandbox::User": "",
            # Only packages with Debian's signature, whatever the host allows.
            "Acquire::AllowInsecureRepositories": "false",
            "Acquire::Languages": "none",
            "Acquire::Retries": 0,
            "Acquire::http::Timeout": CONNECT_TIMEOUT_S,
            "Acquire::https::Timeout": CONNECT_TIMEOUT_S,
        }
        if self.architecture:
            settings |= dict.fromkeys(("APT::Architecture", "APT::Architectures"), self.architecture)
        host = run(self, [*prefix, "apt-config", "dump", "--no-empty"], cwd=folder).splitlines()
        lines = [line for line in host if line.startswith("Acquire::") and "::IndexTargets" not in line]
        lines += [f'{name} "{value}";' for name, value in settings.items()]
        path = folder / "apt.conf"
        path.write_text("\n".join(lines) + "\n")
        return path
