"""Shows a folder as if all its files belonged to another user, by an idmapped mount. No file is copied or changed."""

from __future__ import annotations

import errno
import os
import struct

from kingslayer.clusters.agent.processes import LIBC, linux_version
from kingslayer.clusters.agent.volume import call

LINUX_MIN = (5, 19)  # before it, an overlay refuses such a mount as its layer
OPEN_TREE, MOVE_MOUNT, MOUNT_SETATTR = 428, 429, 442  # on every architecture
CURRENT_FOLDER, CLONE, EMPTY_PATH, FROM_EMPTY_PATH = -100, 1, 0x1000, 4
PR_SET_DUMPABLE = 4
NEW_USERS, IDMAP = 0x10000000, 0x100000  # CLONE_NEWUSER, MOUNT_ATTR_IDMAP


def show_as_owned(folder: str, user: int) -> None:
    """Cover a folder, in this process's own mounts, with a view in which the files of its owner belong to `user`.

    Raises:
        OSError: the kernel or the file system cannot do it.
    """
    if linux_version() < LINUX_MIN:
        raise OSError(errno.ENOSYS, "the kernel is too old for ID-mapped mounts")
    attributes = struct.pack("4Q", IDMAP, 0, 0, user_namespace(os.stat(folder), user))
    tree = LIBC.syscall(OPEN_TREE, CURRENT_FOLDER, os.fsencode(folder), CLONE | os.O_CLOEXEC)  # if -1, the next fails
    call("syscall", MOUNT_SETATTR, tree, b"", EMPTY_PATH, attributes, len(attributes))
    call("syscall", MOVE_MOUNT, tree, b"", CURRENT_FOLDER, os.fsencode(folder), FROM_EMPTY_PATH)


def user_namespace(owner: os.stat_result, user: int) -> int:
    """Return a descriptor of a new user namespace that maps the owner and the group of a file to `user`."""
    if not (child := os.fork()):
        LIBC.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)  # otherwise opening its namespace needs CAP_SYS_PTRACE
        os._exit(LIBC.unshare(NEW_USERS))
    try:
        os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)  # a zombie keeps its namespace
        for name, number in (("uid_map", owner.st_uid), ("gid_map", owner.st_gid)):
            with open(f"/proc/{child}/{name}", "w") as file:
                file.write(f"{number} {user} 1")
        return os.open(f"/proc/{child}/ns/user", os.O_RDONLY)
    finally:
        os.waitpid(child, 0)
