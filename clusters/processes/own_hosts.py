"""Gives a process and its children an /etc/hosts of their own, in a new mount namespace. The host keeps its file.

A supervisor imports this file, so it imports little.
"""

from __future__ import annotations

import os

from kingslayer.clusters.agent.processes import call

NEW_MOUNTS = 0x00020000  # CLONE_NEWNS
NEW_USERS = 0x10000000  # CLONE_NEWUSER
SLAVE_ALL = 0x80000 | 0x4000  # MS_SLAVE, MS_REC
BIND = 0x1000  # MS_BIND


def use_files(folder: str) -> None:
    """Let each file of a folder cover its namesake in /etc, for this process. It must have one thread.

    Raises:
        OSError: the kernel does not allow it. The process may then be half-way into a user namespace.
    """
    try:
        call("unshare", NEW_MOUNTS)
    except PermissionError:
        uid = os.getuid()
        gid = os.getgid()
        call("unshare", NEW_USERS | NEW_MOUNTS)
        for name, text in (("setgroups", "deny"), ("uid_map", f"{uid} {uid} 1"), ("gid_map", f"{gid} {gid} 1")):
            with open(f"/proc/self/{name}", "w") as file:
                file.write(text)

    call("mount", None, b"/", None, SLAVE_ALL, None)  # so that the host does not see the next mounts
    for name in os.listdir(folder):
        call("mount", os.fsencode(f"{folder}/{name}"), os.fsencode(f"/etc/{name}"), None, BIND, None)
