"""Upgrades the table [bug] of a case that 0.9.0 or an earlier release has written."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

_AT_STORE: Final = {"kill": "service-kill", "pause": "service-cut"}
_GO_FRAME: Final = re.compile(r"ended with code \d+: (#|\S*Fatal\w*)\(.*\)")


def upgraded_cause(cause: str, trace: Sequence[str]) -> str:
    """Return the `cause` of a case. 0.9.0 took a frame of klog for the message of a fatal error, so none is known."""
    return "" if trace and _GO_FRAME.fullmatch(cause) else cause


def upgraded_faults(faults: Sequence[str], tables: object) -> tuple[str, ...]:
    """Return the `faults` of a case's [bug], given its [[fault]] tables, which may be malformed.

    0.9.0 named a fault at a store by its family, such as "kill". Today a mark names what the fault did.
    """
    listed = [table for table in tables if isinstance(table, dict)] if isinstance(tables, list) else []
    words = []
    for word in faults:
        params = [table.get("params") for table in listed if table.get("kind") == word]
        hits_only_stores = params and all(isinstance(given, dict) and "group" in given for given in params)
        words.append(_AT_STORE.get(word, word) if hits_only_stores else word)
    return tuple(words)
