"""What differs between Linux, macOS and Windows. docs/reference/platforms.md says what works where.

Other modules use the standard library only as far as all three have it, unless tests/platforms/test_platform_names.py
lists them. These modules look for a feature, and not at `sys.platform`, so that tests can imitate a system by removing
features.
"""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Callable

IS_POSIX = hasattr(os, "fork")
"""Linux or macOS: there are signals, sessions and locks on files."""
IS_LINUX = IS_POSIX and hasattr(os, "sched_getaffinity")
"""There are /proc, prctl and namespaces, too."""


def after_fork(call: Callable[[], object]) -> None:
    """Call a function in each child that this process forks. Windows does not fork."""
    if register := getattr(os, "register_at_fork", None):
        register(after_in_child=call)


def print_utf8() -> None:
    """Let stdout and stderr take any text. In a pipe or a file, Windows would use a code page that has no arrow."""
    for stream in () if IS_POSIX else (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)


def cpu_count() -> int:
    """Return the number of CPUs that this process may use."""
    affinity = getattr(os, "sched_getaffinity", None)
    return len(affinity(0)) if affinity else os.cpu_count() or 1


def load_average() -> float:
    """Return the load of the last minute; 0 on Windows, which does not measure it."""
    return float(getattr(os, "getloadavg", lambda: [0.0])()[0])
