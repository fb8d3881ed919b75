"""Lets a night or a hunt that an earlier release began go on."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import msgspec

from kingslayer.options.config import OPTIONS

FOLLOWS_SUITE: Final = "follows-suite"
"""This file marks a hunt that takes runs from the suite's plan."""


def upgraded_start(start: Any, build: str) -> Any:
    """Return the content of unfinished.json with a build. Before 0.4.0 it named none, so it fits the present one."""
    if isinstance(start, dict) and start.get("build") is None:
        return start | {"build": build}
    return start


def has_only_swarm_runs(folder: Path, *, has_runs: bool) -> bool:
    """Return whether a hunt began before 0.9.0, or without the suite's plan. It then keeps its order of runs."""
    return has_runs and not (folder / FOLLOWS_SUITE).exists()


def without_unset(settings: object) -> object:
    """Drop unset and empty options, so that journals from releases without those options still match."""
    plain = msgspec.to_builtins(settings) if isinstance(settings, msgspec.Struct) else settings
    if not isinstance(plain, dict):
        return plain
    return {key: without_unset(item) for key, item in plain.items() if not _is_off(key, item)}


def _is_off(key: str, value: object) -> bool:
    return value is False or value == "" or (key in OPTIONS and OPTIONS[key].is_implied(value))
