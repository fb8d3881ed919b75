"""Finds tracebacks in the logs of nodes. A node may outlive an exception that explains the verdict."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from kingslayer.harness.run.store import NODES, RunFolder
from kingslayer.options.limits import cut

SEARCHED_BYTES: Final = 4 << 20
"""This much is searched at each end of a log."""

_TRACEBACKS: Final = (
    r"Traceback \(most recent call last\):\n(?: .*\n)*  (?P<place>File .*)\n(?: .*\n)*(?P<error>.*)",  # Python
    r"^(?P<error>.++)\n[ \t]+(?:at|from) (?P<place>.*\.\w+:(?:line )?\d+.*+)",  # Java, JavaScript, C#, Ruby
    r"(?P<error>(?:\bpanic(?: serving \S+)?: |^fatal error: ).*+)(?P<place>)",  # Go
    r"panicked at (?P<place>\S+):\n(?P<error>.*+)",  # Rust
    r"^(?P<error>.++)\n+goroutine \d+ \[(?P<place>)",  # Go, after a recovery
)


def log_of(node: str) -> str:
    """Return where the stderr of a node is in the folder of a run."""
    return f"{NODES}/{node}/stderr.log"


def first_traceback(log: str) -> str:
    """Return the error of the first traceback in a log, with its innermost frame; "" if there is none."""
    matches = filter(None, (re.search(pattern, log, re.MULTILINE) for pattern in _TRACEBACKS))
    if (first := min(matches, key=re.Match.start, default=None)) is None:
        return ""
    error = cut(first["error"].strip())
    place = cut(first["place"] or "")
    return f"{error} ({place})" if place else error or "its end is missing"


def traceback_remarks(folder: RunFolder, nodes: Iterable[str]) -> list[str]:
    """Return a remark on the first node that logged a traceback, which also names the others; nothing if none did."""
    by_node = {node: traceback for node in nodes if (traceback := first_traceback(_ends(folder.path / log_of(node))))}
    if not by_node:
        return []
    first, *others = by_node
    who = f"node {first}" + (f" (and {cut(', '.join(others))})" if others else "")
    return [f"{who} wrote a traceback to stderr: {by_node[first]}; see {folder.path / log_of(first)}"]


def _ends(log: Path) -> str:
    """Return the beginning and the end of a log; "" if it cannot be read."""
    try:
        with log.open("rb") as file:
            head = file.read(SEARCHED_BYTES)
            file.seek(max(len(head), log.stat().st_size - SEARCHED_BYTES))
            return (head + file.read(SEARCHED_BYTES)).decode(errors="replace")
    except OSError:
        return ""
