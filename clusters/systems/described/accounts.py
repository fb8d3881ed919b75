"""Finds the user of a container in its image's /etc/passwd and /etc/group, as Docker does."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.api.nodes import Account

LINKS_MAX: Final = 40


def account_in(
    image: Path, user: str, more_groups: Sequence[str] = (), mounts: Mapping[str, str] = {}
) -> tuple[Account, str]:
    """Return the account and the home folder for a value of USER, such as "app" or "1000:1000". "" is root.

    Args:
        mounts: the host's files that hide those of the image, by their place in it.

    Raises:
        ClusterError: the image has no user or group of that name.
    """
    users, groups = (
        _entries(Path(mounts[path]) if path in mounts else _inside(image, path), width)
        for path, width in (("/etc/passwd", 6), ("/etc/group", 4))
    )
    name, _, group = (user or "0").partition(":")
    uid = _number(name or "0", users, "user")
    entry = next((entry for entry in users if entry[0] == name or (name.isdigit() and int(entry[2]) == uid)), None)
    gid = _number(group, groups, "group") if group else int(entry[3]) if entry and entry[3].isdigit() else 0
    listed = [int(line[2]) for line in groups if entry and not group and entry[0] in line[3].split(",")]
    added = [_number(str(word), groups, "group") for word in more_groups]
    return Account(uid, gid, sorted({gid, *listed, *added})), (entry[5] if entry else "") or "/"


def _number(word: str, entries: Sequence[Sequence[str]], kind: str) -> int:
    if word.isdecimal():
        return int(word)
    for entry in entries:
        if entry[0] == word:
            return int(entry[2])
    raise ClusterError(f"the image has no {kind} {word}", f"add the {kind} to the image, or give its number")


def _entries(path: Path, width: int) -> list[list[str]]:
    """Return the fields of each valid line of /etc/passwd or /etc/group."""
    try:
        lines = path.read_text(errors="replace").splitlines()
    except OSError:
        return []
    rows = ([*line.strip().split(":"), *[""] * width] for line in lines)
    return [row for row in rows if row[2].isdecimal()]


def _inside(image: Path, path: str) -> Path:
    """Return where a file of an image is on this host. Its links lead to other files of the image."""
    done = PurePosixPath("/")
    rest = list(PurePosixPath(path).parts)
    links = 0
    while rest and links < LINKS_MAX:
        step = done.parent if (name := rest.pop(0)) == ".." else done / name
        if (found := image / step.relative_to("/")).is_symlink():
            rest[:0] = PurePosixPath(os.readlink(found)).parts
            links = links + 1
        else:
            done = step
    return image / done.relative_to("/")
