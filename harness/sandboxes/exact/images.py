"""The cache's images: read-only files that a guest is made of, each named by the SHA-256 of its content.

A layer is an image with an EROFS file system. Building one takes seconds, so a link leads to it from a fingerprint of
its sources: their paths, sizes and times.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import IO, Annotated, Final, NamedTuple

import msgspec

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.clusters.cache import cache_folder, locked
from kingslayer.clusters.packages.fetch import partial_folder, progress
from kingslayer.harness.run import stored_paths
from kingslayer.harness.sandboxes.exact import tools

SLOT_BYTES: Final = 4 << 30
"""The size of each of the guest's disks. A saved guest needs disks of the same size, so a layer ends in a hole."""
CHUNK_BYTES: Final = 1 << 20
KEEP_S: Final = 30 * 24 * 3600
"""An image that no run has used for this long is removed: every build of the user adds one."""
LINK: Final = "source-"

NAME: Final = r"\A[0-9a-f]{64}-[0-9]{1,10}\Z"
Name = Annotated[str, msgspec.Meta(pattern=NAME)]
"""The name of an image in the cache: its SHA-256, and its size."""


class SymbolicLink(NamedTuple):
    """A symbolic link in a layer."""

    target: str


Files = Mapping[str, Path | bytes | SymbolicLink]
"""The content of a layer, by absolute path in the guest. A Path is a file of this host, or an empty folder."""


def folder() -> Path:
    """Return the folder of all images. It may not exist."""
    return cache_folder() / "exact"


def cached(name: str) -> Path | None:
    """Return the path of an image, and note that it is in use; None if the cache lacks it."""
    with contextlib.suppress(FileNotFoundError):
        os.utime(folder() / name)
        return folder() / name
    return None


@contextlib.contextmanager
def building(what: str) -> Iterator[Path]:
    """Give an empty folder in the cache to one process at a time.

    Raises:
        ClusterError: the cache cannot be written.
    """
    try:
        folder().mkdir(exist_ok=True)
        with locked(folder() / "lock"), partial_folder(folder()) as partial:
            yield partial
    except OSError as error:
        hint = "free some space, or set XDG_CACHE_HOME to another folder"
        raise ClusterError(f"cannot store {what} in {folder()}: {error}", hint) from error


def keep(path: Path, expected: str = "") -> str:
    """Move a file into the cache, and return its name there.

    Raises:
        ValueError: the name differs from `expected`.
    """
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    size = path.stat().st_size
    if expected not in ("", f"{digest}-{size}"):
        raise ValueError(f"the content of the disk image {expected[:12]} does not match its checksum")
    os.truncate(path, max(size, SLOT_BYTES))  # pads the file with a hole, to the size of a guest's disk
    path.rename(folder() / f"{digest}-{size}")
    return f"{digest}-{size}"


def size_of(name: str) -> int:
    """Return the number of bytes of an image without the padding that `keep` adds."""
    return int(name.rpartition("-")[2])


def opened(name: str) -> IO[bytes]:
    """Open an image of the cache. Its content is the first `size_of` bytes."""
    return (folder() / name).open("rb")


def once(what: str, sources: Files, build: Callable[[Path], Path]) -> str:
    """Return the name of the image that `build` makes of these sources in an empty folder. It is built once."""
    link = folder() / f"{LINK}{_fingerprint(what, sources)}"
    if not link.exists():
        with building(what) as partial:
            if not link.exists():  # another process may have built it while this one waited for the lock
                _remove(KEEP_S)
                with progress(f"building {what}"):
                    name = keep(build(partial))
                link.unlink(missing_ok=True)
                link.symlink_to(name)
    os.utime(link)  # marks the image as used
    return os.readlink(link)


def layer(what: str, sources: Files, more: Callable[[], Files] = dict, compiled: str = "") -> str:
    """Return the name of a layer. The same files give the same layer, whatever their times and owners.

    Args:
        what: describes the layer in messages.
        sources: its files.
        more: returns further files, which follow from the sources and take long to find.
        compiled: a folder of the guest whose Python modules are compiled. The guest would take a hundred times as long.

    Raises:
        UsageError: the files are too large.
    """

    def build(partial: Path) -> Path:
        files = {**more(), **sources}
        root = partial / "root"
        size = sum(file.stat().st_size for file in files.values() if isinstance(file, Path))
        if size > SLOT_BYTES * 0.9:
            raise UsageError(
                f"the disk image with {what} would be too large for --exact: its files take {size >> 20:,} MB",
                "use fewer or smaller files, or leave out --exact; a whole image is limited to "
                f"{SLOT_BYTES >> 20:,} MB",
            )
        _stage(files, root)
        if compiled:
            tools.call([sys.executable, "-S", "-c", _COMPILE, root, compiled], what)
        for parent, _, names in os.walk(root):  # servers run as another user, whatever the umask is
            os.chmod(parent, 0o755)  # noqa: S103
            for name in names if parent.endswith("__pycache__") else ():
                os.chmod(Path(parent, name), 0o644)
        reproducible_flags = ["--quiet", "-T0", "--all-root", "-x-1", "-Uclear"]
        tools.call([*tools.command("mkfs.erofs"), *reproducible_flags, partial / "layer", root], what)
        return partial / "layer"

    return once(what, sources, build)


_COMPILE: Final = """
import compileall, py_compile, sys
root, below = sys.argv[1:]
mode = py_compile.PycInvalidationMode.UNCHECKED_HASH
compileall.compile_dir(root + below, stripdir=root, prependdir="/", quiet=2, invalidation_mode=mode)
"""


def tree(source: Path, at: str, skip: Callable[[Path], bool] = lambda path: False) -> dict[str, Path | SymbolicLink]:
    """Return a file of this host, or a folder with all that is in it, as the files of a layer at the path `at`.

    A link to a file outside is replaced by that file. Compiled Python modules are left out.
    """
    entries: dict[str, Path | SymbolicLink] = {at: source} if at else {}
    top = source.resolve()
    for parent, folders, names in os.walk(source):
        folders[:] = [name for name in folders if name != "__pycache__" and not skip(Path(parent, name))]
        for path in (Path(parent, name) for name in (*folders, *names)):
            guest_path = f"{at}{str(path)[len(str(source)) :]}"
            if skip(path):
                continue
            if path.is_symlink() and (target := Path(os.path.realpath(path))).is_relative_to(top):
                entries[guest_path] = SymbolicLink(os.path.relpath(target, os.path.realpath(parent)))
            elif path.is_symlink() and path.is_dir():
                entries[guest_path] = SymbolicLink(str(target))
            elif path.is_file() or path.is_dir():
                entries[guest_path] = path
    return entries


def usage() -> tuple[int, int]:
    """Return the number of images and saved guests in the cache, and their bytes."""
    sizes = [path.stat().st_blocks * 512 for path in _stored()]
    return len(sizes), sum(sizes)


def clean() -> list[str]:
    """Remove all images, and return what was removed. A guest that runs has its images open, and keeps them."""
    count, size = usage()
    if count:
        with building("nothing"):  # only for its lock
            _remove(-1)  # however recently they were used
    return [f"{count} images of exact runs ({size // 10**6:,} MB)"] if count else []


def _stored() -> list[Path]:
    """Return the images and saved guests in the cache."""
    entries = folder().glob("*-*")
    return [path for path in entries if not path.is_symlink()]


def _remove(unused_s: float) -> None:
    """Remove the images that were unused for more than `unused_s`, and the links that then dangle."""
    for path in _stored():
        if time.time() - path.stat().st_mtime > unused_s:
            path.unlink()
    for link in folder().glob(f"{LINK}*"):
        if not link.exists():
            link.unlink()


def _fingerprint(what: str, sources: Files) -> str:
    digest = hashlib.sha256(what.encode())
    for place, source in sorted(sources.items()):
        stat = source.stat() if isinstance(source, Path) and not source.is_dir() else None
        times = stat and (stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns)
        digest.update(repr((place, source, times)).encode())
    return digest.hexdigest()


def _stage(files: Files, root: Path) -> None:
    """Write the files below `root`. Links come last, so that nothing is written through one."""
    root.mkdir()
    for place, source in sorted(files.items(), key=lambda item: isinstance(item[1], SymbolicLink)):
        path = stored_paths.inside(root, os.path.normpath(place).lstrip("/"))
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(source, SymbolicLink):
            if not os.path.lexists(path):
                path.symlink_to(source.target)
        elif isinstance(source, bytes):
            path.write_bytes(source)
            path.chmod(0o755 if source.startswith(b"#!") else 0o644)
        elif source.is_dir():
            path.mkdir(exist_ok=True)
        else:
            shutil.copyfile(source, path).chmod(0o755 if source.stat().st_mode & 0o111 else 0o644)
