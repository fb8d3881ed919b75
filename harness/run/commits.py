"""Asks git which commit a run tests."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final

from kingslayer.options.config import RunConfig

COMMIT: Final = "KINGSLAYER_COMMIT"
"""An environment variable that names the commit, for a build that was copied out of its repository."""
_OF_CI: Final = ("GITHUB_SHA", "CI_COMMIT_SHA")
_TIMEOUT_S: Final = 10.0


def commit_of(config: RunConfig) -> str:
    """Return the commit of the description's folder, or of the current one; an empty string if there is none.

    It ends with "-dirty" if tracked files have changed.
    """
    if COMMIT in os.environ:
        return os.environ[COMMIT]
    folder = Path(config.system).parent if config.system.endswith(".toml") else Path()
    lines = (git(folder, "status", "--porcelain=v2", "--branch", "--untracked-files=no") or "").splitlines()
    commit = next((line.split()[-1] for line in lines if line.startswith("# branch.oid ")), "")
    if not commit.isalnum():  # the container of a CI job may lack git
        return next((os.environ[name] for name in _OF_CI if name in os.environ), "")
    is_clean = all(line.startswith("#") for line in lines)  # each line that is no header names a changed file
    return commit if is_clean else f"{commit}-dirty"


def git(folder: Path, *words: str) -> str | None:
    """Return the output of a git command that only reads; None if it fails, or if there is no git."""
    argv = ["git", "--no-optional-locks", *words]
    try:
        done = subprocess.run(  # noqa: S603 - no shell
            argv, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, timeout=_TIMEOUT_S, check=True
        )
    except (OSError, ValueError, subprocess.SubprocessError):
        return None
    return done.stdout.decode(errors="replace")


def short(commit: str) -> str:
    """Return the first 12 digits of a commit, as people quote it, and keep its "-dirty"."""
    name, dirty, _ = commit.partition("-dirty")
    return name[:12] + dirty
