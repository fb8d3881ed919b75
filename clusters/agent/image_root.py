"""Runs the server in the files of a container image. The image needs no Python and no shell: the agent stays outside.

Between fork and exec, the server's process gets mounts of its own and changes its root folder. What the server writes
is kept in the node's folder (layers.py), so disk faults reach these files, too.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import socket
import subprocess
from typing import TYPE_CHECKING, Any

from kingslayer.clusters.agent.host_files import BIND_ALL
from kingslayer.clusters.agent.identity import HOST_NAME_CHARS_MAX, set_host_name
from kingslayer.clusters.agent.image_users import Users
from kingslayer.clusters.agent.layers import (
    make_read_only,
    own_folder,
    view_of_image,
    view_of_mount,
    write_text,
    written_in,
)
from kingslayer.clusters.agent.machine_ids import machine_id
from kingslayer.clusters.agent.prepared_files import restore
from kingslayer.clusters.agent.processes import AgentRefusal, call
from kingslayer.clusters.agent.rights import USER, server_user

if TYPE_CHECKING:
    from kingslayer.clusters.agent.machine import Machine

CHANGES = ".kingslayer-image"
"""In the node's folder: what the server has changed in its image and in its mounts."""
NEW_MOUNTS = 0x00020000  # CLONE_NEWNS
PRIVATE_ALL = 1 << 18 | 16384  # MS_PRIVATE, MS_REC
OF_THE_NODE = ("/dev", "/proc", "/sys")
READ_ONLY = frozenset(
    f"{above}/{name}"
    for above in ("", "/usr", "/usr/local")
    for name in ("bin", "sbin", "lib", "lib64", "libexec", "include", "share")
)
"""`give_folders` leaves these out. They are most of an image, so that makes the start quick."""


def spawn_in(
    machine: Machine, root: dict[str, Any], users: Users, argv: list[str], **options: Any
) -> subprocess.Popen[bytes]:
    """Start a child in an image, as `machine.spawn` does outside of one.

    Args:
        machine: the node.
        root: the fields of kingslayer.api.nodes.Root.
        argv: the command line, with paths of the image.
        options: for `machine.spawn`.

    Raises:
        AgentRefusal: the image cannot be entered.
    """
    reader, writer = socket.socketpair()

    def first() -> None:
        """In the child: enter the image, and send the agent descriptors of the new root and mount namespace."""
        try:
            enter(root, users, machine)
        except OSError as error:  # subprocess would hide the reason
            writer.send(str(error).encode())
            raise
        socket.send_fds(writer, [b"ok"], [os.open("/", os.O_PATH), os.open("/proc/self/ns/mnt", os.O_RDONLY)])

    machine.release_image()
    machine.image_hosts = _image_hosts(machine, root)
    with reader, writer:
        reader.setblocking(False)
        try:
            process = machine.spawn(argv, machine.folder, first=first, **options)
        except subprocess.SubprocessError:
            raise AgentRefusal(
                f"cannot start the server inside its image's file system: {reader.recv(1000).decode(errors='replace')}"
            ) from None
        machine.image = socket.recv_fds(reader, 2, 2)[1]
    return process


def enter(root: dict[str, Any], users: Users, machine: Machine) -> None:
    """In a child with the agent's privileges: make the image its root, with the node's folder at its usual path."""
    call("unshare", NEW_MOUNTS)
    call("mount", None, b"/", None, PRIVATE_ALL, None)
    if root["hostname"]:
        set_host_name(root["hostname"])
    folder = machine.folder
    workdir = root["workdir"] or machine.folder
    changes = own_folder(folder, CHANGES)
    is_first_start = not os.path.exists(f"{changes}/started")

    # Open everything that will be mounted, while the node's paths can still be reached.
    views = {path: path for path in (*OF_THE_NODE, folder, machine.logs)}
    for image_path, source in root["mounts"].items():
        mount_changes = own_folder(changes, _name_of(image_path))
        gets_files = any(f"{path}/".startswith(f"{image_path}/") for path in root["prepared"])
        views[image_path] = view_of_mount(
            source, mount_changes, users, is_read_only=image_path in root["read_only"] and not gets_files
        )
    descriptors = {image_path: os.open(view, os.O_PATH) for image_path, view in views.items()}
    files = {image_path for image_path, view in views.items() if not os.path.isdir(view)}
    proc = os.open("/proc", os.O_RDONLY)

    os.chdir(view_of_image(root["folder"], changes, f"{folder}.layers", users))
    os.chroot(".")  # from here on, no link of the image leads out of it
    _prepare_files(root, users, workdir)
    _write_unless_equal("/etc/hosts", hosts_text(machine))
    _write_unless_equal("/etc/hostname", f"{socket.gethostname()}\n")
    with contextlib.suppress(OSError):  # in some images it is a link that leads nowhere
        _write_unless_equal("/etc/machine-id", f"{machine_id(machine.name or machine.ip)}\n")
    if not users.has_account:
        name_user(folder)
    for path in (*root["volumes"], *root["tmpfs"]):
        if any(path.startswith(f"{image_path}/") for image_path in root["mounts"]):  # that mount would hide it
            descriptors[path] = os.open(path, os.O_PATH)
    os.fchdir(proc)  # the only name that the outer /proc still has is "."

    def bind(image_path: str) -> None:
        call("mount", f"self/fd/{descriptors[image_path]}".encode(), image_path.encode(), None, BIND_ALL, None)

    # Mount the server's files, and write the prepared ones. /dev, /proc and /sys are mounted afterwards.
    node_mounts = [image_path for image_path in sorted(descriptors) if f"/{image_path.split('/')[1]}" in OF_THE_NODE]
    for image_path in sorted(descriptors.keys() - node_mounts):
        _make(image_path, users, (0, 0), is_file=image_path in files)
        bind(image_path)
    if is_first_start:
        restore(root["prepared"], users)
    for path, (text, *owner) in root["texts"].items() if is_first_start else ():
        _make(os.path.dirname(path), users, (0, 0))
        write_text(text, owner, path, users)
    _make(workdir, users, users.server)

    for image_path in node_mounts:  # last, so that no symlink can lead the writes above into these folders
        bind(image_path)
    for image_path in root["read_only"]:
        make_read_only(image_path)
    if is_first_start:
        os.close(os.open(f"{changes}/started", os.O_CREAT | os.O_NOFOLLOW, 0o644))
        if users.are_many and not users.server[0]:  # the server starts as root, and may become any user
            for path in (folder, machine.logs):
                os.chmod(path, 0o777)  # noqa: S103 (it is the server's own)
    _mount_memory(f"{folder}/{CHANGES}", users)  # hides the layers
    os.chdir(workdir)


def first_start_ns(folder: str) -> int:
    """Return when a server first started in an image on this node, by the clock of its files."""
    return os.lstat(f"{folder}/{CHANGES}/started").st_mtime_ns


def written(folder: str, inside: str) -> list[str]:
    """Return the files that the server has written in what is mounted at a path of its image."""
    return written_in(f"{folder}/{CHANGES}/{_name_of(inside)}")


def _name_of(inside: str) -> str:
    """Return the name of the folder that keeps the server's changes to the mount at `inside`."""
    return f"mount-{hashlib.sha256(inside.encode()).hexdigest()[:12]}"


def _prepare_files(root: dict[str, Any], users: Users, workdir: str) -> None:
    """Create the folders that an image may lack. An owner is (uid, gid), so (0, 0) is root.

    If the server is the only user, it becomes the owner of the image's folders.
    """
    for path in sorted(root["tmpfs"]):
        _make(path, users, (0, 0))
        _mount_memory(path, users)
    for path in (*OF_THE_NODE, "/etc"):
        _make(path, users, (0, 0))
    for path in ("/tmp", workdir, *root["volumes"]):  # noqa: S108 (the image's own)
        _make(path, users, users.server)
    for top in () if users.are_many else ("/", workdir, *root["volumes"]):
        give_folders(top)


def _make(path: str, users: Users, owner: tuple[int, int], *, is_file: bool = False) -> None:
    """Create a folder or an empty file for this owner, unless it exists. New folders above it belong to root."""
    if os.path.exists(path):
        return
    path = os.path.realpath(path)
    _make(os.path.dirname(path), users, (0, 0))
    if is_file:
        open(path, "a").close()
    else:
        os.mkdir(path)
    users.give(path, *owner)


def _mount_memory(path: str, users: Users) -> None:
    call("mount", b"tmpfs", path.encode(), b"tmpfs", 0, None)
    with contextlib.suppress(OSError):  # all users may write there anyway
        os.chown(path, *users.outside(0, 0))


def give_folders(top: str) -> None:
    """Let the server create files in the folders below `top`. Its user is not the one for which the image was made."""
    for place, folders, _ in os.walk(top):
        folders[:] = [name for name in folders if os.path.join(place, name) not in READ_ONLY]
        if os.stat(place).st_uid != server_user():
            os.chown(place, server_user(), -1)


def name_user(home: str) -> None:
    """Add the server's user and group to the image's lists, unless they have a name there."""
    uid = server_user()
    for path, other_fields in (("/etc/passwd", f"{uid}::{home}:/bin/sh"), ("/etc/group", "")):
        with open(path, "ab+") as file:
            file.seek(0)
            entries = file.read()
            has_name = any(line.split(b":")[2:3] == [b"%d" % uid] for line in entries.splitlines())
            if not has_name:
                separator = b"\n" if entries[-1:].strip() else b""
                file.write(separator + os.fsencode(f"{USER}:x:{uid}:{other_fields}\n"))
                file.flush()
                os.fsync(file.fileno())  # a power failure must not leave half a line


def hosts_text(machine: Machine) -> str:
    """Return the present /etc/hosts of the last server's image."""
    answers = machine.answers()
    addresses = {name: answers.get(target, target) for name, target in machine.image_hosts.items()}
    return "".join(f"{ip} {name}\n" for name, ip in addresses.items() if ip)


def _image_hosts(machine: Machine, root: dict[str, Any]) -> dict[str, str]:
    """Return `Machine.image_hosts` for a server that starts now."""
    nodes = {} if root["hostname"] else machine.hosts  # a compose file, for one, decides which names exist
    host_name = root["hostname"][:HOST_NAME_CHARS_MAX] or socket.gethostname()
    addresses = {"localhost": "127.0.0.1", **nodes, host_name: machine.ip, **root["hosts"]}
    node_by_ip = {ip: name for name, ip in machine.hosts.items()}
    return {name: node_by_ip.get(ip, ip) for name, ip in addresses.items()}


def _write_unless_equal(path: str, text: str) -> None:
    """Write a file, unless it is right already: the disk may be full when a server starts again."""
    with open(path, "a+") as file:
        file.seek(0)
        if file.read() != text:
            file.truncate(0)
            file.write(text)
