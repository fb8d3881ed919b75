"""Packages of any Debian suite, through apt, which checks Debian's signatures.

apt-get runs with its own configuration, lists and cache, so it needs no root and changes nothing on the host. It uses
the mirror, proxy and credentials of the host's configuration, but not its hooks. A host without a mirror of Debian,
such as Ubuntu or Fedora, uses the apt and the mirror of Debian's image.
"""

from __future__ import annotations

import os
import re
import secrets
import subprocess
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from kingslayer.clusters.packages.archives import copy_into
from kingslayer.clusters.packages.base_image import base_image
from kingslayer.clusters.packages.sources import CONNECT_TIMEOUT_S, PROXIES, SourceError, mirrored, run

_SUITES: Final = frozenset(
    ("oldstable", "stable", "testing", "unstable", "sid", "buster", "bullseye", "bookworm", "trixie", "forky", "duke")
)
"""The suites of the Debian archive itself. Mirrors of security updates and backports have other suites."""
ENDED_SUITES: Final = "http://archive.debian.org/debian"
"""Where Debian keeps a suite, with its signature, after the mirrors have dropped it."""
KEYRING: Final = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
ARCHIVES: Final = "cache/archives"


class Mirror(NamedTuple):
    """The mirror of the Debian archive that this host's apt uses.

    Attributes:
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
    # Prefer a mirror whose URI ends with /debian.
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


class _Apt:
    """This host's apt, which works in a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.prefix: Sequence[str] = ()

    def send(self) -> None:
        """Let apt see what is in the folder."""

    def receive(self) -> None:
        """Put the packages that apt has downloaded into the folder."""


class _AptInImage(_Apt):
    """The apt of a running container. The engine may share no folder with this host, so files are copied."""

    def __init__(self, folder: Path, container: str) -> None:
        super().__init__(folder)
        self._container = container
        variables = (f"--env={name}" for name in (*PROXIES, "APT_CONFIG", "LC_ALL"))
        self.prefix = ["docker", "exec", f"--workdir={folder}", *variables, container]

    def send(self) -> None:
        copy_into(self._container, "/", [str(self.folder)])

    def receive(self) -> None:
        """Copy the .deb files from the container into the folder on this host."""
        argv = ["docker", "cp", f"{self._container}:{self.folder}", "-"]
        with (
            subprocess.Popen(argv, stdout=subprocess.PIPE) as copy,  # noqa: S603
            tarfile.open(fileobj=copy.stdout, mode="r|") as archive,
        ):
            for member in archive:
                name = PurePosixPath(member.name)
                if name.suffix == ".deb" and (content := archive.extractfile(member)):
                    # `apt-get install` stores packages in ARCHIVES, and `apt-get download` in its working folder.
                    place = self.folder / ARCHIVES if name.parent.match(ARCHIVES) else self.folder
                    (place / name.name).write_bytes(content.read())


@contextmanager
def _in_image(image: str, folder: Path) -> Iterator[_Apt]:
    """Start a container of Debian's image. It ends with its input, so also after a `kill -9` of this process."""
    name = f"kingslayer-apt-{secrets.token_hex(4)}"
    pipe = subprocess.PIPE
    argv = ["docker", "run", "--interactive", "--rm", "--pull=never", "--network=host", f"--name={name}", image]
    with subprocess.Popen([*argv, "sh", "-c", "echo; read _"], stdin=pipe, stdout=pipe, stderr=pipe) as container:  # noqa: S603
        assert container.stdout is not None
        # The container's `echo` prints a line as soon as it runs.
        if not container.stdout.readline():
            raise SourceError(
                f"the Debian container did not start: {container.communicate()[1].decode(errors='replace')}"
            )
        apt = _AptInImage(folder, name)
        apt.send()
        yield apt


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
        return sorted((folder / ARCHIVES).glob("*.deb"))

    def _apt(self, folder: Path, *command: str) -> None:
        """Run a command of apt-get on the packages, with fresh lists in the folder."""
        with self._find_apt(folder) as (apt, mirror):
            try:
                env = self._update(apt, mirror)
            except SourceError as error:
                # The mirror may have dropped an ended suite, which Debian's archive still has.
                if "does not have a Release file" not in str(error) or not (uri := mirrored(ENDED_SUITES)):
                    raise
                env = self._update(apt, mirror._replace(uri=uri))
            wanted = [f"{name}/{self.suite}" for name in self.names]
            run(self, [*apt.prefix, "apt-get", "--quiet", *command, *wanted], cwd=folder, env=env)
            apt.receive()

    def _update(self, apt: _Apt, mirror: Mirror) -> dict[str, str]:
        """Fetch the lists of a mirror, and return the environment in which apt uses them."""
        env = os.environ | {"APT_CONFIG": str(self._configure(apt.folder, mirror, apt.prefix)), "LC_ALL": "C"}
        apt.send()
        run(self, [*apt.prefix, "apt-get", "--quiet", "update", "--error-on=any"], cwd=apt.folder, env=env)
        return env

    @contextmanager
    def _find_apt(self, folder: Path) -> Iterator[tuple[_Apt, Mirror]]:
        """Give this host's apt or else that of Debian's image, and its mirror."""
        if mirror := find_mirror(self.etc):
            yield _Apt(folder), mirror
            return
        try:
            image = base_image()
        except SourceError as error:
            raise SourceError(f"{self}: no Debian mirror is configured in {self.etc}, and {error}") from None
        with _in_image(image, folder) as apt:
            text = run(self, [*apt.prefix, "cat", "/etc/apt/sources.list.d/debian.sources"], cwd=folder)
            if (mirror := next(_mirrors("debian.sources", text), None)) is None:
                raise SourceError(f"{self}: no Debian mirror is configured in the image {image}")
            yield apt, mirror

    def _file(self, folder: Path, name: str) -> Path:
        found = list(folder.glob(f"{name}_*.deb"))
        if not found:
            raise SourceError(f"{self}: apt-get succeeded, but did not download the package {name}")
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
        host_settings = run(self, [*prefix, "apt-config", "dump", "--no-empty"], cwd=folder).splitlines()
        lines = [line for line in host_settings if line.startswith("Acquire::") and "::IndexTargets" not in line]
        lines += [f'{name} "{value}";' for name, value in settings.items()]
        path = folder / "apt.conf"
        path.write_text("\n".join(lines) + "\n")
        return path
