"""Raises this process's limit on open file descriptors."""

from __future__ import annotations

from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.options.config import RunConfig
from kingslayer.platforms.files import raise_open_files

OTHERS: Final = 100
"""The file descriptors reserved for everything except client connections: nodes, logs, the history, modules."""


def allow_open_files(config: RunConfig) -> None:
    """Raise the limit on open files as far as this user may, for this process and for the servers that it starts.

    Raises:
        ClusterError: the limit is lower than one connection for each client needs.
    """
    limit = raise_open_files()
    # The limit is per process, and the clients may be spread over several.
    needed = OTHERS + config.concurrency // max(1, config.client_processes)
    if limit is not None and limit < needed:
        message = f"{config.concurrency} clients need about {needed} open files, but this process may open only {limit}"
        raise ClusterError(
            message, f"raise the limit, for example with `ulimit -n {2 * needed}` as root, or use fewer clients"
        )
