"""Runs the server in the files of the user's machine, which a container has below HOST.

So the server has the user's interpreter, libraries and settings, while the agent keeps the tools of the node's image.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from kingslayer.clusters.agent.host_files import BIND_ALL, bind, name_user, show
from kingslayer.clusters.agent.image_root import NEW_MOUNTS, OF_THE_NODE, PRIVATE_ALL
from kingslayer.clusters.agent.layers import make_read_only
from kingslayer.clusters.agent.machine_ids import MACHINE_ID_FILES
from kingslayer.clusters.agent.processes import AgentRefusal, call
from kingslayer.clusters.agent.volume import DETACH

if TYPE_CHECKING:
    from kingslayer.clusters.agent.machine import Machine

HOST = "/host"
_SCRATCH = ("/tmp", "/var/tmp")  # noqa: S108 (each node has its own)
_OF_THE_CONTAINER = {
    **{path: path for path in ("/etc/hosts", "/etc/hostname", "/etc/resolv.conf")},
    **dict.fromkeys(MACHINE_ID_FILES, "/etc/machine-id"),
}
"""The container's files that the server gets, by the path at which it gets them."""


def prepare(inodes: dict[str, int], links: dict[str, str], writable: Sequence[str] = ()) -> None:
    """Check by their inodes that the mounts are the user's, and create the links to them.

    All mounts but those in `writable` become read-only.
    """

    def is_writable(path: str) -> bool:
        return any(f"{path}/".startswith(f"{HOST}{mount}/") for mount in writable)

    for path, inode in inodes.items():
        if os.stat(HOST + path).st_ino != inode:
            raise AgentRefusal(f"the Docker engine has another {path} than this process, so it would run another build")

    # Before version 25, Docker leaves the mounts below a read-only one writable.
    with open("/proc/self/mountinfo", "rb") as file:
        # Field 4 is the mount point, and field 5 has its options.
        points = [fields[4] for fields in map(bytes.split, file) if fields[5].startswith(b"rw")]
    for escaped in points:
        # mountinfo escapes some characters in octal, such as \040 for a space.
        point = os.fsdecode(re.sub(rb"\\(\d{3})", lambda octal: bytes([int(octal[1], 8)]), escaped))
        if point.startswith(f"{HOST}/") and not is_writable(point):
            try:
                make_read_only(point)
            except OSError:  # such as a user's FUSE mount, which is closed to root
                with contextlib.suppress(OSError):  # another mount hides it already
                    call("umount2", os.fsencode(point), DETACH)

    for link, target in links.items():
        os.makedirs(os.path.dirname(HOST + link), exist_ok=True)
        os.symlink(target, HOST + link)

    for name in _SCRATCH:
        folder = HOST + os.path.join(os.path.dirname(name), links.get(name, name))  # /tmp may be a link to a disk
        if is_writable(os.path.normpath(folder)):
            continue  # it is the user's own, as on the backend netns
        os.makedirs(folder, exist_ok=True)
        os.chmod(folder, 0o1777)  # noqa: S103 (as on any machine)


def enter(machine: Machine, wanted: list[str]) -> None:
    """Chroot into the host's files, with the node's folder at its usual path.

    Call this in a child that still has the agent's privileges. `wanted` are the paths that the server must reach.
    """
    call("unshare", NEW_MOUNTS)
    call("mount", None, b"/", None, PRIVATE_ALL, None)
    for path in sorted({*OF_THE_NODE, machine.folder, machine.logs}):
        bind(path, HOST + path)
    container_files = {path: os.open(source, os.O_PATH) for path, source in _OF_THE_CONTAINER.items()}

    os.chroot(HOST)
    os.chdir(machine.folder)
    for path, descriptor in container_files.items():
        with contextlib.suppress(OSError):  # the user's machine may lack the file
            call("mount", f"/proc/self/fd/{descriptor}".encode(), path.encode(), None, BIND_ALL, None)
    name_user()
    show({}, wanted)
