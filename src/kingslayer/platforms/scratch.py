"""A temporary folder, which is removed even after `kill -9`."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

_REMOVER: Final = ("/bin/sh", "-c", 'read -r _; rm -rf -- "$0"; sleep "$1"; rm -rf -- "$0"')
"""A command that removes the folder when its stdin closes, that is, when all users of the folder have exited."""


class Scratch(NamedTuple):
    """A temporary folder.

    Attributes:
        holds: file descriptors for `pass_fds`. After `kill -9`, the folder stays until those children exit.
    """

    path: str
    holds: tuple[int, ...]


@contextmanager
def scratch_folder(again_s: float = 0.0) -> Iterator[Scratch]:
    """Make a folder, and remove it at the end of the block, or when all processes that hold it have died.

    In the second case, the removal is repeated after `again_s`, in case an orphaned process has written more files.
    """
    folder = tempfile.TemporaryDirectory(prefix="kingslayer-")
    quiet = subprocess.DEVNULL
    with subprocess.Popen(  # noqa: S603
        [*_REMOVER, folder.name, f"{again_s:.0f}"],
        stdin=subprocess.PIPE,
        stdout=quiet,
        stderr=quiet,
        start_new_session=True,
    ) as remover:
        assert remover.stdin is not None
        try:
            with folder:
                yield Scratch(folder.name, (remover.stdin.fileno(),))
        finally:
            remover.kill()
