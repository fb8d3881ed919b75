"""Fingerprints the parts of a build that are not sent. A worker must have the same ones as the driver."""

from __future__ import annotations

import functools
import hashlib
import os
from contextlib import suppress
from typing import Final, NamedTuple

from kingslayer.harness.session.builds.identity import code_below, image_id, is_written_test
from kingslayer.harness.session.builds.inputs import PACKAGE, BuildInputs

_SOURCES: Final = (".py", ".toml", ".s", "SHA256SUMS")
"""The files that a checkout and the wheels of all platforms have in common, and that decide what a run does."""


class Fingerprint(NamedTuple):
    """One part of a build: its name for messages, and the hash of its content."""

    name: str
    digest: str


def of_kingslayer() -> str:
    """Return a hash of kingslayer's source. A version number is not enough, because two commits may share one."""
    lines = []
    for folder, folders, names in os.walk(PACKAGE, followlinks=True):
        folders[:] = [name for name in folders if os.path.exists(f"{folder}/{name}/__init__.py")]
        package = folder.removeprefix(str(PACKAGE))
        for name in names:
            if name.endswith(_SOURCES) and not name.startswith("."):
                lines.append(f"{package}/{name} {_digest(f'{folder}/{name}')}")
    return hashlib.sha256("\n".join(sorted(lines)).encode()).hexdigest()


def of_unsent(inputs: BuildInputs, *, is_sent: bool) -> frozenset[Fingerprint]:
    """Return the fingerprints of the parts of a build that a dask worker must have itself.

    These are the images and `inputs.fixed`, and all other files if the build is not sent.
    In a folder, only the code counts. Whatever this machine lacks is left out.
    """
    fingerprints = set()
    unsent_paths = inputs.fixed if is_sent else inputs.fixed | inputs.paths
    for path in unsent_paths:
        for file in code_below(path) if path.is_dir() else [path]:
            with suppress(OSError):
                if file.is_file() and not is_written_test(file):
                    fingerprints.add(Fingerprint(f"file {file.name!r}", _digest(str(file))))

    for name in inputs.images:
        if digest := image_id(name):
            fingerprints.add(Fingerprint(f"image {name}", digest))
    return frozenset(fingerprints)


def _digest(path: str) -> str:
    status = os.stat(path)
    return _read_digest(path, (status.st_ino, status.st_size, status.st_ctime_ns))


@functools.cache
def _read_digest(path: str, _state: tuple[int, ...]) -> str:
    """Return the hash of a file. `_state` is only part of the cache key, so that a changed file is read again."""
    with open(path, "rb") as file:
        first_line = file.readline(4096)
        # pip writes the path of the machine's own Python into the first line of a script.
        if not (first_line.startswith(b"#!") and b"python" in first_line):
            file.seek(0)
        return hashlib.file_digest(file, "sha256").hexdigest()
