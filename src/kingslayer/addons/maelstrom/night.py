"""The key `maelstrom` in the file of a night."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from kingslayer.addons.maelstrom.options import OPTIONS, Options
from kingslayer.harness.session.sources.night_file import Runs, as_typed
from kingslayer.options.config import RunConfig


def runs_of(table: Runs, folder: Path) -> Iterator[RunConfig]:
    """Yield the one run of a [[runs]] table. Its paths are relative to `folder`."""
    given = table.maelstrom
    typed = {key: as_typed(OPTIONS[key], value, folder) if key in OPTIONS else value for key, value in given.items()}
    yield Options.parse(typed | {"seed": 0}).config()
