"""A case of 0.9.0 names a fault at a store by its family, such as "kill". Today a mark names what the fault did."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

_AT_STORE: Final = {"kill": "service-kill", "pause": "service-cut"}


def upgraded_faults(faults: Sequence[str], tables: object) -> tuple[str, ...]:
    """Return the `faults` of a case's [bug], given its [[fault]] tables, which may be malformed."""
    listed = [table for table in tables if isinstance(table, dict)] if isinstance(tables, list) else []
    words = []
    for word in faults:
        params = [table.get("params") for table in listed if table.get("kind") == word]
        hits_only_stores = params and all(isinstance(given, dict) and "group" in given for given in params)
        words.append(_AT_STORE.get(word, word) if hits_only_stores else word)
    return tuple(words)
