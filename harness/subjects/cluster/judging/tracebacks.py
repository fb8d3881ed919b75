"""Finds Python tracebacks that indicate a bug: failed assertions, and uncaught errors in threads or tasks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

_BUG: Final = re.compile(rb"(Attribute|Type|Key|Index|Name|UnboundLocal|ZeroDivision|Recursion)Error\b")
_ASSERTION: Final = re.compile(rb"AssertionError\b")
_START: Final = re.compile(rb"Traceback \(most recent call last\):\r?\n")
_UNCAUGHT: Final = re.compile(
    rb"(?:\nException in thread .*:\r?|\n.*Task exception was never retrieved\r?\nfuture: .*)\n\Z"
)
_PLAIN: Final = re.compile(rb"(?: .*\n)*(.*)\n")
_GROUP: Final = re.compile(rb"(?: +[|+].*\n)*")
_MEMBER: Final = re.compile(rb"^ +\| ([\w.]+(?::.*)?)\r?\n", re.MULTILINE)
_CHAINED: Final = re.compile(
    rb"(?:(?!.*Traceback \(| +\+-).*\n){1,20}?[ |]*(?:During handling of the above|The above exception was the direct)"
)
"""Matches the text that links a caught exception to the next one in its chain."""
_FRAME: Final = re.compile(rb'File "(?:.*/)?(.+)", line \d+,? in (\S+)')
_BEFORE_BYTES: Final = 2000


class Raised(NamedTuple):
    """An exception that ended a traceback.

    Attributes:
        at: the offset of the newline before `text`.
        text: the exception, preceded by the header and traceback of its thread or task if it was uncaught.
        place: the file and the function that raised it.
    """

    at: int
    text: bytes
    is_assertion: bool
    place: str


def bugs_in(log: bytes) -> Iterator[Raised]:
    """Yield the exceptions in a log that indicate bugs. The log must begin and end with a newline.

    In a chain of exceptions, only the last one counts.
    """
    for bare in re.finditer(rb"\n(AssertionError\b.*)(?=\n)", log):  # a logger may have dropped the traceback
        if not _CHAINED.match(log, bare.end() + 1):
            yield Raised(bare.start(), bare[1], True, "")
    position = 0
    is_chained = False
    uncaught = None
    while start := _START.search(log, position):
        line_at = log.rfind(b"\n", 0, start.start()) + 1
        if not is_chained:
            uncaught = _UNCAUGHT.search(log, max(0, line_at - _BEFORE_BYTES), line_at)
        is_group = log.endswith(b"Exception Group ", line_at, start.start())
        if (body := (_GROUP if is_group else _PLAIN).match(log, start.end())) is None:
            return
        position = body.end() if is_group else body.start(1)
        if is_chained := bool(_CHAINED.match(log, body.end())):
            continue
        for exception in _MEMBER.finditer(log, *body.span()) if is_group else [body]:
            if _CHAINED.match(log, exception.end()):
                continue
            frames = _FRAME.findall(log, start.end(), exception.start(1))
            place = b":".join(frames[-1] if frames else ()).decode(errors="replace")
            if _ASSERTION.match(exception[1]):
                yield Raised(log.rfind(b"\n", 0, exception.start(1)), exception[1], True, place)
            elif uncaught and _BUG.match(exception[1]):
                yield Raised(
                    uncaught.start(),
                    log[uncaught.start() + 1 : exception.start(1)] + b"\n" + exception[1],
                    False,
                    place,
                )
