"""The users of a server in an image. As under Docker, it may start as root, give files away, and become another user.

The server gets a user namespace. Its root has a container's usual rights over the image's files and its own processes,
and none over the node: mounts, the network and the agent belong to the namespace outside. There, the user who starts
the server is the node's usual server user, and the image's other users have the numbers of `other_users`.
"""

from __future__ import annotations

import functools
import os
from collections.abc import Sequence

from kingslayer.clusters.agent.processes import LIBC, call
from kingslayer.clusters.agent.rights import NOBODY, become_server, has_others, keep_only, other_users, server_user

NEW_USERS = 0x10000000  # CLONE_NEWUSER
PR_SET_DUMPABLE = 4
PR_CAPBSET_DROP = 24
OF_ROOT = (0, 1, 3, 4, 5, 6, 7, 8, 10, 29)
"""CHOWN, DAC_OVERRIDE, FOWNER, FSETID, KILL, SETGID, SETUID, SETPCAP, NET_BIND_SERVICE and AUDIT_WRITE.

Docker also grants SYS_CHROOT, with which a server could leave its image.
"""


class Users:
    """Who a server is in its image, and who owns the image's files.

    Args:
        account: the fields of kingslayer.api.nodes.Account; None for the node's server user.

    Attributes:
        are_many: whether files have the owners that they have under Docker. Otherwise all belong to the server.
    """

    def __init__(self, account: Sequence[int | Sequence[int]] | None) -> None:
        self.has_account = account is not None
        uid, gid, groups = account or (server_user(), server_user(), ())
        assert isinstance(uid, int)
        assert isinstance(gid, int)
        assert not isinstance(groups, int)
        self._uid = uid
        self._gid = gid
        self._groups = [group for group in groups if _is_mapped(group)]
        self.are_many = self.has_account and has_others()
        self.name = f"{uid}.{gid}" if self.are_many else "one"
        self.namespace = user_namespace(self._map(uid), self._map(gid)) if self.has_account else -1

    def _map(self, server_id: int) -> str:
        """Return a uid_map or gid_map that maps `server_id` to the node's server user, and other ids to `other_users`.

        Each line has the first id in the image, the first id on the node, and a count.
        """
        lines = [f"{server_id} {server_user()} 1\n"]
        if self.are_many:
            others = other_users()
            ranges = [(0, min(server_id, len(others))), (server_id + 1, len(others))]
            lines += [f"{start} {others[start]} {end - start}\n" for start, end in ranges if start < end]
            if len(others) <= NOBODY and server_id != NOBODY:
                lines.append(f"{NOBODY} {NOBODY} 1\n")
        return "".join(lines)

    def knows(self, uid: int, gid: int) -> bool:
        """Return whether a user and a group have numbers of their own on the node."""
        return self.are_many and all(
            number == server_number or _is_mapped(number)
            for number, server_number in ((uid, self._uid), (gid, self._gid))
        )

    def outside(self, uid: int, gid: int) -> tuple[int, int]:
        """Return the node's numbers for a user and a group of the image."""
        server_gid = server_user() if server_user() != os.getuid() else os.getgid()
        server_ids = server_user(), server_gid
        if not self.are_many:
            return server_ids
        user = _on_node(uid)
        group = _on_node(gid)
        return server_ids[0] if uid == self._uid else user, server_ids[1] if gid == self._gid else group

    def give(self, path: str, uid: int, gid: int, mode: int | None = None) -> None:
        """Give a file its owner in the image, and its mode.

        If the server is the only user, the mode always lets the owner read and write. Only folders keep the setuid,
        setgid and sticky bits.
        """
        os.lchown(path, *self.outside(uid, gid))
        if mode is not None and not os.path.islink(path):
            owner_bits, allowed_bits = (0o700, 0o7777) if os.path.isdir(path) else (0o600, 0o777)
            os.chmod(path, (mode if self.are_many else mode | owner_bits) & allowed_bits)

    @property
    def server(self) -> tuple[int, int]:
        """The user and the group with which the server starts."""
        return self._uid, self._gid

    def become(self) -> None:
        """In a child: take the server's user. Only the image's root keeps capabilities, and only in its namespace."""
        if not self.has_account:
            become_server()
            return
        if not self.are_many and server_user() != os.getuid():
            os.setgroups([])
        call("setns", self.namespace, NEW_USERS)
        for capability in set(range(64)).difference(OF_ROOT):
            LIBC.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)
        if self.are_many:
            os.setgroups(self._groups)
        os.setgid(self._gid)
        os.setuid(self._uid)
        keep_only(() if self._uid else OF_ROOT)


def _is_mapped(number: int) -> bool:
    return number < len(other_users()) or number == NOBODY


def _on_node(number: int) -> int:
    """Return the node's number for a user or group of the image. One that is too large becomes nobody."""
    others = other_users()
    if not _is_mapped(number):
        number = NOBODY
    return others[number] if number < len(others) else NOBODY


@functools.cache
def user_namespace(uid_map: str, gid_map: str) -> int:
    """Return a descriptor of a user namespace with these maps."""
    if not (child := os.fork()):
        LIBC.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)  # otherwise opening its namespace needs CAP_SYS_PTRACE
        os._exit(LIBC.unshare(NEW_USERS))
    try:
        os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)  # a zombie keeps its namespace
        for name, text in (("uid_map", uid_map), ("gid_map", gid_map)):
            with open(f"/proc/{child}/{name}", "w") as file:
                file.write(text)
        return os.open(f"/proc/{child}/ns/user", os.O_RDONLY)
    finally:
        os.waitpid(child, 0)
