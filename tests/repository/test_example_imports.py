"""Users copy the examples, so these import only names that stay from one release to the next."""

from __future__ import annotations

import ast
import importlib
from collections.abc import Iterator

import pytest

from tests.source import ROOT

PUBLIC_PACKAGES = ("kingslayer", "kingslayer.checkers", "kingslayer.team")
EXAMPLES = sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("examples/**/*.py") if ".venv" not in path.parts)


def imported_names(code: str) -> Iterator[str]:
    """Yield the full name of everything that some code imports, also inside functions."""
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def private_imports(code: str) -> list[str]:
    """Return what some code imports from kingslayer, although no public package exports it."""
    public = set(PUBLIC_PACKAGES)
    for package in PUBLIC_PACKAGES:
        public.update(f"{package}.{name}" for name in importlib.import_module(package).__all__)
    return [name for name in imported_names(code) if name.startswith("kingslayer.") and name not in public]


def test_examples_import_only_public_names() -> None:
    """If an example needs a private name, export that name in src/kingslayer/__init__.pyi, or do without it."""
    assert EXAMPLES
    found = {path: names for path in EXAMPLES if (names := private_imports((ROOT / path).read_text("utf-8")))}
    assert found == {}


@pytest.mark.parametrize(
    ("code", "is_private"),
    [
        ("import kingslayer", False),
        ("from kingslayer.team import connect", False),
        ("from kingslayer import harness", True),
        ("from kingslayer.api.errors import Definite", True),
        ("def later():\n    import kingslayer.nemesis", True),
    ],
)
def test_each_form_of_a_private_import_is_noticed(code: str, is_private: bool) -> None:
    assert bool(private_imports(code)) == is_private
