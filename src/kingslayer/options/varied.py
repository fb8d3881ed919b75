"""The options of workloads and built-in systems that swarm runs draw, and that `shrink` may drop again."""

from __future__ import annotations

from typing import Final

VARIED: Final[tuple[str, ...]] = (
    "keys",
    "hot_keys",
    "old_reads",
    "compactions",
    "progress",
    "backlog",
    "settings",
    "entries",
    "auth",
)
"""None of their values weakens a promise."""
