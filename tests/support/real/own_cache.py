"""Runs whose files can be told apart from those of all others."""

from __future__ import annotations

import asyncio
import os
import shlex
from pathlib import Path

from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.cluster.registry import make_system


def environment(folder: Path, system: str = "coordinator") -> dict[str, str]:
    """Return an environment in which a run keeps the nodes' files below `folder`.

    The servers still come from the user's usual cache, into which those of `system` are fetched here.
    """
    name, _, version = system.partition(":")
    if name in SYSTEMS:
        asyncio.run(make_system(name, version, {}).install())
    own = folder / "kingslayer"
    own.mkdir(exist_ok=True)
    for server in cache_folder().glob("*-*"):
        if not (own / server.name).exists():
            (own / server.name).symlink_to(server)
    # Some servers come with Python tests, which a pytest session in `folder` must not collect.
    options = f"{os.environ.get('PYTEST_ADDOPTS', '')} --ignore={shlex.quote(str(own))}"
    return os.environ | {"XDG_CACHE_HOME": str(folder), "PYTEST_ADDOPTS": options}


def run_below(folder: Path) -> str:
    """Return the id of the only run that keeps its files below `folder`."""
    (run,) = folder.glob("kingslayer/runs/*/")
    return run.name
