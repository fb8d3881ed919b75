"""The extras of kingslayer, and the command that installs one.

The command names the extra's libraries, because kingslayer itself is on no package index.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

CLIENTS: Final[Mapping[str, tuple[str, str]]] = {
    "etcd": ("grpc", "client of etcd"),
    "zookeeper": ("kazoo", "client of ZooKeeper"),
    "nats": ("nats", "client of NATS"),
    "redis": ("redis", "client of Redis"),
}
"""For each built-in system whose client is a library: its module, and what needs it."""
_DEPENDENCIES: Final = {"etcd": "grpcio"}
"""The clients that come with kingslayer, and so have no extra."""


def install_extra(extra: str) -> str:
    """Return how to install an extra, such as "redis", into this environment. That may belong to pipx or uv."""
    from importlib import metadata  # late: it takes long to load

    pip = "pip" if any(metadata.distributions(name="pip")) else "uv pip"
    libraries = []
    with suppress(metadata.PackageNotFoundError):
        parts = (requirement.partition(";") for requirement in metadata.requires("kingslayer") or ())
        if extra in _DEPENDENCIES:
            libraries = [name.strip() for name, _, _ in parts if name.startswith(_DEPENDENCIES[extra])][:1]
        else:
            libraries = [name.strip() for name, _, marker in parts if marker.strip() == f'extra == "{extra}"']
    if not libraries:
        return f"in the clone of kingslayer, type: {pip} install '.[{extra}]'"

    venv = Path(sys.prefix)
    uv_options = " ".join(f"--with {shlex.quote(name)}" for name in libraries)
    if (venv / "pipx_metadata.json").exists():
        is_pipx_run = (venv.parent / "CACHEDIR.TAG").exists()
        if is_pipx_run:
            return f"give `pipx run --spec` the package with its extra: kingslayer[{extra}]"
        return f"pipx inject {shlex.join([venv.name, *libraries])}"
    if (venv / "uv-receipt.toml").exists():
        return f"repeat your `uv tool install` with {uv_options}"
    if venv.resolve().parent.name.startswith("archive-v"):  # uv's cache
        return f"start your command with: uvx {uv_options}"
    return f"{pip} install {shlex.join(libraries)}"
