"""Where the archives with servers come from: the package index of Python, and the releases of a project.

Debian's packages are the third source; see debian.py.
"""

from __future__ import annotations

import platform
import subprocess
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple, Protocol

CONNECT_TIMEOUT_S: Final = 10
FETCH_TIMEOUT_S: Final = 120
DOWNLOAD_BYTES_MAX: Final = 200 * 1024 * 1024


class SourceError(Exception):
    """A source does not have the wanted archives, or does not answer. The next source is tried."""


class Source(Protocol):
    """A place that archives come from."""

    def fetch(self, folder: Path) -> Sequence[Path]:
        """Download the archives into an empty folder, and return their paths. They are not unpacked or run.

        Raises:
            SourceError: they cannot be downloaded. The message is one line that names the source.
        """


class Wheel(NamedTuple):
    """A wheel, from the package index that pip is configured for."""

    project: str
    release: str

    def __str__(self) -> str:
        return f"wheel {self.project} {self.release}"

    def fetch(self, folder: Path) -> Sequence[Path]:
        """See Source."""
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--only-binary=:all:", "--no-input"]
        pip += ["--disable-pip-version-check", "--timeout", str(CONNECT_TIMEOUT_S), "--retries", "1"]
        run(self, [*pip, "--dest", str(folder), f"{self.project}=={self.release}"], cwd=folder)
        return list(folder.glob("*.whl"))


class Release(NamedTuple):
    """An archive that a project publishes at a URL."""

    url: str

    def __str__(self) -> str:
        return f"release {self.url}"

    def fetch(self, folder: Path) -> Sequence[Path]:
        """See Source."""
        try:
            with urllib.request.urlopen(self.url, timeout=CONNECT_TIMEOUT_S) as reply:  # noqa: S310 - ours
                data: bytes = reply.read(DOWNLOAD_BYTES_MAX + 1)
        except OSError as error:
            raise SourceError(f"{self}: {error}") from error
        if len(data) > DOWNLOAD_BYTES_MAX:
            raise SourceError(f"{self}: it has more than {DOWNLOAD_BYTES_MAX} bytes")
        archive = folder / self.url.rpartition("/")[2]
        archive.write_bytes(data)
        return [archive]


def go_machine() -> str:
    """Return this machine's architecture as Go and Docker name it, such as "amd64"."""
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())


def run(source: object, argv: Sequence[str], *, cwd: Path, env: dict[str, str] | None = None) -> str:
    """Run a command and return its output.

    Args:
        source: named in the error.
        argv: the command.
        cwd: the folder in which it runs.
        env: its environment; None: that of this process.

    Raises:
        SourceError: the command is missing, failed, or needed more than FETCH_TIMEOUT_S.
    """
    try:
        done = subprocess.run(  # noqa: S603 - argv lists of this package only
            argv, cwd=cwd, env=env, capture_output=True, text=True, timeout=FETCH_TIMEOUT_S, check=False,
            stdin=subprocess.DEVNULL,
        )  # fmt: skip
    except FileNotFoundError as error:
        raise SourceError(f"{source}: {argv[0]} is not installed") from error
    except subprocess.TimeoutExpired as error:
        raise SourceError(f"{source}: {argv[0]} did not end within {FETCH_TIMEOUT_S} s") from error
    if done.returncode != 0:
        lines = (done.stderr.strip() or done.stdout.strip() or f"exit code {done.returncode}").splitlines()
        raise SourceError(f"{source}: {argv[0]}: {'; '.join(line.strip() for line in lines[-2:])}")
    return done.stdout
