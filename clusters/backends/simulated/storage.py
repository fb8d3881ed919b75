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
        status = os.fstat(descriptor)
        self.descriptor = descriptor
        self.identity = (status.st_dev, status.st_ino)
        self.appends, self.is_synchronous = how_written(descriptor, flags)
        self.is_regular = stat.S_ISREG(status.st_mode)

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
        if not (tracked := self._unflushed.get(file.identity) or self._open(file)):
            return

        descriptor, undo_log = tracked
        if at is None:
            at = _size(descriptor) if file.appends else os.lseek(file.descriptor, 0, os.SEEK_CUR)
        replaced_bytes = _size(descriptor) if count is None else count
        os.lseek(descriptor, at, os.SEEK_SET)
        before = os.read(descriptor, replaced_bytes)
        keeps_size = len(before) == count
        old_size = None if keeps_size else _size(descriptor)
        undo_log.append((at, before, old_size))

    def flush(self, file: File) -> None:
        """Make the content of a file durable."""
        if tracked := self._unflushed.get(file.identity):
            undo_log = tracked[1]
            undo_log.clear()  # the descriptor stays open, because the next write is likely to go to the same file

    def flush_all(self) -> None:
        """Make all files durable: drop each undo log, and close the descriptor that was kept for it."""
        while self._unflushed:
            descriptor = self._unflushed.popitem()[1][0]
            close(descriptor)

    def lose_unflushed(self) -> None:
        """Give each file the content that it had at its last flush."""
        for descriptor, undo_log in self._unflushed.values():
            for offset, data, size in reversed(undo_log):
                os.lseek(descriptor, offset, os.SEEK_SET)
                write(descriptor, data)
                if size is not None:
                    ftruncate(descriptor, size)
        self.flush_all()

    @contextmanager
    def changing_names(self) -> Iterator[None]:
        """Inside the block, files can be renamed and removed. Windows allows that only while nobody has them open."""
        closed = {} if IS_POSIX else {identity: undo_log for identity, (_, undo_log) in self._unflushed.items()}
        if closed:
            self.flush_all()  # only to close the descriptors; the undo logs are put back below
        try:
            yield
        finally:
            for identity, undo_log in closed.items():
                if (descriptor := open_inode(identity, self._folder)) is not None:
                    self._unflushed[identity] = descriptor, undo_log

    def _open(self, file: File) -> tuple[int, list[_Before]] | None:
        """Open a file a second time, because its writes must be undone even if the process has closed it."""
        # First close the files that have nothing to undo.
        for flushed in [identity for identity, (_, undo_log) in self._unflushed.items() if not undo_log]:
            close(self._unflushed.pop(flushed)[0])
        if (descriptor := reopen(file.descriptor, self._folder)) is not None:
            self._unflushed[file.identity] = descriptor, []
        return self._unflushed.get(file.identity)


def _size(descriptor: int) -> int:
    return os.lseek(descriptor, 0, os.SEEK_END)
