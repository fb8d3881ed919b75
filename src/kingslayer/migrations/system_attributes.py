"""Before 0.3.0, a system stated the facts of SystemInfo in attributes of their own. That still works."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

ONLY_IN_INFO: Final = (
    "small",
    "detects_damage",
    "sparse_digests",
    "features",
    "digest_lines",
    "available",
    "exclusive_s",
    "open_session_s",
    "stateless",
    "silent_session_s",
    "without",
    "extends",
    "outlives_full_disk",
    "no_errors",
    "work_lines",
    "fencing",
    "own_faults",
    "lease",
)
"""An older class may use these names for something else, so its attributes of these names only get a warning."""


def stated_in_attributes(system: object, names: Iterable[str]) -> dict[str, Any]:
    """Return those of these fields that a system has as attributes."""
    return {name: getattr(system, name) for name in names if hasattr(system, name)}
