"""The benchmarks. docs/benchmarks.md shows the results that matter most to users.

The folders here hold the long searches, which README.md lists.

Each module whose name has no leading underscore is one benchmark. It has:

- `main`, which prints the figures. Without arguments it measures at full size.
- `TINY`, the keywords with which a test calls `main`: so small that it takes about a second.
- `REAL = True`, if it starts real clusters. Then `make soak` tests it.
- `BROWSER = True`, if it needs Chromium. Then tests/reports/test_browser.py tests it.
- `LONG = True`, if even the tiny size takes too long for the gate. Then `make soak` tests it.
"""

from __future__ import annotations

import pkgutil


def names() -> list[str]:
    """Return the names of the benchmarks' modules."""
    modules = (found.name for found in pkgutil.iter_modules(__path__) if not found.ispkg)
    return [f"{__name__}.{name}" for name in modules if not name.startswith("_")]
