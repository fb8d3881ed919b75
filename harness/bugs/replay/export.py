"""One file with an exact run and its images. It has no program that would run outside the guest, so no QEMU."""

from __future__ import annotations

import gzip
import logging
import os
import re
import shutil
import tarfile
import zlib
from pathlib import Path
from typing import IO, Final

import msgspec

from kingslayer.api.errors import ClusterError, HistoryError
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages.fetch import progress
from kingslayer.harness.bugs.replay import exact as replay
from kingslayer.harness.run.store import HISTORY, RUN
from kingslayer.harness.sandboxes.exact import images
from kingslayer.harness.sandboxes.exact.place import EXACT

FORMAT: Final = "exact"
FILES: Final = (EXACT, RUN, HISTORY)

_log = logging.getLogger(__name__)


def export(path: Path, output: Path | None) -> Path:
    """Write the export of the exact run in a folder, by default into that folder. Return its path.

    Raises:
        HarnessError: it is not an exact run, its images are gone, or the file cannot be written.
    """
    stored = replay.read(path)
    replay.require_images(stored)
    cache = cache_folder().resolve()  # not the cache that the run has stored, which could be "/"
    uncached_server_files = (name for name in stored.job.server_files if not Path(name).resolve().is_relative_to(cache))
    if user_paths := ", ".join(sorted({*stored.job.user_files, *uncached_server_files})):
        _log.warning(
            "besides the servers, the export has these files and folders; check them for secrets: %s", user_paths
        )

    output = output or path / f"{stored.folder.path.parent.name}.exact.tar.gz"
    partial = output.with_name(f".{output.name}.partial")
    try:
        partial.unlink(missing_ok=True)  # in somebody else's folder, it may be a link to any file
        with progress(f"writing {output}"), tarfile.open(partial, "x:gz", compresslevel=3) as archive:
            for name in FILES:
                with stored.folder.open(name) as file:
                    _add(archive, name, file, os.fstat(file.fileno()).st_size)
            image_names = dict.fromkeys(msgspec.structs.astuple(stored.inputs.parts))
            for name in image_names:
                with images.opened(name) as file:
                    _add(archive, name, file, images.size_of(name))
        return partial.replace(output)
    except OSError as error:
        raise ClusterError(f"cannot write {output}: {error.strerror}", "choose another --output") from error
    finally:
        if os.path.lexists(partial):
            partial.unlink()


def _add(archive: tarfile.TarFile, name: str, file: IO[bytes], size: int) -> None:
    member = tarfile.TarInfo(name)
    member.size = size
    archive.addfile(member, file)


def unpack(path: Path, folder: Path) -> replay.StoredExactRun:
    """Put the images of an export into the cache, and its run into an empty folder. Return the run.

    Raises:
        HistoryError: the file is not an export, or is damaged.
    """
    with progress(f"unpacking {path}"), images.building("the images of the export") as partial:
        try:
            with gzip.open(path) as file, tarfile.open(fileobj=file, mode="r|") as archive:
                for member in archive:
                    _take(archive, member, folder, partial)
                file.read()  # gzip checks its sum at the end
            if missing := [name for name in FILES if not (folder / name).exists()]:
                raise ValueError(f"the archive lacks {missing[0]}")
        except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError, ValueError) as error:
            hint = f"get a new copy; `kingslayer export RUN --to {FORMAT}` writes one"
            raise HistoryError(f"{path} is damaged, or is not an export of an exact run: {error}", hint) from None
    return replay.read(folder)


def _take(archive: tarfile.TarFile, member: tarfile.TarInfo, folder: Path, partial: Path) -> None:
    """Extract one entry: an image into the cache by way of `partial`, or a run's file into `folder`."""
    is_image = re.search(images.NAME, member.name)
    if not (is_image or member.name in FILES) or not member.isreg() or member.size > images.SLOT_BYTES:
        raise ValueError(f"the archive has an unexpected or oversized entry, {member.name[:80]!r}")
    if is_image and images.cached(member.name):
        return
    content = archive.extractfile(member)
    assert content is not None
    with (partial / "image" if is_image else folder / member.name).open("wb") as file:
        shutil.copyfileobj(content, file, images.CHUNK_BYTES)
    if is_image:
        images.keep(partial / "image", member.name)
