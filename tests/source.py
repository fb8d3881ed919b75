"""The project's Python files, parsed, for the tests of its structure."""

from __future__ import annotations

import ast
import functools
import subprocess
from pathlib import Path

ROOT = Path(__file__).parent.parent
KERNEL = "src/kingslayer"
FOLDERS = tuple(sorted(path.name for path in (ROOT / KERNEL).iterdir() if path.is_symlink()))
"""The folders at the top of the repository that are sub-packages of `kingslayer`, by links in src/kingslayer/."""


@functools.cache
def python_files() -> tuple[Path, ...]:
    """Return the project's Python files, relative to its root."""
    argv = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.py"]
    names = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    return tuple(sorted(Path(name) for name in names if (ROOT / name).exists()))


def product_files() -> tuple[Path, ...]:
    """Return the Python files of the package `kingslayer`, relative to the root: no tests, no benchmarks."""
    return tuple(path for path in python_files() if module_name(path).split(".")[0] == "kingslayer")


@functools.cache
def parsed(path: Path) -> ast.Module:
    """Return a file's syntax tree."""
    return ast.parse((ROOT / path).read_text(), str(path))


def module_name(path: Path) -> str:
    """Return the dotted name under which a file is imported, such as "kingslayer.harness.run.store"."""
    parts = path.with_suffix("").parts
    parts = parts[1:] if str(path).startswith(f"{KERNEL}/") else parts
    parts = ("kingslayer", *parts) if parts[0] in FOLDERS else parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def imports(path: Path) -> set[str]:
    """Return the modules that a file imports anywhere, late imports too, as dotted names."""
    found: set[str] = set()
    for node in ast.walk(parsed(path)):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            names = {f"{node.module}.{alias.name}" for alias in node.names}
            modules = names & _module_names()
            found |= modules | ({node.module} if names - modules else set())
    return found


@functools.cache
def _module_names() -> frozenset[str]:
    return frozenset(map(module_name, python_files()))
