"""The version of what the log holds, and the error for data of a later release.

The node's file names the version in its first record. A configuration can name a later one. Each leader begins its term
with a configuration, and each snapshot begins with one, so that version holds for everything that follows. A
configuration without a version has version 1.
"""

from __future__ import annotations

from typing import Final

FORMAT: Final = 1


class NewerError(Exception):
    """A later release wrote these data. They are not damaged, but this release cannot apply them."""


def require_known(version: int, what: str) -> None:
    """Check the version of some data.

    Raises:
        NewerError: it is later than FORMAT.
    """
    if version > FORMAT:
        raise NewerError(f"{what} has format {version}, and this release reads format {FORMAT}")
