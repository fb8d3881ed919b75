"""What git says about this checkout: the number of its commit, and the tests of what has changed."""

from __future__ import annotations

import functools
import subprocess
from pathlib import Path

TESTED_IN = {
    "README.md": "repository",
    "benchmarks": "repository",
    "docs": "repository",
    "examples": "repository",
    "migrations": "released",
    "pyproject.toml": "repository",
    "setup.py": "repository",
}
"""The parts of the project whose tests are not in the folder with their own name."""


def _git(root: Path, *words: str) -> list[str]:
    """Return the lines that git prints; none outside of a clone, or without git."""
    try:
        done = subprocess.run(["git", "-c", "safe.directory=*", *words], cwd=root, capture_output=True, text=True)
    except FileNotFoundError:
        return []
    return [line for line in done.stdout.splitlines() if line]


@functools.cache
def commit_number(root: Path) -> int:
    """Return how many commits there are. Unlike a hash, this number gives each share of the tests its turn."""
    return sum(map(int, _git(root, "rev-list", "--count", "HEAD")))


def changed_files(root: Path) -> list[str]:
    """Return the files that have changed since the number of the version did, the newest change first."""
    uncommitted = _git(root, "diff", "--name-only", "HEAD") + _git(root, "ls-files", "--others", "--exclude-standard")
    numbered = _git(root, "log", "--max-count=1", "--format=^%H~", "-G^VERSION", "src/kingslayer/release.py")
    return uncommitted + _git(root, "log", "--name-only", "--format=", "HEAD", *numbered)


def tests_of(root: Path, file: str) -> Path | None:
    """Return where the tests of a file are: a test file, or the nearest folder that tests/ has too."""
    path = Path(file.removeprefix("src/kingslayer/").removeprefix("tests/"))
    if file.startswith("tests/") and path.match("test_*.py"):
        return root / file
    if path.parts[0] in TESTED_IN:
        return root / "tests" / TESTED_IN[path.parts[0]]
    folders = [root / "tests" / folder for folder in path.parents[:-1]]
    return next((folder for folder in folders if any(folder.glob("**/test_*.py"))), None)


def changed_tests(root: Path) -> list[Path]:
    """Return the test files and folders of what has changed, the newest change first."""
    places = (tests_of(root, file) for file in dict.fromkeys(changed_files(root)))
    return [place for place in dict.fromkeys(places) if place is not None]
