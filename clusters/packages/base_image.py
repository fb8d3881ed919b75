"""Debian's image, by a fixed digest. Docker nodes are built on it, and its apt serves hosts that have none."""

from __future__ import annotations

import select
import subprocess
from pathlib import Path
from typing import Final

from kingslayer.clusters.packages.sources import SourceError

BASE: Final = (Path(__file__).with_name("image") / "Dockerfile").read_text().partition("FROM ")[2].split()[0]
PULL_SILENCE_S: Final = 10.0  # where packets to the registry are dropped, the engine itself waits much longer
PULL_LIMIT_S: Final = 120.0


def base_image() -> str:
    """Return the name of Debian's image, after pulling it if it is missing.

    Raises:
        SourceError: there is no Docker, or the pull failed. Where no registry answers, that takes seconds.
    """
    try:
        if not exists(BASE) and (reason := _pull()):
            raise SourceError(f"Docker cannot pull the base image {BASE}: {reason}")
    except FileNotFoundError:
        raise SourceError("the Debian base image cannot be pulled, because Docker is not installed") from None
    return BASE


def exists(name: str) -> bool:
    """Say whether the Docker engine has an image."""
    return subprocess.run(["docker", "image", "inspect", name], capture_output=True).returncode == 0  # noqa: S603, S607


def _pull() -> str:
    """Pull Debian's image. Return why that failed, such as a registry's rate limit; "" if it worked."""
    argv = ["docker", "pull", BASE]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, errors="replace") as process:  # noqa: S603
        try:
            assert process.stdout is not None
            has_output = select.select([process.stdout], [], [], PULL_SILENCE_S)[0]
            if not has_output:
                return f"no registry answered within {PULL_SILENCE_S:g} s"
            _, errors = process.communicate(timeout=PULL_LIMIT_S)
        except subprocess.TimeoutExpired:
            return f"the pull did not end within {PULL_LIMIT_S:g} s"
        finally:
            process.kill()
    return (" ".join(errors.split()) or "docker pull failed") if process.returncode else ""
