"""Finds Python tracebacks that indicate a bug: failed assertions, and uncaught errors in threads or tasks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from kingslayer.harness.cluster.judging.stacks import python_place

_BUG: Final = re.compile(rb"(Attribute|Type|Key|Index|Name|UnboundLocal|ZeroDivision|Recursion)Error\b")
_ASSERTION: Final = re.compile(rb"AssertionError\b")
_START: Final = re.compile(rb"Traceback \(most recent call last\):\r?\n")
_UNCAUGHT: Final = re.compile(
    rb"(?:\nException in thread .*:\r?|\n.*Task exception was never retrieved\r?\nfuture: .*)\n\Z"
)
_PLAIN: Final = re.compile(rb"(?: .*\n)*(.*)\n")
"""Matches the indented frames of a traceback, and captures the exception's line after them."""
_GROUP: Final = re.compile(rb"(?: +[|+].*\n)*")
_MEMBER: Final = re.compile(rb"^ +\| ([\w.]+(?::.*)?)\r?\n", re.MULTILINE)
"""Matches the line of one exception in the traceback of an exception group."""
_CHAINED: Final = re.compile(
    rb"(?:(?!.*Traceback \(| +\+-).*\n){1,20}?[ |]*(?:During handling of the above|The above exception was the direct)"
)
"""Matches the text that links a caught exception to the next one in its chain."""
_ASSERT_STATEMENT: Final = re.compile(rb"^[ |]+(assert\b.*?)\r?$", re.MULTILINE)
_BEFORE_BYTES: Final = 2000
"""How far before a traceback to look for the header that says that nobody caught its exception."""


class LoggedException(NamedTuple):
    """An exception that ended a traceback.

    Attributes:
        at: the offset of the newline before `text`.
        text: the exception, preceded by the header and traceback of its thread or task if it was uncaught.
        place: the file and the function that raised it.
        report: the offsets of its whole lines, with its traceback and its header.
        statement: the `assert` that has failed, if the traceback shows it.
        is_of_thread: it has ended a thread or a task, and not the process.
    """

    at: int
    text: bytes
    is_assertion: bool
    place: str
    report: range
    statement: str = ""
    is_of_thread: bool = False


def bugs_in(log: bytes) -> Iterator[LoggedException]:
    """Yield the exceptions in a log that indicate bugs. The log must begin and end with a newline.

    In a chain of exceptions, only the last one counts.
    """
    for bare in re.finditer(rb"\n(AssertionError\b.*)(?=\n)", log):  # a logger may have dropped the traceback
        if not _CHAINED.match(log, bare.end() + 1):
            yield LoggedException(bare.start(), bare[1], is_assertion=True, place="", report=range(*bare.span()))

    for traceback in _final_tracebacks(log):
        for exception in traceback.exceptions:
            if bug := _as_bug(log, traceback, exception):
                yield bug


def last_place(log: bytes) -> str:
    """Return the file and the function that raised the exception in a log's last line; "" if it has no traceback."""
    for traceback in _final_tracebacks(log):
        if any(exception.end() == len(log) for exception in traceback.exceptions):
            return python_place(log[traceback.frames_at :].decode(errors="replace"))
    return ""


class _Traceback(NamedTuple):
    """Where a traceback's frames begin, its exceptions (several for a group), and its header if it was uncaught."""

    frames_at: int
    exceptions: list[re.Match[bytes]]
    uncaught: re.Match[bytes] | None


def _final_tracebacks(log: bytes) -> Iterator[_Traceback]:
    """Yield the last traceback of each chain. The earlier ones are of exceptions that were caught."""
    position = 0
    is_chained = False
    uncaught = None
    while start := _START.search(log, position):
        line_at = log.rfind(b"\n", 0, start.start()) + 1
        if not is_chained:  # the header precedes only the first traceback of a chain
            uncaught = _UNCAUGHT.search(log, max(0, line_at - _BEFORE_BYTES), line_at)

        is_group = log.endswith(b"Exception Group ", line_at, start.start())
        body = (_GROUP if is_group else _PLAIN).match(log, start.end())
        if body is None:
            return
        # If a traceback was cut off, the line in the place of its exception may begin the next one.
        position = body.end() if is_group else body.start(1)

        is_chained = bool(_CHAINED.match(log, body.end()))
        if not is_chained:
            exceptions = list(_MEMBER.finditer(log, *body.span())) if is_group else [body]
            yield _Traceback(start.end(), exceptions, uncaught)


def _as_bug(log: bytes, traceback: _Traceback, exception: re.Match[bytes]) -> LoggedException | None:
    """Return an exception if it is a failed assertion, or a programming error that nobody caught."""
    if _CHAINED.match(log, exception.end()):  # a member of a group may have a chain of its own
        return None

    line = exception[1]
    line_at = exception.start(1)
    frames = log[traceback.frames_at : line_at]
    place = python_place(frames.decode(errors="replace"))
    header = traceback.uncaught
    report = range(header.start() if header else log.rfind(b"\n", 0, traceback.frames_at - 1), exception.end(1))
    if _ASSERTION.match(line):
        source = _ASSERT_STATEMENT.search(frames.rpartition(b'File "')[2])
        statement = source[1].decode(errors="replace").partition("  #")[0] if source else ""
        at = log.rfind(b"\n", 0, line_at)
        return LoggedException(
            at, line, is_assertion=True, place=place, report=report, statement=statement, is_of_thread=bool(header)
        )
    if header and _BUG.match(line):
        text = log[header.start() + 1 : line_at] + b"\n" + line
        return LoggedException(header.start(), text, is_assertion=False, place=place, report=report, is_of_thread=True)
    return None
