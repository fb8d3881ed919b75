"""Tears a write: only its first sectors reach the file.

A disk writes a sector as a whole, and servers rely on that. So a write is torn only at the border of a sector. The
agent writes the first part itself when the server is dead, by a copy of the server's descriptor. So the part goes where
the kernel would have put it, whatever other threads have written meanwhile, and into no file that the server may not
write.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import struct
from typing import TYPE_CHECKING

from kingslayer.clusters.agent.processes import LIBC
from kingslayer.clusters.agent.ptrace import peek

if TYPE_CHECKING:
    from kingslayer.clusters.agent.seccomp import SystemCall

WRITES = ("write", "writev", "pwrite", "pwritev", "pwritev2", "aio_write", "aio_writev")
"""The writes that can be torn. Those of Linux AIO are requests in an io_submit, with the arguments of pwritev2."""
WITH_FLAGS = ("pwritev2", "aio_write", "aio_writev")
SECTOR_BYTES = 512
BYTES_MAX = 16 << 20  # of a longer write, only the beginning is looked at
PIECES_MAX = 1024
PIDFD_OPEN = 434
PIDFD_GETFD = 438  # Linux 5.6
APPENDS = 0x10  # RWF_APPEND


class HeldWrite:
    """A write that is held, with its data and its open file.

    Raises:
        OSError: its thread has ended, its arguments are wrong, or the kernel is too old.
    """

    def __init__(self, call: SystemCall) -> None:
        descriptor, address, count, offset, _, flags = call.arguments
        # None means the file's current position. pwritev2 asks for that with the offset -1.
        self.offset = offset if call.name not in ("write", "writev") and offset < 1 << 63 else None
        self.appends = call.name in WITH_FLAGS and bool(flags & APPENDS)
        self.data = b""
        with open(f"/proc/{call.thread}/mem", "rb", buffering=0) as file:
            memory = file.fileno()
            pieces = [(address, count)]
            if "v" in call.name:  # writev and its variants take an array of struct iovec
                pieces = list(struct.iter_unpack("qQ", peek(memory, 16 * min(count, PIECES_MAX), address)))
            for start, size in pieces:
                self.data += peek(memory, min(size, BYTES_MAX - len(self.data)), start & ~(1 << 63))
        self.descriptor = copy_descriptor(call.thread, descriptor)

    def position(self) -> int:
        """Return where in the file the write would begin now."""
        if self.appends or fcntl.fcntl(self.descriptor, fcntl.F_GETFL) & os.O_APPEND:
            return os.fstat(self.descriptor).st_size
        return os.lseek(self.descriptor, 0, os.SEEK_CUR) if self.offset is None else self.offset

    def kept_bytes(self) -> int:
        """Return how many bytes precede the middle sector boundary of the write; 0 if it crosses no boundary."""
        borders = range(SECTOR_BYTES - self.position() % SECTOR_BYTES, len(self.data), SECTOR_BYTES)
        return borders[len(borders) // 2] if borders else 0

    def tear(self) -> int:
        """Write the first part, and return its size. The server must be dead."""
        # O_DIRECT would require an aligned buffer.
        fcntl.fcntl(self.descriptor, fcntl.F_SETFL, fcntl.fcntl(self.descriptor, fcntl.F_GETFL) & ~os.O_DIRECT)
        return os.pwrite(self.descriptor, self.data[: self.kept_bytes()], self.position())

    def close(self) -> None:
        os.close(self.descriptor)


def copy_descriptor(thread: int, descriptor: int) -> int:
    """Return a descriptor of our own for a file that a thread has open. Both share the position in the file."""
    with open(f"/proc/{thread}/status", "rb") as status:
        pid = next(int(line.split()[1]) for line in status if line.startswith(b"Tgid:"))
    pidfd = LIBC.syscall(PIDFD_OPEN, pid, 0)
    copy = int(LIBC.syscall(PIDFD_GETFD, pidfd, descriptor, 0)) if pidfd >= 0 else -1
    error_code = ctypes.get_errno()
    if pidfd >= 0:
        os.close(pidfd)
    if copy < 0:
        raise OSError(error_code, os.strerror(error_code))
    return copy
