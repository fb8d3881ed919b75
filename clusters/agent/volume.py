"""A file system of its own for the node's folder: ext4 on a loop device. It can lose its power, fill up, or fail.

The image file is unlinked as soon as the loop device holds it, and the device frees itself with its last user. So
nothing is left when the mount goes. The mount goes with the last process of a namespace, or with the container, even if
they are killed.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import struct
from collections.abc import Callable

from kingslayer.clusters.agent.processes import AgentRefusal, call, tool
from kingslayer.clusters.agent.rights import as_server, make_folder, server_user

BYTES = 1 << 30  # sparse: what is never written takes no space
COMMIT_S = 600  # long enough that the journal is written only when a program flushes
LOOP_CONTROL = "/dev/loop-control"
LOOP_CONTROL_NUMBERS = (10, 237)
LOOP_MAJOR = 7
LOOP_CONFIGURE = 0x4C0A
LOOP_GET_FREE = 0x4C82
LOOP_FLAGS = struct.Struct("52xI")  # of struct loop_info64, from its start
LOOP_CONFIG_BYTES = 304
LOOP_AUTOCLEAR = 4
SHUTDOWN = 0x8004587D  # EXT4_IOC_SHUTDOWN
WITHOUT_LOG_FLUSH = 2  # EXT4_GOING_FLAGS_NOLOGFLUSH
NOATIME = 1024
REMOUNT = 32
DETACH = 2
TRIES = 20
BALLAST = ".kingslayer-ballast"
BLOCK_BYTES = 4096
LEFT_MAX = 4  # blocks. More were freed during the fill, and can be taken later


class Volume:
    """A file system that is mounted at a folder until `close`.

    Args:
        folder: created if it does not exist.
        release: called before each unmount, to end what still uses the file system.

    Raises:
        AgentRefusal: this node may not mount a loop device, or its kernel cannot.
    """

    def __init__(self, folder: str, release: Callable[[], None]) -> None:
        self.folder = folder
        self.release = release
        make_folder(folder)
        self.device, self.descriptor = attach(f"{folder}.img")
        self.mounted = False
        self.left = 0  # the blocks that were still free after the last fill
        self.format()

    def format(self) -> None:
        """Create an empty file system, in place of any other, and mount it."""
        self.unmount()
        options = f"lazy_itable_init=1,lazy_journal_init=1,root_owner={server_user()}:{server_user()}"
        tool(["mkfs.ext4", "-qF", "-m", "0", "-E", options, self.device])
        self.mount()
        os.rmdir(f"{self.folder}/lost+found")

    def mount(self) -> None:
        """Mount the file system; this replays its journal."""
        # By default ext4 flushes a file that replaces another one. POSIX does not promise that, and it hides lost data.
        # `cut` keeps all that has reached the loop device, so no barrier need push it on to the host's disk.
        options = f"commit={COMMIT_S},errors=remount-ro,noauto_da_alloc,barrier=0"
        call("mount", self.device.encode(), self.folder.encode(), b"ext4", NOATIME, options.encode())
        self.mounted = True

    def unmount(self) -> None:
        """Unmount the file system if it is mounted. No process may use it."""
        if self.mounted:
            self.release()
            call("umount2", self.folder.encode(), 0)
            self.mounted = False

    def close(self) -> None:
        """Unmount it, at once or when its last user has ended, and release the loop device."""
        if self.mounted:
            call("umount2", self.folder.encode(), DETACH)
        os.close(self.descriptor)

    def cut(self) -> None:
        """Lose all data that was not flushed, as in a power failure, and mount what is left.

        Every process that uses the file system must be dead.
        """
        folder = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(folder, SHUTDOWN, struct.pack("I", WITHOUT_LOG_FLUSH))
        finally:
            os.close(folder)
        self.unmount()
        self.mount()

    def fill(self) -> None:
        """Fill the disk with a file. Its blocks are reserved and never written."""
        with as_server(self.folder):
            self._fill(os.open(os.path.join(self.folder, BALLAST), os.O_RDWR | os.O_CREAT, 0o600))

    def _fill(self, descriptor: int) -> None:
        """Grow the file in ever smaller steps until no block is free, and close it."""
        try:
            end = os.fstat(descriptor).st_size
            step_bytes = BYTES
            while step_bytes >= BLOCK_BYTES:
                try:
                    os.posix_fallocate(descriptor, end, step_bytes)
                    end += step_bytes
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step_bytes //= 2
        finally:
            os.close(descriptor)
        # A few blocks may stay free. Any more were freed during the fill, and `refill` takes them.
        self.left = min(self.room(), LEFT_MAX)

    def refill(self) -> None:
        """Fill the space that was freed since `fill`. Servers delete files when the disk is full."""
        if self.room() > self.left:
            self.fill()

    def room(self) -> int:
        """Return the number of free blocks."""
        return os.statvfs(self.folder).f_bavail

    def free(self) -> None:
        """Delete the file that fills the disk."""
        with contextlib.suppress(FileNotFoundError):
            os.unlink(os.path.join(self.folder, BALLAST))

    def fail(self) -> None:
        """Make it read-only, also for files that are open. ext4 does the same when its disk fails."""
        call("mount", None, self.folder.encode(), None, NOATIME | REMOUNT, b"abort")


def attach(image: str) -> tuple[str, int]:
    """Create a loop device with an unnamed image; return its path, and the descriptor that keeps it alive."""
    descriptor = os.open(image, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
    os.unlink(image)
    with contextlib.ExitStack() as opened:
        opened.callback(os.close, descriptor)
        os.truncate(descriptor, BYTES)
        config = struct.pack("II", descriptor, 0) + LOOP_FLAGS.pack(LOOP_AUTOCLEAR)
        control = special(LOOP_CONTROL, stat.S_IFCHR, LOOP_CONTROL_NUMBERS)
        opened.callback(os.close, control)
        for _ in range(TRIES):
            number = fcntl.ioctl(control, LOOP_GET_FREE)
            path = f"/dev/loop{number}"
            device = special(path, stat.S_IFBLK, (LOOP_MAJOR, number))
            try:
                # the device frees itself with its last user
                fcntl.ioctl(device, LOOP_CONFIGURE, config.ljust(LOOP_CONFIG_BYTES, b"\0"))
            except OSError as error:
                os.close(device)
                if error.errno != errno.EBUSY:
                    raise
            else:
                return path, device
        raise AgentRefusal(
            f"no loop device is available: another program took the free device first in each of {TRIES} attempts"
        )


def special(path: str, kind: int, numbers: tuple[int, int]) -> int:
    """Open a device file, and create it if it is missing. A container lacks the devices added after its start."""
    if not os.path.exists(path):
        os.mknod(path, kind | 0o600, os.makedev(*numbers))
    return os.open(path, os.O_RDWR)
