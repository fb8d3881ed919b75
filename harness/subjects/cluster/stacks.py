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
_PYTHON_FRAME: Final = re.compile(r'^ +File "(?:.*/)?(.+)", line \d+,? in (\S+)', re.MULTILINE)
_MESSENGER: Final = re.compile(
    r"(runtime|sync|log|java|jdk|sun|net/http)[./]|go\.uber\.org/zap|__|.*\.([Pp]anic|Fatal|[Mm]ust|[Aa]ssert)\w*$"
)
"""Functions of runtimes and loggers, which only deliver the message."""


def place_of(log: bytes, at: int) -> str:
    """Return the place of the alarm whose first line begins at an offset; empty if there is no trace.

    It has no number of a line, so it is the same in another build.
    """
    after = log[at : at + TRACE_BYTES].decode(errors="replace")
    if after.startswith(("Exception in thread", "AssertionError")) and (place := _in_python(log, at)):
        return place
    frames = list(_FRAME.finditer(after))
    if not frames or after.count("\n", 0, frames[0].start()) > GAP_LINES:
        return ""
    names = (frame[frame.lastgroup or 0] for frame in frames)
    name = next((name for name in names if not _MESSENGER.match(name)), "")
    return "/".join(name.split("/")[-2 if name.endswith(".rs") else -1 :])


def _in_python(log: bytes, at: int) -> str:
    """Python prints the innermost function last, and the exception after it."""
    if log.startswith(b"AssertionError", at):
        trace = re.search(rb"(?:\n .*)+\n\Z", log[max(0, at - TRACE_BYTES) : at])
    else:
        trace = re.match(rb".*\nTraceback .*(?:\n .*)+", log[at : at + TRACE_BYTES])
    frames = _PYTHON_FRAME.findall(trace[0].decode(errors="replace")) if trace else []
    return ":".join(frames[-1]) if frames else ""
