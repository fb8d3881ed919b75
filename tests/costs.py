"""What each test costs, by the figures of costs.json. `make costs` measures them again."""

from __future__ import annotations

import functools
import json
from pathlib import Path

FILE = Path("tests/costs.json")
"""Below pytest's root. For each file and test, it has the CPU seconds, and the seconds from start to end."""
CHEAP_S = 0.03
DEAR_S = 1.0
WORKERS = 4
"""A test that waits occupies one of this many worker processes."""


def cost_of(cpu_s: float, wall_s: float) -> float:
    """Return a test's CPU time, or what its waiting is worth if that is more."""
    return max(cpu_s, wall_s / WORKERS)


@functools.cache
def recorded(root: Path) -> dict[str, float]:
    """Return the cost of each test that has an entry."""
    files = json.loads((root / FILE).read_text(encoding="utf-8"))
    return {f"{file}::{name}": cost_of(*times) for file, tests in files.items() for name, times in tests.items()}
