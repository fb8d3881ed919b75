"""The runs of this user, and which of them are active.

Each run has a folder in the user's cache folder, and keeps a file in it locked. The kernel releases the lock when the
harness ends in any way. Every process that can read the folder sees the lock, also from another process namespace.
"""

from __future__ import annotations

import shutil
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.cache import cache_folder, locked
from kingslayer.platforms import IS_POSIX, after_fork
from kingslayer.platforms.files import lock

LOCK: Final = "lock"


class ActiveRun:
    """An active run. It ends with `end`, or with this process.

    Args:
        run_id: no other run ever has it.

    Attributes:
        nodes: an empty folder for the files of nodes.

    Raises:
        ClusterError: its folder cannot be created.
    """

    def __init__(self, run_id: str) -> None:
        self.nodes = folder_of(run_id) / "nodes"
        try:
            with _one_at_a_time():
                self.nodes.mkdir(parents=True)
                self.nodes.chmod(0o755)  # for the servers' user; the cache folder around it is closed to all others
                self._lock = (folder_of(run_id) / LOCK).open("w")
                lock(self._lock)
        except OSError as error:
            raise ClusterError(
                f"the run's folder cannot be created: {error}",
                "free space there, or set XDG_CACHE_HOME to a folder with room",
            ) from error
        after_fork(self._lock.close)  # a child may live longer

    def end(self) -> None:
        """Remove the run's folder."""
        if not IS_POSIX:
            self._lock.close()  # Windows cannot remove an open file
        shutil.rmtree(self.nodes.parent, ignore_errors=True)
        self._lock.close()


def folder_of(run_id: str) -> Path:
    """Return the path of a run's folder."""
    return _runs() / run_id


def known_runs() -> dict[str, bool]:
    """Return the ids of all runs that have a folder, and for each whether it is active."""
    with _one_at_a_time():
        return {path.name: _is_locked(path / LOCK) for path in _runs().iterdir() if path.is_dir()}


def _is_locked(path: Path) -> bool:
    try:
        with path.open() as file:
            lock(file, shared=True, wait=False)
    except BlockingIOError:
        return True
    except FileNotFoundError:  # another process is removing the folder
        return False
    return False


def _one_at_a_time() -> AbstractContextManager[None]:
    """Let only one process at a time create a run or look for runs. So nobody sees a run that has no lock yet."""
    return locked(_runs() / LOCK)


def _runs() -> Path:
    folder = cache_folder() / "runs"
    folder.mkdir(exist_ok=True)
    return folder
