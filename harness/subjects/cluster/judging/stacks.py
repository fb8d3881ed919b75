"""Finds the function in which a server panicked or failed an assertion, from the stack trace in its log."""

from __future__ import annotations

import re
from typing import Final

TRACE_BYTES: Final = 8192
"""How many bytes after a panic or assertion message are searched for its stack trace."""
GAP_LINES: Final = 6
"""The maximum number of lines between a panic or assertion message and its stack trace."""

_FRAME: Final = re.compile(
    r"""^\ {0,2}(?P<go>[\w./-]+\.[\w.()*\[\]-]+)\(.*\)\n\s+\S+\.go:\d+
    | (?:"stacktrace":"|\\n)(?P<zap>[\w./-]+\.[\w.()*\[\]-]+)\\n\\t
    | ^\s+at\ (?:\S+/)?(?P<java>[\w$.<>]+)\(
    | ^\s+\#\d+\ (?:0x\w+\ in\ )?(?P<sanitizer>[\w:~]+)
    | panicked\ at\ (?:'(?:.|\n)*?',\ )?(?P<rust>\S+\.rs):\d+""",
    re.MULTILINE | re.VERBOSE,
)
_RUNTIME_FRAME: Final = re.compile(
    r"(runtime|sync|log|java|jdk|sun|net/http)[./]|go\.uber\.org/zap|__|.*\.([Pp]anic|Fatal|[Mm]ust|[Aa]ssert)\w*$"
)
"""Matches stack frames of runtimes, loggers and assertion helpers, which are skipped to find the real source."""


def place_of(log: bytes, at: int) -> str:
    """Return the function that caused the panic or failed assertion at offset `at`; "" if there is no stack trace.

    Frames of runtimes and loggers are skipped. The result has no line number, so it is stable across builds.
    """
    after = log[at : at + TRACE_BYTES].decode(errors="replace")
    frames = list(_FRAME.finditer(after))
    if not frames or after.count("\n", 0, frames[0].start()) > GAP_LINES:
        return ""

    # _FRAME has one group for each format of stack trace. `lastgroup` is the group that has matched.
    names = (frame[frame.lastgroup or 0] for frame in frames)
    name = next((name for name in names if not _RUNTIME_FRAME.match(name)), "")

    # Rust gives only a file, and a name such as mod.rs needs its folder. Go's import path is dropped.
    kept_segments = 2 if name.endswith(".rs") else 1
    return "/".join(name.split("/")[-kept_segments:])
