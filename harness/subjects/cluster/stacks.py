"""Finds the place of an alarm: the innermost function of its stack trace that belongs to the server. Pure functions."""

from __future__ import annotations

import re
from typing import Final

TRACE_BYTES: Final = 8192
"""A trace is looked for in this much of the log before and after an alarm."""
GAP_LINES: Final = 6
"""A trace that begins later belongs to another message."""

_FRAME: Final = re.compile(
    r"""^\ {0,2}(?P<go>[\w./-]+\.[\w.()*\[\]-]+)\(.*\)\n\s+\S+\.go:\d+
    | (?:"stacktrace":"|\\n)(?P<zap>[\w./-]+\.[\w.()*\[\]-]+)\\n\\t
    | ^\s+at\ (?:\S+/)?(?P<java>[\w$.<>]+)\(
    | ^\s+\#\d+\ (?:0x\w+\ in\ )?(?P<sanitizer>[\w:~]+)
    | panicked\ at\ (?:'(?:.|\n)*?',\ )?(?P<rust>\S+\.rs):\d+""",
    re.MULTILINE | re.VERBOSE,
)
_MESSENGER: Final = re.compile(
    r"(runtime|sync|log|java|jdk|sun|net/http)[./]|go\.uber\.org/zap|__|.*\.([Pp]anic|Fatal|[Mm]ust|[Aa]ssert)\w*$"
)
"""Functions of runtimes and loggers, which only deliver the message."""


def place_of(log: bytes, at: int) -> str:
    """Return the place of the alarm whose first line begins at an offset; empty if there is no trace.

    It has no number of a line, so it is the same in another build.
    """
    after = log[at : at + TRACE_BYTES].decode(errors="replace")
    frames = list(_FRAME.finditer(after))
    if not frames or after.count("\n", 0, frames[0].start()) > GAP_LINES:
        return ""
    names = (frame[frame.lastgroup or 0] for frame in frames)
    name = next((name for name in names if not _MESSENGER.match(name)), "")
    return "/".join(name.split("/")[-2 if name.endswith(".rs") else -1 :])
