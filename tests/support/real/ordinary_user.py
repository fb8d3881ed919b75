"""Runs commands as on a CI runner: the user is not root, and may or may not have Docker."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from tests.support.real.judged import COMMAND

WITHOUT_ROOT = ["unshare", "--map-user=1001", "--map-group=1001"] if os.getuid() == 0 else []
"""Runs the words after it without any capability. The user keeps its files, and its access to Docker."""


def without_docker(folder: Path) -> dict[str, str]:
    """Return the variable with which no Docker engine answers."""
    return {"DOCKER_HOST": f"unix://{folder}/no-engine"}


def as_user(folder: Path, program: str, *words: str, has_docker: bool = True) -> subprocess.CompletedProcess[str]:
    """Run `kingslayer` or `pytest` in a folder. Its stdout and stderr are joined."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    if not has_docker:
        env |= without_docker(folder)
    argv = [*WITHOUT_ROOT, str(COMMAND.with_name(program)), *words]
    return subprocess.run(argv, cwd=folder, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def new_system(folder: Path, *options: str) -> Path:
    """Write a template as the system `mine`, and return its folder."""
    subprocess.run([COMMAND, "new", "system", "mine", *options], cwd=folder, check=True, capture_output=True)
    return folder / "mine"


def edit(file: Path, old: str, new: str) -> None:
    """Replace a string that a file must have."""
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))
