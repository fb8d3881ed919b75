"""Unpacks archives without tools of the host: Debian packages, wheels, .zip and .tar files."""

from __future__ import annotations

import io
import lzma
import os
import shutil
import tarfile
import zipfile
from pathlib import Path
from typing import Final

from kingslayer.clusters.packages.sources import SourceError

_AR_START: Final = b"!<arch>\n"
_AR_HEADER_BYTES: Final = 60


def unpack(archive: Path, files: Path) -> None:
    """Unpack an archive, or copy a folder or a program, into a folder that may have files of other archives.

    Raises:
        SourceError: the archive is damaged.
    """
    try:
        if archive.is_dir():
            shutil.copytree(archive, files, symlinks=True, dirs_exist_ok=True)
        elif not archive.suffix:
            shutil.copyfile(archive, files / archive.name).chmod(0o755)
        elif archive.suffix == ".deb":
            _untar(_data_of(archive.read_bytes()), files, "tar_filter")  # packages have absolute links
            _make_links_relative(files)
        elif archive.suffix in (".whl", ".zip"):
            with zipfile.ZipFile(archive) as zipped:
                for name in zipped.namelist():
                    Path(zipped.extract(name, files)).chmod(0o755)  # any file may be a program
        else:
            _untar(archive.read_bytes(), files, "data_filter")
    except (zipfile.BadZipFile, tarfile.TarError, lzma.LZMAError, EOFError, ValueError) as error:
        raise SourceError(f"{archive.name} cannot be unpacked: {error}") from error


def _untar(data: bytes, files: Path, filter_name: str) -> None:
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        archive.extraction_filter = getattr(tarfile, filter_name, None)  # Debian 12's Python has no filters
        archive.extractall(files)  # noqa: S202 (its hash or signature was checked)


def _data_of(package: bytes) -> bytes:
    """Return the member data.tar.* of a Debian package, which has the format of `ar`."""
    header_offset = len(_AR_START)
    while package.startswith(_AR_START) and header_offset < len(package):
        data_offset = header_offset + _AR_HEADER_BYTES
        size_field = package[header_offset + 48 : header_offset + 58]
        size = int(size_field)
        if package.startswith(b"data.tar", header_offset):
            return package[data_offset : data_offset + size]
        header_offset = data_offset + size + size % 2  # members are padded to an even size
    raise ValueError("it is not a Debian package")


def _make_links_relative(files: Path) -> None:
    """Make absolute links relative: a package's link to /etc/x must not lead to the host's /etc/x."""
    for parent, folders, names in os.walk(files):
        for path in (Path(parent, name) for name in [*folders, *names]):
            if path.is_symlink() and os.path.isabs(target := os.readlink(path)):
                path.unlink()
                path.symlink_to(os.path.relpath(files / target.lstrip("/"), parent))
