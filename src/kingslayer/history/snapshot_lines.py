"""Recognises the log lines in which a server reports that it has installed a snapshot."""

from __future__ import annotations

import re
from typing import Final

_INSTALLED: Final = re.compile(
    r"(?i)\b(?:installed|restored|applied|loaded) (?:[a-z]+ ){0,3}snapshot\b|\bsnapshot (?:installed|restored)\b"
)


def installs_in(text: str) -> int:
    """Return how many lines of a log report an installed snapshot."""
    # "napshot" is a cheap filter that matches both "Snapshot" and "snapshot".
    return sum(1 for line in text.splitlines() if "napshot" in line and _INSTALLED.search(line))
