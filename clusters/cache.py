"""The user's cache folder, where kingslayer keeps servers and the files of running nodes, and locks on its files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kingslayer.api.errors import ClusterError
from kingslayer.platforms import files

HINT = (
    "the cache folder must belong to you: remove it, or set XDG_CACHE_HOME to another folder; with sudo, use `sudo -H`"
)


def cache_folder() -> Path:
    """Return the folder $XDG_CACHE_HOME/kingslayer or ~/.cache/kingslayer, which no other user can enter.

    Raises:
        ClusterError: it cannot be created, it is a link or a file, or it belongs to another user.
    """
    base = os.environ.get("XDG_CACHE_HOME", "")
    try:
        folder = (Path(base) if base.startswith("/") else Path.home() / ".cache") / "kingslayer"
        folder.mkdir(parents=True, exist_ok=True)
        files.close_to_others(folder)
    except (OSError, RuntimeError) as error:  # RuntimeError: this user has no home
        raise ClusterError(f"kingslayer's cache folder cannot be used: {error}", HINT) from error
    return folder


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Hold a lock on a file. Other processes wait for it; the kernel releases it when this process ends."""
    with path.open("w") as file:
        files.lock(file)
        try:
            yield
        finally:
            files.unlock(file)
