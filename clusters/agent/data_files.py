"""Lists the files in a node's folder, so that a run can keep them."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Iterator

Acting = Callable[[str], contextlib.AbstractContextManager[object]]
"""Returns a context in which this process may read a file or a folder."""


def files_below(folder: str, acting: Acting) -> Iterator[tuple[str, os.stat_result]]:
    """Yield each regular file below a folder, with its status. Deleted and inaccessible files are left out."""
    folders = [folder]
    for parent in folders:  # the list grows during the loop
        entries = []
        with contextlib.suppress(OSError), acting(parent):
            for name in os.listdir(parent):
                with contextlib.suppress(OSError):
                    entries.append((path := os.path.join(parent, name), os.lstat(path)))
        folders += [path for path, status in entries if stat.S_ISDIR(status.st_mode)]
        yield from ((path, status) for path, status in entries if stat.S_ISREG(status.st_mode))


def data_files(folder: str, acting: Acting = contextlib.nullcontext) -> list[tuple[str, int, int]]:
    """Return each regular file below a folder: its relative path, its size, and where the hole at its end begins."""
    files = []
    for path, status in files_below(folder, acting):
        with contextlib.suppress(OSError, UnicodeError), acting(path):  # it is gone, or JSON cannot hold its name
            path.encode()  # raises if the name is not UTF-8
            files.append((os.path.relpath(path, folder), status.st_size, _used_bytes(path)))
    return sorted(files)


def _used_bytes(path: str) -> int:
    """Return where the data of a file ends. Servers reserve many megabytes for a log that has a few records."""
    if not hasattr(os, "SEEK_DATA"):  # a simulated node on Windows
        return os.path.getsize(path)
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    end = 0
    try:
        while True:
            next_data = os.lseek(descriptor, end, os.SEEK_DATA)
            end = os.lseek(descriptor, next_data, os.SEEK_HOLE)
    except OSError as error:
        # ENXIO means that no data follows.
        return end if error.errno == errno.ENXIO else os.fstat(descriptor).st_size
    finally:
        os.close(descriptor)
