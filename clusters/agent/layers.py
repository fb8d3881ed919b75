"""A node's own copies of an image and of the files that are mounted into it. The originals never change.

A folder becomes the lower layer of an overlay, so only changes take space. Where there can be no overlay, it is copied.
These functions run with the agent's privileges, in a child that has mounts of its own.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import stat
import struct
from collections.abc import Callable, Iterator, Sequence

from kingslayer.clusters.agent.folder import flush_names
from kingslayer.clusters.agent.image_users import Users, user_namespace
from kingslayer.clusters.agent.processes import LIBC, OWNERS, call, linux_version
from kingslayer.clusters.agent.rights import server_user
from kingslayer.clusters.agent.volume import DETACH, REMOUNT

LINUX_MIN = (5, 19)  # before it, an overlay refuses an ID-mapped mount as its layer
# These three system calls have the same numbers on every architecture.
OPEN_TREE = 428
MOVE_MOUNT = 429
MOUNT_SETATTR = 442
CURRENT_FOLDER = -100
CLONE = 1
EMPTY_PATH = 0x1000
FROM_EMPTY_PATH = 4
IDMAP = 0x100000  # MOUNT_ATTR_IDMAP
READ_ONLY = 1  # MOUNT_ATTR_RDONLY and MS_RDONLY
BIND = 4096  # MS_BIND
LOCKED = 2 | 4 | 8  # MS_NOSUID, MS_NODEV, MS_NOEXEC: without root, a mount must keep them


def view_of_image(image: str, changes: str, layers: str, users: Users) -> str:
    """Return the path of a writable view of an unpacked image, in which files have their owners and modes.

    Args:
        changes: the folder for what the server changes.
        layers: a folder of the agent's that outlasts a wipe.
    """
    layer_name = f"{os.path.basename(os.path.dirname(image))}-{users.name}"
    original_owners = _original_owners(image, users)

    def restore(top: str, *, has_owner: bool) -> None:
        """Give the files their original owners and modes. With `has_owner`, they already belong to the image's root."""
        for path in _paths(top) if users.are_many and not has_owner else ():
            users.give(path, 0, 0)
        for name, uid, gid, mode in original_owners:
            users.give(f"{top}/{name}", uid, gid, mode)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(f"{top}/{OWNERS}")

    with _mapped(image, changes, _namespace_for_owner(image, users.outside(0, 0))) as (lower, has_owner):
        try:
            # Build a layer with the right owners and modes once. Later starts reuse it.
            if not os.path.exists(f"{layers}/{layer_name}"):
                os.makedirs(f"{layers}/{layer_name}.partial", exist_ok=True)
                top = _overlay([lower], f"{layers}/{layer_name}.partial", users)
                restore(top, has_owner=has_owner)
                call("umount2", top.encode(), 0)
                os.rename(f"{layers}/{layer_name}.partial", f"{layers}/{layer_name}")
            return _overlay([f"{layers}/{layer_name}/upper", lower], changes, users)
        except OSError:  # the node's folder is on an overlay itself, or the kernel is older than 5.11
            _require_unused(changes)

    def fill(copy: str) -> None:
        _copy(image, copy, users)
        restore(copy, has_owner=False)

    return _once(f"{changes}/{layer_name}", fill)


def view_of_mount(source: str, changes: str, users: Users, *, is_read_only: bool) -> str:
    """Return the path of a copy of a file or folder of the host, with its content, owners and modes."""
    status = os.stat(source)
    # For a folder, try an overlay, and then a read-only bind mount. A real copy is the last resort, and stays in use
    # once it exists.
    if stat.S_ISDIR(status.st_mode) and not os.path.exists(f"{changes}/copy"):
        is_owner_mapped = users.knows(status.st_uid, status.st_gid)
        namespace = users.namespace if is_owner_mapped else _namespace_for_owner(source, users.outside(*users.server))
        with _mapped(source, changes, namespace) as (lower, has_right_owners):
            is_usable = has_right_owners or (is_read_only and not users.are_many)
            try:
                if is_usable:
                    return _overlay([lower], changes, users)
            except OSError:
                _require_unused(changes)
        if is_read_only and not users.are_many:
            call("mount", os.fsencode(source), f"{changes}/lower".encode(), None, BIND, None)
            make_read_only(f"{changes}/lower")
            return f"{changes}/lower"
    return _once(f"{changes}/copy", lambda copy: _copy(os.path.realpath(source), copy, users))


def make_read_only(mount: str) -> None:
    """Refuse all changes through a mount."""
    call("mount", None, mount.encode(), None, REMOUNT | BIND | READ_ONLY | os.statvfs(mount).f_flag & LOCKED, None)


def write_text(text: str, owner: Sequence[int], path: str, users: Users) -> None:
    """Write a file with this user, group and mode, and flush it."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        users.give(path, *owner)
        os.fsync(file.fileno())


def written_in(changes: str) -> list[str]:
    """Return the files that the server has written in the copy of a mount, relative to that mount."""
    since_ns = os.stat(changes).st_mtime_ns
    written = []
    for top in (f"{changes}/upper", f"{changes}/copy"):
        for path in _paths(top) if os.path.isdir(top) else [top]:
            with contextlib.suppress(FileNotFoundError):
                if stat.S_ISREG((status := os.lstat(path)).st_mode) and status.st_mtime_ns > since_ns:
                    written.append(os.path.relpath(path, top))
    return sorted(written)


def own_folder(parent: str, name: str) -> str:
    """Create a folder that the server owns. Return a path to it that the server cannot redirect with a symlink."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(f"{parent}/{name}")
        os.lchown(f"{parent}/{name}", server_user(), -1)
    return f"/proc/self/fd/{os.open(f'{parent}/{name}', os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW)}"


def _original_owners(image: str, users: Users) -> list[tuple[str, int, int, int]]:
    """Return (name, uid, gid, mode) of the files whose owner or mode the unpacked image does not show.

    If the server is the only user, only the files that the group or others cannot read are returned.
    """
    with contextlib.suppress(FileNotFoundError), open(f"{image}/{OWNERS}") as file:
        return [entry for entry in json.load(file) if users.are_many or entry[3] & 0o044 != 0o044]
    return []


def _namespace_for_owner(folder: str, owner: tuple[int, int]) -> int:
    """Return a user namespace that maps the owner of a folder to `owner`; -1 if this node cannot have one."""
    status = os.stat(folder)
    with contextlib.suppress(OSError):
        if server_user() != os.getuid():
            return user_namespace(f"{status.st_uid} {owner[0]} 1", f"{status.st_gid} {owner[1]} 1")
    return -1


@contextlib.contextmanager
def _mapped(folder: str, changes: str, namespace: int) -> Iterator[tuple[str, bool]]:
    """Yield a read-only ID-mapped mount of a folder, or else the folder itself, and whether its owners are right."""
    own_folder(changes, "lower")
    point = f"{changes}/lower"
    try:
        if namespace < 0 or linux_version() < LINUX_MIN:
            raise OSError(errno.ENOSYS, "there are no ID-mapped mounts")
        attributes = struct.pack("4Q", IDMAP | READ_ONLY, 0, 0, namespace)
        tree = LIBC.syscall(OPEN_TREE, CURRENT_FOLDER, os.fsencode(folder), CLONE | os.O_CLOEXEC)  # -1 fails below
        call("syscall", MOUNT_SETATTR, tree, b"", EMPTY_PATH, attributes, len(attributes))
        call("syscall", MOVE_MOUNT, tree, b"", CURRENT_FOLDER, point.encode(), FROM_EMPTY_PATH)
    except OSError:
        point = ""
    try:
        yield (point, True) if point else (folder, server_user() == os.getuid())
    finally:
        if point:
            call("umount2", point.encode(), DETACH)


def _overlay(lowers: Sequence[str], changes: str, users: Users) -> str:
    """Mount an overlay whose other folders are in `changes`, and return its path."""
    is_new = not os.path.exists(f"{changes}/merged")
    upper, work, merged = (own_folder(changes, name) for name in ("upper", "work", "merged"))
    if is_new:  # an overlay's top folder shows the owner and mode of the upper layer
        top = os.stat(lowers[0])
        os.chown(upper, *((top.st_uid, top.st_gid) if users.are_many else users.outside(0, 0)))
        os.chmod(upper, stat.S_IMODE(top.st_mode) | (0 if users.are_many else 0o700))
    lower_paths = [f"/proc/self/fd/{os.open(lower, os.O_PATH)}" for lower in lowers]  # their paths may have commas
    options = f"lowerdir={':'.join(lower_paths)},upperdir={upper},workdir={work}"
    if server_user() == os.getuid():  # the agent is not real root, but runs in a user namespace
        options += ",userxattr"
    elif users.are_many:  # with metacopy, chown does not copy a file's data to the upper layer
        options += ",metacopy=on"
    call("mount", b"overlay", merged.encode(), b"overlay", 0, options.encode())
    with contextlib.suppress(FileNotFoundError):  # it is missing on a full disk
        os.chmod(f"{work}/work", 0o700)  # the kernel closes it even to its owner, who could not remove it
    return f"{changes}/merged"


def _require_unused(changes: str) -> None:
    """Raise the current error again if an overlay has worked here before: a copy would lack the server's data."""
    if os.path.exists(f"{changes}/upper") and os.listdir(f"{changes}/upper"):
        raise


def _once(path: str, fill: Callable[[str], None]) -> str:
    """Return a path after filling it if it is missing. It appears in one step, and survives a power failure."""
    if not os.path.lexists(path):
        import shutil  # late: it loads every compression library

        shutil.rmtree(f"{path}.partial", ignore_errors=True)
        fill(f"{path}.partial")
        descriptor = os.open(f"{path}.partial", os.O_RDONLY | os.O_NOFOLLOW)
        call("syncfs" if os.path.isdir(f"{path}.partial") else "fsync", descriptor)
        os.rename(f"{path}.partial", path)
        flush_names(os.path.dirname(path))
    if os.path.islink(path):
        raise OSError(errno.ELOOP, "the node's copy was replaced by a link")
    return path


def _copy(source: str, copy: str, users: Users) -> None:
    """Copy a file or a folder with its owners, modes, times and links. Sockets and devices are left out."""
    import shutil

    target_parent = os.stat(os.path.dirname(copy))
    uid_and_gid = os.stat(source)[4:6]
    is_owner_mapped = users.knows(*uid_and_gid)

    def visit(old: str, new: str) -> None:
        status = os.lstat(old)
        # The source may contain the copy.
        if stat.S_ISDIR(status.st_mode) and not os.path.samestat(status, target_parent):
            os.mkdir(new)
            for name in os.listdir(old):
                visit(f"{old}/{name}", f"{new}/{name}")
        elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            shutil.copyfile(old, new, follow_symlinks=False)
        else:
            return
        uid, gid = (status.st_uid, status.st_gid) if is_owner_mapped else users.server
        users.give(new, uid, gid, status.st_mode)
        os.utime(new, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)

    visit(source, copy)


def _paths(top: str) -> Iterator[str]:
    """Yield a folder and everything below it, without following links."""
    for place, folders, names in os.walk(top):
        if place == top:
            yield top
        yield from (f"{place}/{name}" for name in (*folders, *names))
