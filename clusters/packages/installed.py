"""A server on this host, wherever it came from."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from kingslayer.api.nodes import Root


class Installed(NamedTuple):
    """Where a server's files are on this host, and at the same paths on every node.

    Attributes:
        paths: the files and folders that a node must be able to read.
        command: the program, with the arguments that it always needs.
        environment: the variables that it needs, such as LD_LIBRARY_PATH.
        root: the image in which it runs. Then the paths in `command` are those of the image.
    """

    paths: tuple[Path, ...]
    command: tuple[str, ...]
    environment: Mapping[str, str] = {}
    root: Root | None = None
