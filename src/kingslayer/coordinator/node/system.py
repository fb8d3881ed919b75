"""What a node needs of its operating system, where Linux, macOS and Windows differ.

A node runs on machines that have nothing of kingslayer but this package, so it cannot use kingslayer.platforms. On
Windows it runs only in the simulator, where no other process competes for its folder and names are durable at once.
"""

from __future__ import annotations

import os
import socket
from importlib import import_module
from pathlib import Path
from typing import Any, Final

_OS: Final[Any] = os
_FCNTL: Final[Any] = import_module("fcntl") if hasattr(os, "fork") else None


def open_file(path: Path) -> int:
    """Open a file to read and write."""
    return os.open(path, os.O_RDWR | getattr(os, "O_BINARY", 0))


def reserve(file: int, start: int, end: int) -> None:
    """Let a file grow to `end`. Linux allocates the blocks from `start` on."""
    if hasattr(os, "posix_fallocate"):
        _OS.posix_fallocate(file, start, end - start)
    else:
        os.ftruncate(file, end)


def write_at(file: int, data: bytes | bytearray | memoryview, offset: int) -> int:
    """Write at an offset, and return how many bytes were written."""
    if hasattr(os, "pwrite"):
        return int(_OS.pwrite(file, data, offset))
    os.lseek(file, offset, os.SEEK_SET)
    return os.write(file, data)


def flush(file: int, *, data_only: bool = False) -> None:
    """Return when a file is on the disk. On macOS, fsync alone leaves it in the disk's cache."""
    getattr(os, "fdatasync" if data_only else "fsync", os.fsync)(file)
    # In a simulation, `os.fsync` is replaced, and the disk has no such cache.
    if hasattr(_FCNTL, "F_FULLFSYNC") and os.fsync.__module__ == "posix":
        _FCNTL.fcntl(file, _FCNTL.F_FULLFSYNC)


def flush_names(folder: Path) -> None:
    """Return when the names of a folder's files are on the disk."""
    if _FCNTL:  # Windows has no fcntl
        opened = os.open(folder, os.O_RDONLY | _OS.O_DIRECTORY)
        try:
            flush(opened)
        finally:
            os.close(opened)


def lock(folder: Path) -> int | None:
    """Lock a folder until this process ends, and return the descriptor that holds the lock.

    Raises:
        OSError: another process has locked it.
    """
    if not _FCNTL:  # Windows
        return None
    opened = os.open(folder, os.O_RDONLY | _OS.O_DIRECTORY)
    try:
        _FCNTL.flock(opened, _FCNTL.LOCK_EX | _FCNTL.LOCK_NB)
    except BlockingIOError as error:
        os.close(opened)
        raise OSError(error.errno, "another process is already using this data folder", str(folder)) from None
    return opened


def limit_silence(connection: socket.socket, limit_ms: int) -> None:
    """End a connection whose data are not acknowledged for this long. macOS keeps its own, longer limit."""
    if option := getattr(socket, "TCP_USER_TIMEOUT", 0):
        connection.setsockopt(socket.IPPROTO_TCP, option, limit_ms)
