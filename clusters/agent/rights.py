"""The privileges of the node's processes: the agent has those that faults need, and the server has none.

The server and all commands that a system runs on the node belong to a user of their own, and have no capability. If the
agent does not run as root, there is no other user: then they belong to the same user as the agent. A server in an image
may have further users; see image_users.py.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from kingslayer.clusters.agent.processes import LIBC, PR_SET_PDEATHSIG, die_with

USER = "kingslayer"
SERVER = 65533
"""The server's user and group. No distribution gives this number to anybody."""
OTHERS = range(0x70000000, 0x70010000)
"""The further users and groups of a server in an image. They lie above the ranges that containers get."""
LOW_OTHERS = range(1, SERVER)
"""Replaces OTHERS in a namespace with about 65,536 users, as a rootless engine has. 0 is the agent."""
NOBODY = 65534
PR_GET_PDEATHSIG = 2
PR_SET_NO_NEW_PRIVS = 38
PR_SET_KEEPCAPS = 8
PR_CAP_AMBIENT = 47
AMBIENT_RAISE = 2
NET_RAW = 13
CAPABILITY_VERSION_3 = 0x20080522


_adopted: list[int] = []
_groups: list[int] = []


@functools.cache
def server_user() -> int:
    """Return the server's user, who is also its group: SERVER, or the agent's own user if there is no other one."""
    if _adopted:
        return _adopted[0]
    return SERVER if _are_ids_mapped(SERVER, SERVER) else os.getuid()


def adopt_user(number: int, groups: Sequence[int]) -> None:
    """Let servers run as the person who runs kingslayer, so that they can read that person's private files."""
    _adopted[:] = [number]
    _groups[:] = groups
    server_user.cache_clear()


@functools.cache
def other_users() -> range:
    """Return the node's numbers for the users of an image, from its root on; empty if the node has too few users."""
    for numbers in (OTHERS, LOW_OTHERS):
        if _are_ids_mapped(SERVER, NOBODY) and _are_ids_mapped(numbers[0], numbers[-1]):
            return numbers
    return range(0)


def has_others() -> bool:
    """Return whether a server in an image can have several users on this node."""
    return bool(other_users())


def _are_ids_mapped(lowest: int, highest: int) -> bool:
    """Return whether one range of this user namespace maps all user ids from `lowest` to `highest`."""
    with open("/proc/self/uid_map") as file:
        ranges = [(int(line.split()[0]), int(line.split()[2])) for line in file]
    return any(first <= lowest and highest < first + count for first, count in ranges)


def spawn(
    argv: list[str],
    folder: str,
    first: Callable[[], None] | None = None,
    last: Callable[[], None] | None = None,
    beside: Sequence[str] = (),
    become: Callable[[], None] | None = None,
    **options: Any,
) -> subprocess.Popen[bytes]:
    """Start a child with the server's privileges that ends with this process.

    Args:
        argv: its command line.
        folder: its working directory.
        first: called in the child while it still has the agent's privileges.
        last: called in the child just before its program starts.
        beside: the command line of a program that runs as the child's child.
        become: called in the child instead of `become_server`.
        options: for subprocess.Popen.
    """
    agent_pid = os.getpid()

    def prepare() -> None:
        if first is not None:
            first()
        (become or become_server)()
        die_with(agent_pid)  # a change of the user would undo this, so it comes afterwards
        if last is not None:
            last()
        if beside and os.fork() == 0:
            try:
                os.execvpe(beside[0], list(beside), options["env"])  # noqa: S606
            finally:
                os._exit(127)

    options.update(cwd=folder, stdin=subprocess.DEVNULL, start_new_session=True)
    return subprocess.Popen(argv, preexec_fn=prepare, **options)  # noqa: S603


def become_server(ids: tuple[int, int] | None = None) -> None:
    """In a child: switch to the server's user, or to the (uid, gid) `ids`, and drop all capabilities for good."""
    if server_user() != os.getuid():
        uid, gid = ids or (server_user(), server_user())
        os.setgroups([] if ids else _groups)
        os.setgid(gid)
        os.setuid(uid)
    keep_only(())


def become_server_with_raw_sockets() -> None:
    """In a child: do what `become_server` does, but keep CAP_NET_RAW. VRRP and OSPF need it."""
    if server_user() != os.getuid():
        LIBC.prctl(PR_SET_KEEPCAPS, 1, 0, 0, 0)
        os.setgroups(_groups)
        os.setgid(server_user())
        os.setuid(server_user())
    keep_only([NET_RAW], is_inherited=True)
    if LIBC.prctl(PR_CAP_AMBIENT, AMBIENT_RAISE, NET_RAW, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot pass CAP_NET_RAW on to the server")


def keep_only(capabilities: Sequence[int], *, is_inherited: bool = False) -> None:
    """In a child: give up all other capabilities for good. The numbers must be below 32."""
    mask = sum(1 << number for number in capabilities)
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0)
    sets = (ctypes.c_uint32 * 6)(mask, mask, mask if is_inherited else 0)  # effective, permitted, inheritable
    if LIBC.capset(header, sets) or LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot drop Linux capabilities before starting the server")


def owner_of(path: str) -> int:
    """Return which of the server's users owns a file; for a missing file, which one owns its folder.

    Unless the owner is one of an image's further users, return the usual server user.
    """
    for place in (path, os.path.dirname(path)):
        with contextlib.suppress(OSError):
            uid = os.stat(place).st_uid
            is_of_image = uid in other_users() or (uid == NOBODY and other_users() == LOW_OTHERS)
            return uid if is_of_image else server_user()
    return server_user()


@contextlib.contextmanager
def as_server(path: str = "") -> Iterator[None]:
    """Act as the server's user in the `with` block; if it has several, as the one who owns `path`.

    The agent uses all files in the server's folder in this way. So if the server puts a link there, the agent can reach
    only what the server can reach itself.
    """
    agent_ids = os.geteuid(), os.getegid()
    # Nothing changes inside another such block, or if the server has the agent's user.
    if agent_ids[0] != os.getuid() or server_user() == agent_ids[0]:
        yield
        return
    user = owner_of(path)
    death_signal = ctypes.c_int()  # ends the agent with its parent; the kernel forgets it when the user changes
    LIBC.prctl(PR_GET_PDEATHSIG, ctypes.byref(death_signal), 0, 0, 0)
    os.setegid(server_user())
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(agent_ids[0])
        os.setegid(agent_ids[1])
        LIBC.prctl(PR_SET_PDEATHSIG, death_signal.value, 0, 0, 0)


def make_folder(path: str) -> None:
    """Create a folder that belongs to the server, if it does not exist. Its parent belongs to the agent."""
    os.makedirs(path, exist_ok=True)
    os.chown(path, server_user(), -1)
    os.chmod(path, 0o755)  # noqa: S103 (as a new folder has)
