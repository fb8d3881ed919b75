"""Finds the history in a folder of Jepsen's store."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from kingslayer.api.errors import HistoryError

_NAMES: Final = ("history.edn", "history.json", "history.jsonl", "history.csv", "history.txt", "jepsen.log")
"""The most exact file first."""

_ENDINGS: Final = ("", ".gz", ".bz2", ".xz")


def history_in(folder: Path) -> Path | None:
    """Return the history file in the folder of a test, or in its `latest`; None if there is none.

    Raises:
        HistoryError: the history is only in one of Jepsen's binary files.
    """
    for place in (folder, folder / "latest"):
        files = (place / f"{name}{ending}" for name in _NAMES for ending in _ENDINGS)
        if found := next((file for file in files if file.is_file()), None):
            return found
        if binary := next((name for name in ("test.jepsen", "test.fressian") if (place / name).is_file()), None):
            hint = "have Jepsen write history.edn: run `lein run analyze`, or call jepsen.store/write-history!"
            raise HistoryError(f"{place / binary}: kingslayer does not read Jepsen's binary format", hint)
    return None
