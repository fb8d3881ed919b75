"""Packs files of the driver, and unpacks them on a worker.

Each file keeps its absolute path, below one folder of the worker. So relative paths, such as ../bin/server, still work.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.packages.shipment import VENV, Shipment

BYTES_MAX: Final = 256 << 20
"""The driver, the scheduler and the worker each hold a build in memory. This is enough for two large Go servers."""
FILES_MAX: Final = 20_000


class CannotSend(Exception):
    """A build cannot be copied to other machines. The message says why."""


class _File(NamedTuple):
    mode: int
    compressed: bytes


class _Archive(msgspec.Struct):
    """Paths are bytes, because the name of a file need not be UTF-8."""

    folders: list[bytes]
    files: dict[bytes, _File]
    links: dict[bytes, bytes]


class _Tree:
    """The folders, files and symbolic links to pack, by their real paths."""

    def __init__(self, shipment: Shipment) -> None:
        self._shipment = shipment
        self.folders: set[Path] = set()
        self.files: set[Path] = set()
        self.links: set[Path] = set()
        self._bytes = 0

    def add(self, path: Path) -> None:
        """Add a file or a folder with its content, and each symbolic link on the way to it."""
        if not os.access(path, os.R_OK):  # a run cannot read it either
            return
        for ancestor in (path, *path.parents):
            if ancestor.is_symlink():
                self.links.add(ancestor.parent.resolve() / ancestor.name)

        real = path.resolve()
        if real.is_dir() and real not in self.folders:
            self.folders.add(real)
            for entry in real.iterdir():
                if entry.name != "__pycache__" and self._shipment.takes(entry):
                    self.add(entry)
        elif real.is_file() and real not in self.files:
            self.files.add(real)
            self._bytes += real.stat().st_size

        if self._bytes > BYTES_MAX or len(self.files) > FILES_MAX:
            raise CannotSend(f"it has more than {BYTES_MAX >> 20} MiB or {FILES_MAX:,} files")


def pack(paths: Iterable[Path], shipment: Shipment | None = None) -> bytes:
    """Return an archive of these files and folders. `shipment` decides which entries of a folder are included.

    Raises:
        CannotSend: they are too large, or include a program of a virtual environment.
        OSError: a file cannot be read.
    """
    tree = _Tree(shipment or Shipment(Project(Path.cwd())))
    for path in paths:
        is_program_of_venv = path.parent.name == "bin" and (path.parent.parent / VENV).exists()
        if is_program_of_venv:
            raise CannotSend(f"{path} belongs to a virtual environment")
        tree.add(path)

    archive = _Archive([bytes(folder) for folder in sorted(tree.folders)], {}, {})
    for file in sorted(tree.files):
        archive.files[bytes(file)] = _File(file.stat().st_mode & 0o777, zlib.compress(file.read_bytes(), 1))
    for link in sorted(tree.links):
        archive.links[bytes(link)] = os.fsencode(os.path.relpath(link.resolve(), link.parent))
    return msgspec.msgpack.encode(archive)


def unpack(packed: bytes, root: Path) -> None:
    """Write the content of an archive below `root`."""
    archive = msgspec.msgpack.decode(packed, type=_Archive)
    for name in (*archive.folders, *map(os.path.dirname, [*archive.files, *archive.links])):
        below(root, name).mkdir(parents=True, exist_ok=True)

    for name, file in archive.files.items():
        below(root, name).write_bytes(zlib.decompress(file.compressed))
        below(root, name).chmod(file.mode)
    for name, target in archive.links.items():
        below(root, name).symlink_to(os.fsdecode(target))


def below(root: Path, name: str | bytes) -> Path:
    """Return the place of the copy of an absolute path."""
    return root / os.fsdecode(name).lstrip("/")
