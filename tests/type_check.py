"""Checks files of users against kingslayer's public types."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.source import ROOT


def assert_typed(*paths: Path) -> None:
    """Fail unless strict mypy accepts the files.

    mypy gets a process of its own: its objects would slow down every later garbage collection of the tests. It starts
    in the project's root, where `make lint` has left its cache.
    """
    done = subprocess.run([sys.executable, "-m", "mypy", *paths], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
