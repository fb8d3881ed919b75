"""Shows files of a host to the server. A node that is not a container of its own uses the host's files.

The host may lack a path that the server needs, or close a folder above it to other users, as the home of root. On the
node, an empty file system then covers the folder in question, and the files are mounted there. The host does not see
these mounts.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping

from kingslayer.clusters.agent.processes import call
from kingslayer.clusters.agent.rights import USER, as_server, server_user

BIND_ALL = 4096 | 16384  # MS_BIND, MS_REC
SHARED_MEMORY = "/dev/shm"  # noqa: S108 (it is covered before it is used)


def show(sources: Mapping[str, str], wanted: Iterable[str] = ()) -> None:
    """Let the server use files and folders. The node must have mounts of its own.

    Args:
        sources: where each of them is on the host, by the path at which the server needs it.
        wanted: further paths of the host. They may have been deleted meanwhile.
    """
    # Open the paths first: an empty file system is about to cover the folders that the server cannot enter.
    descriptors = {}
    for path in filter(to_cover, wanted):
        with contextlib.suppress(OSError):
            descriptors[path] = os.open(path, os.O_PATH)
    descriptors |= {path: os.open(source, os.O_PATH) for path, source in sources.items()}

    covered = _cover(descriptors, set())
    for path, descriptor in descriptors.items():
        is_moved = sources.get(path, path) != path
        if is_moved or _is_below(path, covered):
            bind(f"/proc/self/fd/{descriptor}", path)

    # A mounted folder may contain another one that the server cannot enter, such as kingslayer's cache in a project.
    while newly_covered := _cover(descriptors, covered):
        covered |= newly_covered
        for path, descriptor in descriptors.items():
            if _is_below(path, newly_covered):
                bind(f"/proc/self/fd/{descriptor}", path)
    for descriptor in descriptors.values():
        os.close(descriptor)


def _cover(paths: Iterable[str], covered: set[str]) -> set[str]:
    """Mount an empty file system on each further folder that keeps the server from a path. Return these folders."""
    covers = {cover for path in paths if (cover := to_cover(path))} - covered
    for cover in sorted(covers):
        os.makedirs(cover, exist_ok=True)
        call("mount", b"tmpfs", cover.encode(), b"tmpfs", 0, b"mode=755")
    return covers


def _is_below(path: str, folders: Iterable[str]) -> bool:
    return any(path.startswith(f"{folder}/") for folder in folders)


def name_user() -> None:
    """Give the server's user a name on this node. PostgreSQL and its clients refuse to run without one.

    The kernel undoes this when the host replaces its /etc/passwd, as the installation of a package may.
    """
    number = server_user()
    if _has_name():
        return
    entry = f"\n{USER}:x:{number}:{number}::/:/bin/sh\n".encode()
    with contextlib.suppress(OSError), open("/etc/passwd", "rb") as known:  # most servers need no name
        cover_file("/etc/passwd", known.read().rstrip(b"\n") + entry)


def cover_file(path: str, content: bytes) -> None:
    """Give a file of the host another content on this node. The node must have mounts of its own."""
    call("mount", b"tmpfs", SHARED_MEMORY.encode(), b"tmpfs", 0, None)  # for a file that the host never sees
    try:
        with open(f"{SHARED_MEMORY}/{os.path.basename(path)}", "wb") as copy:
            copy.write(content)
        bind(copy.name, path)
    finally:
        call("umount2", SHARED_MEMORY.encode(), 0)


def _has_name() -> bool:
    """Return whether the server's user has a passwd entry."""
    if server_user() == os.getuid():  # the agent's user has no entry in a container that was started with --user
        import pwd  # late: the harness imports this file on Windows, too

        with contextlib.suppress(KeyError):
            return bool(pwd.getpwuid(os.getuid()))
    with contextlib.suppress(OSError), open("/etc/passwd", "rb") as file:
        return f"\n{USER}:x:{server_user()}:".encode() in file.read()
    return False


def own_shared_memory(needed: Iterable[str]) -> None:
    """Keep a killed database from leaving its shared memory on the host, unless that would hide a needed path."""
    if not any(os.path.realpath(path).startswith(SHARED_MEMORY) for path in needed):
        with contextlib.suppress(OSError):
            call("mount", b"tmpfs", SHARED_MEMORY.encode(), b"tmpfs", 0, None)


def bind(source: str, path: str) -> None:
    """Mount a file or a folder at another path."""
    make_point(path, is_folder=os.path.isdir(source))
    call("mount", source.encode(), path.encode(), None, BIND_ALL, None)


def make_point(path: str, *, is_folder: bool) -> None:
    """Create the folder or the file at which something will be mounted, unless it exists."""
    os.makedirs(path if is_folder else os.path.dirname(path), exist_ok=True)
    if not os.path.exists(path):
        open(path, "a").close()


@as_server()
def to_cover(path: str) -> str:
    """Return the folder on which an empty file system must be mounted, so that the server can be given a path.

    That is the first folder on the path that the server cannot enter, or that lacks the next name. Return "" if the
    server can reach the path already.
    """
    parent = "/"
    for name in path.split("/")[1:]:
        current = os.path.join(parent, name)
        try:
            os.stat(current if current == path else f"{current}/.")
        except PermissionError:
            return current
        except FileNotFoundError:
            return parent
        parent = current
    return ""
