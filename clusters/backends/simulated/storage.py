"""What a simulated machine has written and not flushed. The files are real; a power cut undoes these writes."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from fcntl import F_GETFL, fcntl
from os import close, ftruncate, pwrite  # the real ones, also while calls.py replaces them
from os import open as open_file

_Before = tuple[int, bytes, int | None]
"""What a write replaced: a place, the bytes there, and the length of the file if the write changed it."""


class File:
    """An open file.

    Attributes:
        descriptor: its number.
        identity: its device and inode.
        flags: with which it was opened.
        is_regular: it is no folder, pipe or device.
    """

    def __init__(self, descriptor: int) -> None:
        found = os.fstat(descriptor)
        self.descriptor, self.identity = descriptor, (found.st_dev, found.st_ino)
        self.flags, self.is_regular = fcntl(descriptor, F_GETFL), stat.S_ISREG(found.st_mode)

    def close(self) -> None:
        """Close it, if it is still open. Its process may have closed it, and its number may belong to another file."""
        with suppress(OSError):
            if File(self.descriptor).identity == self.identity:
                close(self.descriptor)


class Storage:
    """The files of one machine. Their names are durable at once, and so is what C libraries write, such as SQLite.

    Attributes:
        error: the errno with which writes fail; 0 if they work.
        delay_s: how much longer each flush takes.
        delayed: the number of flushes that took longer.
    """

    def __init__(self) -> None:
        self.error = 0
        self.delay_s = 0.0
        self.delayed = 0
        self._unflushed: dict[tuple[int, int], tuple[int, list[_Before]]] = {}

    def will_write(self, file: File, count: int | None, at: int | None = None) -> None:
        """Keep what a write is going to replace.

        Args:
            file: that is written.
            count: how many bytes are written; None if the file is cut off.
            at: where; None is the file's position.

        Raises:
            OSError: the disk is full or read-only.
        """
        if not file.is_regular:
            return
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        if file.flags & os.O_DSYNC:
            self.flush(file)
            return
        own, writes = self._unflushed.get(file.identity) or self._open(file)
        if at is None:
            at = _size(own) if file.flags & os.O_APPEND else os.lseek(file.descriptor, 0, os.SEEK_CUR)
        before = os.pread(own, _size(own) if count is None else count, at)
        writes.append((at, before, None if len(before) == count else _size(own)))

    def flush(self, file: File) -> None:
        """Make the content of a file durable."""
        if known := self._unflushed.get(file.identity):
            known[1].clear()  # it stays open, because the next write is likely to go there, too

    def flush_all(self) -> None:
        """Make all files durable."""
        while self._unflushed:
            close(self._unflushed.popitem()[1][0])

    def lose_unflushed(self) -> None:
        """Give each file the content that it had at its last flush."""
        for own, writes in self._unflushed.values():
            for at, data, size in reversed(writes):
                pwrite(own, data, at)
                if size is not None:
                    ftruncate(own, size)
        self.flush_all()

    def _open(self, file: File) -> tuple[int, list[_Before]]:
        """Open a file a second time, because its writes must be undone even if the process has closed it."""
        for flushed in [other for other, (_, writes) in self._unflushed.items() if not writes]:
            close(self._unflushed.pop(flushed)[0])
        self._unflushed[file.identity] = open_file(f"/proc/self/fd/{file.descriptor}", os.O_RDWR), []
        return self._unflushed[file.identity]


def _size(own: int) -> int:
    return os.lseek(own, 0, os.SEEK_END)
