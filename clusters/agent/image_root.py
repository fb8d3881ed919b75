"""Runs the server in the files of a container image. The image needs no Python and no shell: the agent stays outside.

Between fork and exec, the server's process gets mounts of its own and changes its root folder. An overlay keeps what
the server writes in the node's folder, so disk faults reach these files, too. The mounts end with the process.
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
from typing import TYPE_CHECKING, Any

from kingslayer.clusters.agent.host_files import BIND_ALL, make_point
from kingslayer.clusters.agent.owned_mounts import show_as_owned
from kingslayer.clusters.agent.processes import Refused
from kingslayer.clusters.agent.rights import USER, as_server, server_user
from kingslayer.clusters.agent.volume import call

if TYPE_CHECKING:
    from kingslayer.clusters.agent.machine import Machine

CHANGES = ".kingslayer-image"
"""In the node's folder: what the server has changed in its image."""
NEW_MOUNTS, NEW_HOSTNAME = 0x00020000, 0x04000000  # CLONE_NEWNS, CLONE_NEWUTS
PRIVATE_ALL = 1 << 18 | 16384  # MS_PRIVATE, MS_REC
READ_ONLY = frozenset(
    f"{above}/{name}"
    for above in ("", "/usr", "/usr/local")
    for name in ("bin", "sbin", "lib", "lib64", "libexec", "include", "share")
)
"""`give_folders` leaves these out. They are most of an image, so that makes the start quick."""


def spawn_in(machine: Machine, root: dict[str, Any], argv: list[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a child in an image, as `machine.spawn` does outside of one.

    Args:
        machine: the node.
        root: the fields of kingslayer.api.nodes.Root.
        argv: the command line, with paths of the image.
        options: for `machine.spawn`.

    Raises:
        Refused: the image cannot be entered.
    """
    ours, theirs = socket.socketpair()

    def first() -> None:
        try:
            enter(root | {"mounts": {machine.logs: machine.logs, **root["mounts"]}}, machine.folder, machine.ip)
        except OSError as error:  # subprocess would hide the reason
            theirs.send(str(error).encode())
            raise
        socket.send_fds(theirs, [b"ok"], [os.open("/", os.O_PATH)])

    machine.release_image()
    with ours, theirs:
        ours.setblocking(False)
        try:
            process = machine.spawn(argv, machine.folder, first=first, **options)
        except subprocess.SubprocessError:
            raise Refused(
                f"cannot start the server inside its image's file system: {ours.recv(1000).decode(errors='replace')}"
            ) from None
        _, (machine.image,), _, _ = socket.recv_fds(ours, 2, 1)
    return process


def enter(root: dict[str, Any], folder: str, ip: str) -> None:
    """In a child with the agent's privileges: make the image its root, with the node's folder at its usual path."""
    call("unshare", NEW_MOUNTS | NEW_HOSTNAME)
    call("mount", None, b"/", None, PRIVATE_ALL, None)
    if root["hostname"]:
        socket.sethostname(root["hostname"])
    sources = {"/dev": "/dev", "/sys": "/sys", folder: folder, **root["mounts"]}
    held = {inside: os.open(outside, os.O_PATH) for inside, outside in sources.items()}
    is_folder = {inside: os.path.isdir(outside) for inside, outside in sources.items()}
    proc = os.open("/proc", os.O_RDONLY)
    change_to_writable(root["folder"], folder)
    os.chroot(".")  # from here on, no link of the image leads out of it
    workdir = root["workdir"] or folder
    for path in sorted(root["tmpfs"]):
        os.makedirs(path, exist_ok=True)
        call("mount", b"tmpfs", path.encode(), b"tmpfs", 0, None)
    for path in ("/proc", "/etc", "/tmp", workdir, *root["volumes"]):  # noqa: S108 (the image's own)
        os.makedirs(path, exist_ok=True)
    for inside in sources:
        make_point(inside, is_folder=is_folder[inside])
    for top in ("/", workdir, *root["volumes"]):
        give_folders(top)
    for path in (*root["volumes"], *root["tmpfs"]):
        if any(path.startswith(f"{inside}/") for inside in root["mounts"]):  # that mount would hide it
            held[path] = os.open(path, os.O_PATH)
    write_hosts({"localhost": "127.0.0.1", socket.gethostname(): ip, **root["hosts"]})
    name_user(folder)
    os.fchdir(proc)  # the only name that the outer /proc still has is "."
    call("mount", b".", b"/proc", None, BIND_ALL, None)
    for inside, descriptor in sorted(held.items()):
        call("mount", f"/proc/self/fd/{descriptor}".encode(), inside.encode(), None, BIND_ALL, None)
    os.chdir(workdir)


def change_to_writable(image: str, folder: str) -> None:
    """Change the current folder to a writable view of the image: an overlay, or a copy where there can be none."""
    changes = own_folder(folder, CHANGES)
    upper, work, merged = (own_folder(changes, name) for name in ("upper", "work", "merged"))
    if server_user() != os.getuid():
        with contextlib.suppress(OSError):  # then the server gets only the folders
            show_as_owned(image, server_user())
    lower = f"/proc/self/fd/{os.open(image, os.O_PATH)}"  # its path may have commas
    options = f"lowerdir={lower},upperdir={upper},workdir={work}"
    if server_user() == os.getuid():  # a user namespace
        options += ",userxattr"
    try:
        call("mount", b"overlay", merged.encode(), b"overlay", 0, options.encode())
    except OSError:  # the node's folder is on an overlay itself, or the kernel is older than 5.11
        if os.listdir(upper):  # a copy would lack the server's data
            raise
        copy = f"{changes}/{os.path.basename(os.path.dirname(image))}"
        if not os.path.exists(copy):
            import shutil  # late: it loads every compression library

            with as_server():
                shutil.copytree(image, copy, symlinks=True)
        os.chdir(copy)
    else:
        with contextlib.suppress(FileNotFoundError):  # it is missing on a full disk
            os.chmod(f"{work}/work", 0o700)  # the kernel closes it even to its owner, who could not remove it
        os.chdir(f"{changes}/merged")


@as_server()
def own_folder(parent: str, name: str) -> str:
    """Create a folder of the server. Return a path to it which the server cannot turn elsewhere by a link."""
    path = os.path.join(parent, name)
    os.makedirs(path, exist_ok=True)
    return f"/proc/self/fd/{os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)}"


def give_folders(top: str) -> None:
    """Let the server create files in the folders below `top`. Its user is not the one for which the image was made."""
    for place, folders, _ in os.walk(top):
        folders[:] = [name for name in folders if os.path.join(place, name) not in READ_ONLY]
        if os.stat(place).st_uid != server_user():
            os.chown(place, server_user(), -1)


def name_user(home: str) -> None:
    """Add the server's user and group to the image's lists, unless they have a name there."""
    number = server_user()
    for path, rest in (("/etc/passwd", f"{number}::{home}:/bin/sh"), ("/etc/group", "")):
        with open(path, "ab+") as file:
            file.seek(0)
            known = file.read()
            if not any(line.split(b":")[2:3] == [b"%d" % number] for line in known.splitlines()):
                file.write((b"\n" if known[-1:].strip() else b"") + os.fsencode(f"{USER}:x:{number}:{rest}\n"))
                file.flush()
                os.fsync(file.fileno())  # a power failure must not leave half a line


def write_hosts(addresses: dict[str, str]) -> None:
    """Write /etc/hosts, unless it is right already: the disk may be full when a server starts again."""
    text = "".join(f"{ip} {name}\n" for name, ip in addresses.items())
    with open("/etc/hosts", "a+") as file:
        file.seek(0)
        if file.read() != text:
            file.truncate(0)
            file.write(text)
