"""What a simulated machine has written and not flushed. The files are real; a power cut undoes these writes."""

from __future__ import annotations

import os
import stat
from fcntl import F_GETFL, fcntl
from os import ftruncate, pwrite  # the real ones, also while calls.py replaces them
from os import open as open_file

_Before = tuple[int, bytes, int]
"""What a write replaced: a place, the bytes there, and the length of the file."""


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

    def will_write(self, descriptor: int, count: int | None, at: int | None = None) -> None:
        """Keep what a write is going to replace.

        Args:
            descriptor: of the file.
            count: how many bytes are written; None if the file is cut off.
            at: where; None is the file's position.

        Raises:
            OSError: the disk is full or read-only.
        """
        found, flags = os.fstat(descriptor), fcntl(descriptor, F_GETFL)
        if not stat.S_ISREG(found.st_mode):
            return
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        if flags & os.O_DSYNC:
            self.flush(descriptor)
            return
        if at is None:
            at = found.st_size if flags & os.O_APPEND else os.lseek(descriptor, 0, os.SEEK_CUR)
        if (name := (found.st_dev, found.st_ino)) not in self._unflushed:
            for flushed in [other for other, (_, writes) in self._unflushed.items() if not writes]:
                os.close(self._unflushed.pop(flushed)[0])
            self._unflushed[name] = open_file(f"/proc/self/fd/{descriptor}", os.O_RDWR), []
        own, writes = self._unflushed[name]
        writes.append((at, os.pread(own, found.st_size if count is None else count, at), found.st_size))

    def flush(self, descriptor: int) -> None:
        """Make the content of a file durable."""
        found = os.fstat(descriptor)
        if known := self._unflushed.get((found.st_dev, found.st_ino)):
            known[1].clear()  # it stays open, because the next write is likely to go there, too

    def flush_all(self) -> None:
        """Make all files durable."""
        while self._unflushed:
            os.close(self._unflushed.popitem()[1][0])

    def lose_unflushed(self) -> None:
        """Give each file the content that it had at its last flush."""
        for own, writes in self._unflushed.values():
            for at, data, size in reversed(writes):
                pwrite(own, data, at)
                ftruncate(own, size)
        self.flush_all()
