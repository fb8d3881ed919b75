"""Carries the files that a one-shot service has prepared, such as certificates, to the servers that mount them.

Each file is (content, user, group, mode). The mode includes the file's type. The content is base64; a link has its
target there.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import stat
from collections.abc import Mapping

from kingslayer.clusters.agent.image_users import Users
from kingslayer.clusters.agent.processes import AgentRefusal

BYTES_MAX = 4 << 20
"""The files travel in one reply of the agent, like a piece of a log."""


def collect(image: int, users: Users, top: str, since_ns: int) -> dict[str, tuple[str, int, int, int]]:
    """Return the files at and below `top` in an image that have changed since a time, by their relative path.

    A child reads them inside the image and as its user. So no link leads out, and owners have the image's numbers.

    Raises:
        AgentRefusal: they are too large, or cannot be read.
    """
    read_end, write_end = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            with open(write_end, "wb") as pipe:
                try:
                    os.fchdir(image)
                    os.chroot(".")
                    users.become()
                    pipe.write(json.dumps(_read_all(top, since_ns)).encode())
                except OSError as error:
                    pipe.write(json.dumps(str(error)).encode())
        finally:
            os._exit(0)

    os.close(write_end)
    with open(read_end, "rb") as reply:
        files_or_error = json.load(reply)
    os.waitpid(child, 0)
    if isinstance(files_or_error, dict):
        return files_or_error
    raise AgentRefusal(f"the files in {top} cannot be passed on: {files_or_error}")


def _read_all(top: str, since_ns: int) -> dict[str, tuple[str, int, int, int]]:
    """Read the files, links and folders at and below `top` that have changed since `since_ns`."""
    top = os.path.realpath(top)
    paths = [top]
    for folder, folders, names in os.walk(top):
        paths += [os.path.join(folder, name) for name in (*folders, *names)]

    files = {}
    total_bytes = 0
    for path in paths:
        status = os.lstat(path)
        if status.st_ctime_ns < since_ns:
            continue
        if stat.S_ISREG(status.st_mode):
            total_bytes += status.st_size
            if total_bytes > BYTES_MAX:
                raise OSError(f"they have more than {BYTES_MAX >> 20} MiB; put them into the image instead")
            with open(path, "rb") as file:
                content = file.read()
        elif stat.S_ISLNK(status.st_mode):
            content = os.fsencode(os.readlink(path))
        elif stat.S_ISDIR(status.st_mode):
            content = b""
        else:
            continue
        text = base64.b64encode(content).decode()
        files[os.path.relpath(path, top)] = text, status.st_uid, status.st_gid, status.st_mode
    return files


def restore(files: Mapping[str, tuple[str, int, int, int]], users: Users) -> None:
    """In a child whose root is the image: write the files, by their absolute path."""
    for path, (text, uid, gid, mode) in sorted(files.items()):
        content = base64.b64decode(text)
        os.makedirs(path if stat.S_ISDIR(mode) else os.path.dirname(path), exist_ok=True)
        if stat.S_ISLNK(mode):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(path)
            os.symlink(content, path)
        elif stat.S_ISREG(mode):
            with open(path, "wb") as file:
                file.write(content)
        users.give(path, uid, gid, mode)
