"""Refuses what this operating system cannot do, before anything is started."""

from __future__ import annotations

from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.platforms import IS_LINUX, IS_POSIX

GET_LINUX: Final = "run it in a Linux container or virtual machine" if IS_POSIX else "run it in WSL 2"


def require_linux(what: str) -> None:
    """Raise UsageError on macOS and Windows. `what` is the subject of its message, such as "the backend ssh"."""
    if not IS_LINUX:
        raise UsageError(f"{what} needs Linux: {GET_LINUX}")


def require_posix(what: str) -> None:
    """Raise UsageError on Windows. See `require_linux`."""
    if not IS_POSIX:
        raise UsageError(f"{what} needs Linux or macOS: {GET_LINUX}")
