"""Lists the files in a node's folder, so that a run can keep them."""

from __future__ import annotations

import contextlib
import errno
import os
import stat


def data_files(folder: str) -> list[tuple[str, int, int]]:
    """Return each regular file below a folder: its relative path, its size, and where the hole at its end begins."""
    found = []
    for parent, _, names in os.walk(folder):
        for path in (os.path.join(parent, name) for name in names):
            with contextlib.suppress(OSError, UnicodeError):  # it is gone or closed, or JSON cannot hold its name
                path.encode()
                if stat.S_ISREG((status := os.lstat(path)).st_mode):
                    found.append((os.path.relpath(path, folder), status.st_size, _used_bytes(path)))
    return sorted(found)


def _used_bytes(path: str) -> int:
    """Return where the data of a file ends. Servers reserve many megabytes for a log that has a few records."""
    if not hasattr(os, "SEEK_DATA"):  # a simulated node on Windows
        return os.path.getsize(path)
    descriptor, end = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), 0
    try:
        while True:
            end = os.lseek(descriptor, os.lseek(descriptor, end, os.SEEK_DATA), os.SEEK_HOLE)
    except OSError as error:
        return end if error.errno == errno.ENXIO else os.fstat(descriptor).st_size
    finally:
        os.close(descriptor)
