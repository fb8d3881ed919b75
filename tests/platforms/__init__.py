"""Imitations of macOS and Windows: with one of these folders in PYTHONPATH, Python lacks what that system lacks.

They show that kingslayer gets by without those features. They cannot show where a real system behaves differently.
"""

from __future__ import annotations

import atexit
import functools
import os
import tempfile
from pathlib import Path

SYSTEMS = ("macos", "windows")


@functools.cache
def _own_cache() -> tempfile.TemporaryDirectory[str]:
    """Windows does not lock the folder of a run. In a shared cache, any other test would remove it as a leftover."""
    folder = tempfile.TemporaryDirectory()
    atexit.register(folder.cleanup)
    return folder


def environment(system: str) -> dict[str, str]:
    """Return the environment of a process that imitates a system."""
    env = {**os.environ, "PYTHONPATH": str(Path(__file__).with_name(system))}
    if system == "windows":  # its default encoding is not UTF-8
        env["XDG_CACHE_HOME"] = _own_cache().name
        env |= {"LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0", "PYTHONIOENCODING": "cp1252"}
    return env
