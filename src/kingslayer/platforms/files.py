"""Files: opening them safely, locking them, and links."""

from __future__ import annotations

import errno
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from os import open as _open  # the real one, also while a simulation replaces it
from pathlib import Path
from typing import IO, Any, BinaryIO, Final, cast

from kingslayer.platforms import IS_LINUX, IS_POSIX
from kingslayer.platforms.needs import require_posix

_OS: Final[Any] = os
_FCNTL: Final[Any] = import_module("fcntl") if IS_POSIX else None
_NONBLOCK, _NOFOLLOW, _BINARY, _DSYNC = (
    getattr(os, f"O_{name}", 0) for name in ("NONBLOCK", "NOFOLLOW", "BINARY", "DSYNC")
)
OPEN_FILES_MAX: Final = 10240
"""What macOS grants for certain, although it calls its limit infinite."""


def open_at_once(path: Path) -> BinaryIO:
    """Open a file for reading, without waiting: a FIFO may never get a writer. Reads wait as usual."""
    file = open(path, "rb", opener=lambda name, flags: os.open(name, flags | _NONBLOCK))  # noqa: SIM115
    if _NONBLOCK:
        _OS.set_blocking(file.fileno(), True)
    return cast(BinaryIO, file)


def open_regular(path: Path | str, folder: int | None = None) -> BinaryIO:
    """Open a regular file for reading.

    Args:
        folder: descriptor of the folder to which the path is relative.

    Raises:
        OSError: there is no such file, or it is a link, a folder, a FIFO or a device.
    """
    if not stat.S_ISREG(os.stat(path, dir_fd=folder, follow_symlinks=False).st_mode):
        raise OSError(errno.EINVAL, "not a regular file", str(path))
    return cast(BinaryIO, os.fdopen(os.open(path, os.O_RDONLY | _NOFOLLOW | _NONBLOCK | _BINARY, dir_fd=folder), "rb"))


def regular_files(top: Path) -> Iterator[tuple[Path, BinaryIO]]:
    """Yield the path of each regular file below a folder, and the open file. No link is followed."""
    fwalk = getattr(os, "fwalk", None)
    entries = fwalk(top) if fwalk else ((*entry, None) for entry in os.walk(top))
    for folder, _, names, descriptor in entries:
        for path in (Path(folder, name) for name in sorted(names)):
            with suppress(OSError), open_regular(path.name if fwalk else path, descriptor) as file:
                yield path, file


def lock(file: IO[Any] | int, *, shared: bool = False, wait: bool = True) -> None:
    """Lock an open file until it is closed, or this process ends. On Windows, this does nothing.

    Raises:
        BlockingIOError: another process has locked it, and `wait` is False.
        UsageError: this is Windows, and `wait` is False: whether another process has the file cannot be known.
    """
    if not wait:
        require_posix("this command")
    if _FCNTL:
        _FCNTL.flock(file, (_FCNTL.LOCK_SH if shared else _FCNTL.LOCK_EX) | (0 if wait else _FCNTL.LOCK_NB))


def unlock(file: IO[Any]) -> None:
    """Release a lock, also if a forked process has a copy of the file."""
    if _FCNTL:
        _FCNTL.flock(file, _FCNTL.LOCK_UN)


def close_to_others(folder: Path) -> None:
    """Check that this user owns a folder, and set its mode to 0700. A symbolic link is not followed."""
    if not IS_POSIX:
        return  # on Windows, the user's folders are private already
    descriptor = os.open(folder, os.O_RDONLY | _OS.O_DIRECTORY | _NOFOLLOW)
    try:
        if os.fstat(descriptor).st_uid != _OS.geteuid():
            raise PermissionError(f"{folder} belongs to another user")
        _OS.fchmod(descriptor, 0o700)
    finally:
        os.close(descriptor)


def point_link(link: Path, target: Path, spare: Path) -> None:
    """Point a link at a folder. Windows gets a junction, which needs no privilege, if its file system has them.

    Args:
        link: its path. It may exist.
        target: the folder, relative to the link's folder.
        spare: an unused path, from which the new link replaces the old one in one step.
    """
    if sys.platform == "win32":
        import _winapi

        try:
            link.unlink(missing_ok=True)
            _winapi.CreateJunction(str((link.parent / target).resolve()), str(link))
        except OSError:
            with suppress(OSError):
                link.rmdir()  # the empty folder that was to become the junction
    else:
        if link.is_dir() and not link.is_symlink():  # an archiver has followed the link, and made a copy
            with suppress(FileNotFoundError):  # another run has just moved it
                link.rename(link.with_name(f".{link.name}-before-{target.name}"))
        spare.symlink_to(target)
        spare.replace(link)


def how_written(descriptor: int, flags: int) -> tuple[bool, bool]:
    """Return whether writes to a file append, and whether they are durable at once. Windows knows only `flags`."""
    if _FCNTL:
        flags = _FCNTL.fcntl(descriptor, _FCNTL.F_GETFL)
    return bool(flags & os.O_APPEND), bool(flags & _DSYNC)


def reopen(descriptor: int, folder: Path) -> int | None:
    """Open a file a second time, to read and write. It lies below `folder`; None if it has no name there any more."""
    if IS_LINUX:
        return _open(f"/proc/self/fd/{descriptor}", os.O_RDWR)
    status = os.fstat(descriptor)
    return open_inode((status.st_dev, status.st_ino), folder)


def open_inode(identity: tuple[int, int], folder: Path) -> int | None:
    """Open the file below a folder that has this device and inode, to read and write; None if there is none."""
    for path in folder.rglob("*"):
        if ((status := path.lstat()).st_dev, status.st_ino) == identity:
            return _open(path, os.O_RDWR | _BINARY)
    return None


def raise_open_files() -> int | None:
    """Raise the limit on open files as far as this user may, and return it; None if there is no limit."""
    if not IS_POSIX:
        return None
    resource: Any = import_module("resource")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in (hard, OPEN_FILES_MAX):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return None if limit == resource.RLIM_INFINITY else int(limit)
    return int(soft)
