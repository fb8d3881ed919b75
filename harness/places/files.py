"""The user's files that a run needs in a sandbox."""

from __future__ import annotations

import logging
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kingslayer.clusters.systems import SYSTEMS
from kingslayer.options.config import RunConfig

ENTRY_BYTES_MAX: Final = 32 << 20
ENTRY_FILES_MAX: Final = 5_000
"""A file or folder beside the user's system travels unless it is larger, as a compiler's output is."""
_WORD: Final = re.compile(r"""[^\s"',=\[\]]+""")

_log = logging.getLogger(__name__)


def user_files(config: RunConfig, store: Path) -> list[Path]:
    """Return the user's files and folders that the harness may need for a run, as absolute paths.

    Nobody knows what a client program reads. So these are the files that the options name, all that lies beside a
    description or a module and is neither hidden nor large, and every file that a description names.
    """
    named = [config.schedule, config.upgrade_to, *config.nemesis]
    found = [Path(name) for name in named if name and os.path.isfile(name)]
    if config.system.endswith(".toml"):
        file = Path(config.system)
        found += [file, *_beside(file.resolve(), store), *_named_in(file.resolve())]
    elif config.system not in SYSTEMS:
        top = sys.modules[config.system.partition(":")[0].partition(".")[0]]
        home = Path(next(iter(getattr(top, "__path__", ())), top.__file__ or ""))
        found += [] if top.__name__ == "kingslayer" else [home, *_beside(home, store)]
    return sorted({Path(os.path.abspath(path)) for path in found})


def _beside(file: Path, store: Path) -> Iterator[Path]:
    for entry in file.parent.iterdir():
        if not entry.name.startswith(".") and entry.exists() and entry.resolve() != store.resolve():
            if _is_small(entry):
                yield entry
            else:
                _log.info("%s stays here: it is large, and the run does not name it", entry)


def _is_small(entry: Path) -> bool:
    paths = (Path(folder, name) for folder, _, names in os.walk(entry) for name in names)
    total_bytes = 0
    for count, path in enumerate(paths if entry.is_dir() else [entry]):
        total_bytes += path.lstat().st_size
        if count > ENTRY_FILES_MAX or total_bytes > ENTRY_BYTES_MAX:
            return False
    return True


def _named_in(description: Path) -> Iterator[Path]:
    """Yield the files that the words of a description name by a relative path, such as target/release/client."""
    for word in _WORD.findall(description.read_text(errors="replace")):
        relative = word.removeprefix("{here}/")
        if not relative.startswith("/") and os.path.isfile(description.parent / relative):
            yield description.parent / relative
