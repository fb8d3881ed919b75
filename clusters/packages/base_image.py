"""Debian's image, by a fixed digest. Docker nodes are built on it, and its apt serves hosts that have none."""

from __future__ import annotations

import select
import subprocess
from pathlib import Path
from typing import Final

BASE: Final = (Path(__file__).with_name("image") / "Dockerfile").read_text().partition("FROM ")[2].split()[0]
PULL_SILENCE_S: Final = 10.0  # where packets to the registry are dropped, the engine itself waits much longer
PULL_LIMIT_S: Final = 120.0


def base_image() -> str | None:
    """Return the name of Debian's image, after pulling it if it is missing; None without Docker or a registry."""
    try:
        return BASE if exists(BASE) or _pull() else None
    except FileNotFoundError:
        return None


def exists(name: str) -> bool:
    """Say whether the Docker engine has an image."""
    return subprocess.run(["docker", "image", "inspect", name], capture_output=True).returncode == 0  # noqa: S603, S607


def _pull() -> bool:
    """Pull Debian's image. Return False if no registry has it, within seconds where none answers."""
    argv = ["docker", "pull", BASE]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:  # noqa: S603
        try:
            assert process.stdout is not None
            answered, _, _ = select.select([process.stdout], [], [], PULL_SILENCE_S)
            if answered:
                process.communicate(timeout=PULL_LIMIT_S)
                return process.returncode == 0
        except subprocess.TimeoutExpired:
            return False
        finally:
            process.kill()
    return False
