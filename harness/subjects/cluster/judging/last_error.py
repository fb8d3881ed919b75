"""Finds why a server ended without an alarm: its native frames, or else its last error line."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from kingslayer.harness.subjects.cluster.judging.python_alarms import last_place
from kingslayer.harness.subjects.cluster.judging.stacks import Origin, is_native_frame, last_native_stack, origin_after

PLAIN_LINES: Final = 5
"""A line that does not look like an error counts only among this many last lines."""
ROUTINE_LINES_MAX: Final = 15
"""A server that logs more routine lines between an error and such a line has survived the error."""

_LEVEL_NAMES: Final = (
    "trace|debug|dbg|info|inf|notice|note|warn|warning|wrn|error|erro|err|fatal|fatl|crit|critical|severe"
)
_LEVEL: Final = re.compile(
    rf"""\b(?P<capitals>{_LEVEL_NAMES.upper()})\b
    | (?i:(?:^[\d\WTZ]*|[\[<]\ *|(?:level|lvl|severity)"?[=:]\ ?"?)(?P<marked>{_LEVEL_NAMES}))\b
    | ^(?P<glog>[IWEF])\d{{4,8}}\s
    | ^\d+:[MSCX]\ .{{15,25}}\d\ (?P<redis>[.*-])\s""",
    re.VERBOSE,
)
_ERROR_INITIALS: Final = frozenset("efcs")
"""The levels error, fatal, critical and severe."""
_ERROR_WORD: Final = re.compile(
    r"""(error|exception)\b|\b(fatal|panic|assert|fail(ed|ure|s)?\b|cannot|can't|could\ ?n[o']t|unable|invalid|corrupt
    |unexpected|unreadable|mismatch|missing|illegal|violat|refus|denied|bad\b|bug\b|no\ such|not\ found)""",
    re.IGNORECASE | re.VERBOSE,
)
_ADVICE: Final = re.compile(
    r"""please\ (report|file|open|submit|contact|include)|report\ (this|the|it)\b|bug\ report|suspect\ ram
    |for\ (more\ )?(details|information|help)|core\ dumped|RUST_BACKTRACE|^Node\.js\ v|^npm\ |^make.*\*\*\*""",
    re.IGNORECASE | re.VERBOSE,
)
_FAREWELL_WORD: Final = re.compile(
    rf"""{_LEVEL_NAMES}|abort\w*|exit\w*|terminat\w*|shut\w*|stop\w*|crash\w*|(good)?bye|down|now|done|complete|failed
    |errors|unrecoverable|previous|above|occurred|cannot|continue|segmentation|fault|status|code|signal|server|process
    |main|level|msg|message|time|the|with|due|after|because|will|has|see
    |jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec""",
    re.IGNORECASE | re.VERBOSE,
)
_WORD: Final = re.compile(r"\b[^\W\d]{3,}\b")
_CLAUSE_END: Final = re.compile(r"[.;,!(] ?")
_REPORT_BORDER: Final = re.compile("BUG REPORT (START|END)")
"""Redis and its forks put these around the report of a crash."""
_REDIS_PANIC: Final = "Guru Meditation: "


class LastError(NamedTuple):
    """What a log says about the end of its server.

    Attributes:
        line: the last error line; empty if there is none.
        frames: the innermost native frames.
        origin: where the error was raised, in a language that has no native frames.
    """

    line: str = ""
    frames: tuple[str, ...] = ()
    origin: Origin = Origin()


def last_error(lines: Sequence[str], *, is_by_signal: bool) -> LastError:
    """Return why a server has ended, from the lines that it logged since its start."""
    number = _error_number(_before_report(lines))
    line = "" if number is None else lines[number].strip()

    if stack := last_native_stack(lines):
        # A server may log a trace, go on, and later exit for another reason.
        is_outdated = not is_by_signal and number is not None and number > stack.last + PLAIN_LINES
        if stack.innermost() and not is_outdated:
            return LastError(line, frames=stack.innermost())
    if number is None:
        return LastError()

    up_to_error = "\n".join(["", *lines[: number + 1], ""]).encode()
    if place := last_place(up_to_error):
        return LastError(line, origin=Origin(place))
    return LastError(line, origin=origin_after(lines[number:]))


def _before_report(lines: Sequence[str]) -> Sequence[str]:
    """Cut off Redis's report of a crash, but for the message of a panic. The rest is statistics and advice."""
    for number, line in enumerate(lines):
        if _REDIS_PANIC in line:
            return lines[: number + 1]
    return list(takewhile(lambda line: not _REPORT_BORDER.search(line), lines))


def _error_number(lines: Sequence[str]) -> int | None:
    """Return the position of the last error; else that of a last line which is no routine message."""
    fallback = None
    routine_count = 0
    for number in reversed(range(len(lines))):
        line = lines[number]
        level = _level_initial(line)
        is_routine = level not in ("", "w", *_ERROR_INITIALS)
        is_continuation = line[:1].isspace() and not level
        if is_routine and fallback is not None:
            routine_count += 1
            if routine_count > ROUTINE_LINES_MAX:
                break
        if is_routine or is_continuation:
            continue
        if is_native_frame(line) or _is_footer(line):
            continue

        has_error_word = bool(_ERROR_WORD.search(line))
        if level in _ERROR_INITIALS or (has_error_word and not level):
            return number
        is_recent = number >= len(lines) - PLAIN_LINES
        if fallback is None and (is_recent or has_error_word):
            fallback = number
    return fallback


def _level_initial(line: str) -> str:
    """Return the first character of a line's log level, in lower case; empty if it has no level."""
    level = _LEVEL.search(line)
    return level[level.lastgroup or 0][0].lower() if level else ""


def _is_footer(line: str) -> bool:
    """Return whether a line says only that the server ends, or what to do about any crash."""
    if advice := _ADVICE.search(line):
        # In "bad checksum; please report this", the clauses before the advice are an error.
        line = " ".join(_CLAUSE_END.split(line[: advice.start()])[:-1])
    return all(_FAREWELL_WORD.fullmatch(word) for word in _WORD.findall(line))
