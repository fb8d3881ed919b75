"""The built-in service `system = "postgres"`, which runs the PostgreSQL that is installed on this host."""

from __future__ import annotations

import re
import shutil
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.systems.described.keys import ServiceTable

NAME: Final = "postgres"
SURVIVES: Final = ("kill",)
CONFIG: Final = {"hba.conf": "host all all samenet trust\nhost replication all samenet trust\n"}
WITHOUT_ENVIRONMENT: Final = ("env", "-i")
"""Starts our clients. The user's shell may have variables such as PGDATABASE and PGSSLMODE for the application."""
_OFF_THE_PATH: Final = ("usr/lib/postgresql/*/bin/initdb", "usr/pgsql-*/bin/initdb")
_SETTINGS: Final = {
    "listen_addresses": "{ip}",
    "unix_socket_directories": "",
    "hba_file": "{folder}/hba.conf",
    "dynamic_shared_memory_type": "mmap",  # in the node's folder, so that a kill leaves nothing behind
    "max_connections": "300",
}


def spelled_out(service: ServiceTable, where: str) -> ServiceTable:
    """Expand a service with `system = "postgres"` into init and start commands. `options` become server settings.

    Raises:
        UsageError: PostgreSQL is not installed.
    """
    folder = programs()
    if folder is None:
        raise UsageError(f"{where}: PostgreSQL is not installed", "install it, and put its `initdb` on the PATH")
    settings = [f"--{name}={value}" for name, value in (_SETTINGS | settings_of(service)).items()]
    is_ready = [f"{folder}/pg_isready", "--host={ip}", f"--port={port_of(service)}", "--username=postgres"]
    return replace(
        service,
        system=None,
        init=[f"{folder}/initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--no-sync"],
        start=[f"{folder}/postgres", "-D", "data", *settings],
        config=dict(CONFIG),
        ready=service.ready or [*WITHOUT_ENVIRONMENT, *is_ready],
    )


def settings_of(service: ServiceTable) -> dict[str, str]:
    """Return a table's `options` as PostgreSQL spells them."""
    return {name.lower().replace("-", "_"): _setting_text(value) for name, value in service.options.items()}


def port_of(service: ServiceTable) -> str:
    """Return the port on which the server listens."""
    return settings_of(service).get("port", "5432")


def _setting_text(value: object) -> str:
    """Format a TOML value as a setting of PostgreSQL."""
    if isinstance(value, bool):
        return "on" if value else "off"
    return str(value)


@answered_by_caller
def programs() -> Path | None:
    """Return PostgreSQL's bin folder: the one on the PATH, or else the newest installed version.

    For a run inside a container or VM, `answered_by_caller` returns what this function found on the host.
    """
    if initdb := shutil.which("initdb"):
        return Path(initdb).resolve().parent
    folders = [path.parent for pattern in _OFF_THE_PATH for path in Path("/").glob(pattern)]
    return max(folders, key=lambda path: [*map(int, re.findall(r"\d+", str(path)))], default=None)
