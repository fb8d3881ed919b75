"""What a simulated machine has written and not flushed. The files are real; a power cut undoes these writes."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from os import close, ftruncate, write  # the real ones, also while calls.py replaces them
from pathlib import Path

from kingslayer.platforms import IS_POSIX
from kingslayer.platforms.files import how_written, open_inode, reopen

_Before = tuple[int, bytes, int | None]
"""What a write replaced: a place, the bytes there, and the length of the file if the write changed it."""


class File:
    """An open file.

    Args:
        descriptor: its number.
        flags: the flags with which it was opened, if they are known.

    Attributes:
        identity: its device and inode.
        appends, is_synchronous: it has O_APPEND, or O_DSYNC.
        is_regular: it is not a folder, pipe or device.
    """

    def __init__(self, descriptor: int, flags: int = 0) -> None:
        found = os.fstat(descriptor)
        self.descriptor = descriptor
        self.identity = (found.st_dev, found.st_ino)
        self.appends, self.is_synchronous = how_written(descriptor, flags)
        self.is_regular = stat.S_ISREG(found.st_mode)

    def close(self) -> None:
        """Close it, if it is still open. Its process may have closed it, and its number may belong to another file."""
        with suppress(OSError):
            if File(self.descriptor).identity == self.identity:
                close(self.descriptor)


class Storage:
    """The files of one machine. Their names are durable at once, and so is what C libraries write, such as SQLite.

    Args:
        folder: below which they lie.

    Attributes:
        error: the errno with which writes fail; 0 if they work.
        delay_s: how much longer each flush takes.
        delayed: the number of flushes that took longer.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.error = 0
        self.delay_s = 0.0
        self.delayed = 0
        self._unflushed: dict[tuple[int, int], tuple[int, list[_Before]]] = {}

    def will_write(self, file: File, count: int | None, at: int | None = None) -> None:
        """Keep what a write is going to replace.

        Args:
            count: how many bytes are written; None if the file is cut off.
            at: where; None is the file's position.

        Raises:
            OSError: the disk is full or read-only.
        """
        if not file.is_regular:
            return
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        if file.is_synchronous:
            self.flush(file)
            return
        if not (known := self._unflushed.get(file.identity) or self._open(file)):
            return
        own, writes = known
        if at is None:
            at = _size(own) if file.appends else os.lseek(file.descriptor, 0, os.SEEK_CUR)
        wanted = _size(own) if count is None else count
        os.lseek(own, at, os.SEEK_SET)
        before = os.read(own, wanted)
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
                os.lseek(own, at, os.SEEK_SET)
                write(own, data)
                if size is not None:
                    ftruncate(own, size)
        self.flush_all()

    @contextmanager
    def changing_names(self) -> Iterator[None]:
        """Inside the block, files can be renamed and removed. Windows allows that only while nobody has them open."""
        closed = {} if IS_POSIX else {identity: writes for identity, (_, writes) in self._unflushed.items()}
        if closed:
            self.flush_all()
        try:
            yield
        finally:
            for identity, writes in closed.items():
                if (own := open_inode(identity, self._folder)) is not None:
                    self._unflushed[identity] = own, writes

    def _open(self, file: File) -> tuple[int, list[_Before]] | None:
        """Open a file a second time, because its writes must be undone even if the process has closed it."""
        for flushed in [other for other, (_, writes) in self._unflushed.items() if not writes]:
            close(self._unflushed.pop(flushed)[0])
        if (own := reopen(file.descriptor, self._folder)) is not None:
            self._unflushed[file.identity] = own, []
        return self._unflushed.get(file.identity)


def _size(own: int) -> int:
    return os.lseek(own, 0, os.SEEK_END)
