"""The cache's copies of the user's binaries and images. Runs use the copy, so a new build does not change them."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.cache import cache_folder, locked
from kingslayer.clusters.packages.fetch import partial_folder
from kingslayer.clusters.packages.sources import SourceError, run

KEEP_S: Final = 7 * 24 * 3600
"""A copy that no run has used for this long is removed: every build of the user adds one."""


def copy_once(name: str, what: object, fill: Callable[[Path], None]) -> Path:
    """Return a folder in the cache, after filling it if it is missing. It appears in one step.

    Args:
        name: the name of the copy. It changes with the content.
        what: is copied; for messages.
        fill: writes the files into an empty folder.

    Raises:
        ClusterError: the files cannot be written.
    """
    copies = cache_folder() / "builds"
    files = copies / name / "files"
    try:
        copies.mkdir(exist_ok=True)
        with locked(copies / "lock"):
            files.parent.mkdir(exist_ok=True)
            os.utime(files.parent)  # marks the copy as used, so that `_remove_unused` keeps it
            if not files.is_dir():
                _remove_unused(copies)
                with partial_folder(files.parent) as partial:
                    fill(partial)
                    # on the nodes, servers run as another user
                    run(what, ["chmod", "-R", "u+rwX,go+rX,go-w,a-s", str(partial)], cwd=copies)
                    partial.rename(files)
    except (OSError, SourceError) as error:
        hint = "free some space, or set XDG_CACHE_HOME to another folder"
        raise ClusterError(f"{what} cannot be copied to {copies}: {error}", hint) from error
    return files


def _remove_unused(copies: Path) -> None:
    for folder in copies.iterdir():
        if folder.is_dir() and time.time() - folder.stat().st_mtime > KEEP_S:
            shutil.rmtree(folder, ignore_errors=True)
