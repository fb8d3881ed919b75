"""Asks the kernel how processes have ended that are not children of the agent.

There are two ways. Process accounting reports each process, but needs root. A pidfd needs Linux 6.15, and reports only
the processes that the agent has seen alive.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
from typing import NamedTuple

from kingslayer.clusters.agent.processes import LIBC

RECORD = struct.Struct("xB2xI8xII24x16s")  # struct acct_v3: version, wait status, pid, parent, name
RECORD_VERSION = 3
PIDFD_INFO = struct.Struct("Q52xi")  # struct pidfd_info: mask, wait status
PIDFD_GET_INFO = 0xC040FF0B
PIDFD_INFO_EXIT = 8


class ProcessEnd(NamedTuple):
    """How a process has ended. `status` is as from waitpid. The kernel may not tell its parent and its name."""

    pid: int
    status: int
    parent: int = 0
    name: str = ""


class Accounting:
    """Reads the records of acct(2). That call affects the whole PID namespace, which must thus be the node's own.

    Raises:
        OSError: the kernel refuses, or writes records without a pid.
    """

    look_s = 0.2
    """How often to list the processes. That only improves their names."""

    def __init__(self) -> None:
        path = f"/dev/shm/.kingslayer-{os.urandom(8).hex()}"  # noqa: S108 - in memory, so no disk fault reaches it
        self._file = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            is_refused = LIBC.acct(path.encode()) != 0
        finally:
            os.unlink(path)

        if is_refused or not self._has_usable_records():
            LIBC.acct(None)
            os.close(self._file)
            raise OSError("process accounting is not available")

    def follow(self, pid: int) -> None:
        """Do nothing: each process gets a record."""

    def ends(self, gone: set[int]) -> list[ProcessEnd]:
        """Return the ends of all processes since the last call."""
        records = b""
        while chunk := os.read(self._file, 1024 * RECORD.size):
            records += chunk
        return [
            ProcessEnd(pid, status, parent, name.partition(b"\0")[0].decode(errors="replace"))
            for _, status, pid, parent, name in RECORD.iter_unpack(records)
        ]

    def _has_usable_records(self) -> bool:
        os.waitpid(_short_lived_child(), 0)
        record = os.read(self._file, RECORD.size)
        return len(record) == RECORD.size and RECORD.unpack(record)[0] == RECORD_VERSION


class Pidfds:
    """Keeps a pidfd of each process. It tells the wait status once the process's parent has collected that.

    Raises:
        OSError: this kernel cannot do that.
    """

    look_s = 0.05
    """How often to list the processes. One that lives for less may be missed."""

    def __init__(self) -> None:
        self._descriptors: dict[int, int] = {}
        pid = _short_lived_child()
        self.follow(pid)
        os.waitpid(pid, 0)
        if not self.ends({pid}):
            raise OSError("a pidfd does not tell how its process has ended")

    def follow(self, pid: int) -> None:
        """Report the end of this process later."""
        with contextlib.suppress(OSError, AttributeError):  # it is gone, or this Python was built without pidfds
            self._descriptors[pid] = os.pidfd_open(pid)

    def ends(self, gone: set[int]) -> list[ProcessEnd]:
        """Return the ends of these processes, which no longer exist."""
        ends = []
        for pid in gone & self._descriptors.keys():
            descriptor = self._descriptors.pop(pid)
            with contextlib.suppress(OSError):
                answer = fcntl.ioctl(descriptor, PIDFD_GET_INFO, PIDFD_INFO.pack(PIDFD_INFO_EXIT, 0))
                mask, status = PIDFD_INFO.unpack(answer)
                if mask & PIDFD_INFO_EXIT:
                    ends.append(ProcessEnd(pid, status))
            os.close(descriptor)
        return ends


def best_source(*, has_own_pids: bool) -> Accounting | Pidfds | None:
    """Return the best way to ask this kernel; None if there is none."""
    if has_own_pids:
        with contextlib.suppress(OSError):
            return Accounting()
    with contextlib.suppress(OSError):
        return Pidfds()
    return None


def _short_lived_child() -> int:
    pid = os.fork()
    if pid == 0:
        os._exit(0)
    return pid
