"""Only the planning code looks at what was asked. The code that executes a run reads the plan."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from tests.source import parsed, product_files

PLANNING = ("harness/cluster/planning/", "harness/cluster/configure.py")
WITHOUT_PLAN = ("harness/cluster/judging/criteria.py",)
"""It also judges a stored run, and run.json has no plan."""
BEFORE_PLANNING = tuple(
    f"harness/cluster/{name}" for name in ("default_backend.py", "sandboxed/", "standing.py", "trial/")
)
"""These make a new request, or a system to boot by hand, from another run's settings."""

QUESTION = re.compile(r"config\.(adapts|schedule)$|\b(scenario_in|scenario_of|is_replay|leaves_open)$|request\.faults$")
COPY = re.compile(r"(\w+\.)*replace\([\w.]*config,")


def expressions(kinds: tuple[type[ast.expr], ...], but: tuple[str, ...]) -> Iterator[tuple[Path, str]]:
    """Yield the text of each such expression in the code of a run, with its file."""
    for path in product_files():
        name = path.as_posix()
        if name.startswith(("harness/cluster/", "harness/run/")) and not name.startswith(but):
            yield from ((path, ast.unparse(node)) for node in ast.walk(parsed(path)) if isinstance(node, kinds))


def test_only_the_planner_asks_what_was_asked() -> None:
    """Nothing else asks whether the user chose a value, which scenario this is, or whether it is a replay."""
    names = expressions((ast.Name, ast.Attribute), but=(*PLANNING, *WITHOUT_PLAN))
    assert [f"{path}: {text}" for path, text in names if QUESTION.search(text)] == []


def test_nothing_behind_the_planner_copies_a_configuration() -> None:
    """What a run measures is a second value."""
    calls = expressions((ast.Call,), but=(*PLANNING, *BEFORE_PLANNING))
    assert [f"{path}: {text}" for path, text in calls if COPY.match(text)] == []
