"""Finds the user of a container in its image's /etc/passwd and /etc/group, as Docker does."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.api.nodes import Account

LINKS_MAX: Final = 40
"""How many symbolic links one path may lead through, as in Linux. This ends a cycle of links."""


class _User(NamedTuple):
    """The first fields of a line of /etc/passwd."""

    name: str
    password: str
    id: str
    group_id: str
    comment: str
    home: str


class _Group(NamedTuple):
    """A line of /etc/group."""

    name: str
    password: str
    id: str
    members: str


def account_in(
    image: Path, user: str, more_groups: Sequence[str] = (), mounts: Mapping[str, str] = {}
) -> tuple[Account, str]:
    """Return the account and the home folder for a value of USER, such as "app" or "1000:1000". "" is root.

    Args:
        mounts: the host's files that hide those of the image, by their place in it.

    Raises:
        ClusterError: the image has no user or group of that name.
    """

    def on_host(path: str) -> Path:
        return Path(mounts[path]) if path in mounts else _resolve_in_image(image, path)

    users = [_User(*row) for row in _entries(on_host("/etc/passwd"), len(_User._fields))]
    groups = [_Group(*row) for row in _entries(on_host("/etc/group"), len(_Group._fields))]

    name, _, group = (user or "0").partition(":")
    uid = _numeric_id(name or "0", users, "user")
    # A numeric user need not be in /etc/passwd.
    entry = next((entry for entry in users if entry.name == name or (name.isdigit() and int(entry.id) == uid)), None)
    home = entry.home if entry and entry.home else "/"

    gid = 0
    memberships = []
    if group:  # an explicit group replaces all groups that the image gives to the user
        gid = _numeric_id(group, groups, "group")
    elif entry:
        if entry.group_id.isdigit():
            gid = int(entry.group_id)
        memberships = [int(line.id) for line in groups if entry.name in line.members.split(",")]

    added = [_numeric_id(str(word), groups, "group") for word in more_groups]
    return Account(uid, gid, sorted({gid, *memberships, *added})), home


def _numeric_id(word: str, entries: Sequence[_User | _Group], kind: str) -> int:
    """Return the id of a user or a group that is given by name or by number."""
    if word.isdecimal():
        return int(word)
    for entry in entries:
        if entry.name == word:
            return int(entry.id)
    raise ClusterError(f"the image has no {kind} {word}", f"add the {kind} to the image, or give its number")


def _entries(path: Path, width: int) -> list[list[str]]:
    """Return `width` fields of each line of /etc/passwd or /etc/group that has a numeric id. Short lines are padded."""
    try:
        lines = path.read_text(errors="replace").splitlines()
    except OSError:
        return []
    rows = ([*line.strip().split(":"), *[""] * width] for line in lines)
    return [row[:width] for row in rows if row[2].isdecimal()]


def _resolve_in_image(image: Path, path: str) -> Path:
    """Return where a file of an image is on this host. Its links lead to other files of the image."""
    resolved = PurePosixPath("/")
    unresolved = list(PurePosixPath(path).parts)
    links = 0
    while unresolved and links < LINKS_MAX:
        name = unresolved.pop(0)
        candidate = resolved.parent if name == ".." else resolved / name
        on_host = image / candidate.relative_to("/")
        if on_host.is_symlink():
            unresolved[:0] = PurePosixPath(os.readlink(on_host)).parts
            links += 1
        else:
            resolved = candidate
    return image / resolved.relative_to("/")
