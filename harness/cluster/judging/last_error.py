"""Finds why a server ended without an alarm: its frames and its last error line, or else its last lines."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from kingslayer.checkers.every_run.crashes import without_numbers
from kingslayer.checkers.every_run.mistakes import is_mistake
from kingslayer.harness.cluster.judging.python_alarms import last_place
from kingslayer.harness.cluster.judging.stacks import (
    LINE_CHARS_MAX,
    Origin,
    is_frame,
    last_native_stack,
    origin_after,
)

PLAIN_LINES: Final = 5
"""A line that does not look like an error counts only among this many last lines."""
ROUTINE_LINES_MAX: Final = 15
"""A server that logs more routine lines between an error and such a line has survived the error."""
REPORT_HEAD_LINES: Final = 4
REPORT_TAIL_LINES: Final = 6
"""A long report of a crash is kept by its two ends, because runtimes print the innermost frame first or last."""
REPORT_PLAIN_LINES: Final = 3
"""How many lines are kept if none looks like an error."""
REPORT_LINE_CHARS_MAX: Final = 8000
"""A line of JSON may hold a whole traceback."""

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
_MESSAGE_START: Final = re.compile(r"""[\w\[{<("'=*#!]""")
"""A line that begins otherwise is indented or framed, and so a part of a longer message."""
_BORDER: Final = re.compile(r"\s*[|│] ")
_GROUP_MEMBER: Final = re.compile(r"\s*\| ([\w.]+(: .*)?)$")
_PYTHON_MAIN: Final = ", in <module>"


class LastError(NamedTuple):
    """What a log says about the end of its server.

    Attributes:
        line: the last error line; empty if there is none.
        frames: the innermost native frames.
        origin: where the error was raised, in a language that has no native frames.
        report: without any frames, the last lines that are no routine messages.
        mistake: the line of the programming error that has ended the server; empty if none has.
    """

    line: str = ""
    frames: tuple[str, ...] = ()
    origin: Origin = Origin()
    report: tuple[str, ...] = ()
    mistake: str = ""


def last_error(whole_lines: Sequence[str], *, is_by_signal: bool) -> LastError:
    """Return why a server has ended, from the lines that it logged since its start."""
    lines = [line[:LINE_CHARS_MAX] for line in whole_lines]
    own_lines = _before_report(lines)
    number = _error_number(own_lines)

    if stack := last_native_stack(lines):
        # A server may log a trace, go on, and later exit for another reason.
        is_outdated = not is_by_signal and number is not None and number > stack.last + PLAIN_LINES
        if stack.innermost() and not is_outdated:
            line = ""
            if number is not None and _explains(own_lines, number, stack.first):
                line = _with_message(own_lines[number : max(number + 1, stack.first)])
            return LastError(line, frames=stack.innermost(), mistake=_mistake(own_lines, number))

    line = ""
    origin = Origin()
    if number is not None:
        line = lines[number].strip()
        place = last_place("\n".join(["", *lines[: number + 1], ""]).encode())
        origin = Origin(place) if place else origin_after(lines[number:])

    if any(origin) and not _ends_with_framed_error(own_lines, number):
        return LastError(line, origin=origin, mistake=_mistake(own_lines, number, origin.trace))

    reported = _report_numbers(own_lines, number)
    report = tuple(whole_lines[position].strip()[:REPORT_LINE_CHARS_MAX] for position in reported)
    return LastError(line, report=report, mistake=_mistake(whole_lines[: len(own_lines)], number))


def _explains(lines: Sequence[str], number: int, stack_start: int) -> bool:
    """Return whether a line may say why a stack trace was printed: it is an error, and the server has not gone on."""
    between = lines[number + 1 : stack_start]
    return _is_error(lines[number]) and not any(map(_is_routine, between))


def _with_message(lines: Sequence[str]) -> str:
    """Return an error line. A banner such as "PANIC" gets the message that follows it."""
    error, *following = (line.strip() for line in lines if _has_text(line))
    is_banner = error.isupper() and following
    return f"{error}: {following[0]}" if is_banner else error


def _mistake(lines: Sequence[str], error_number: int | None, causes: Sequence[str] = ()) -> str:
    """Return the line of a programming error that the server has not handled; empty if there is none."""
    suspects = [_uncaught_in_python(lines)]
    if _ends_with_framed_error(lines, error_number):
        following = lines[0 if error_number is None else error_number + 1 :]
        suspects += [member[1] for line in following if (member := _GROUP_MEMBER.match(line))]
    elif error_number is not None and not _is_outlived(lines, error_number):
        suspects += [lines[error_number], *causes]
    return next(filter(is_mistake, suspects), "").strip()[-LINE_CHARS_MAX:]


def _uncaught_in_python(lines: Sequence[str]) -> str:
    """Return the exception that ended Python's main thread, even if other threads or exit hooks logged after it."""
    recent = range(max(1, len(lines) - ROUTINE_LINES_MAX), len(lines))
    for number in reversed(recent):
        start = _message_start(lines, number)
        if not (_begins_message(lines[number]) and start < number and lines[start - 1].startswith("Traceback")):
            continue
        # A program may also catch an error at its top level, and log it. It often does so for an optional import.
        is_logged = start > 1 and _level_initial(lines[start - 2]) in ("w", *_ERROR_INITIALS)
        is_import = lines[number].startswith(("ImportError", "ModuleNotFoundError"))
        return lines[number] if lines[start].endswith(_PYTHON_MAIN) and not (is_logged or is_import) else ""
    return ""


def _is_outlived(lines: Sequence[str], error_number: int) -> bool:
    """Return whether another message follows an error, which the server may thus have handled."""
    for number in range(error_number + 1, len(lines)):
        line = lines[number][:LINE_CHARS_MAX]
        next_line = "".join(lines[number + 1 : number + 2])
        if _begins_message(line) and not (_is_footer(line) or is_frame(line, next_line)):
            return True
    return False


def _report_numbers(lines: Sequence[str], error_number: int | None) -> list[int]:
    """Return the positions of the lines by which a crash without frames is known: those from its last error on.

    Earlier lines would differ each time that the crash happens.
    """
    numbers = [number for number, line in enumerate(lines) if _has_text(line) and not _is_routine(line)]
    counts = Counter(without_numbers(lines[number]) for number in numbers)

    def is_chatter(number: int) -> bool:
        """Return whether a line is a warning, or a message that the server has outlived before."""
        line = lines[number]
        return _begins_message(line) and (_level_initial(line) == "w" or counts[without_numbers(line)] > 1)

    if _ends_with_framed_error(lines, error_number):
        start = _message_start(lines, max(number for number, line in enumerate(lines) if _BORDER.match(line)))
        chosen = [number for number in numbers if number >= start]
    elif error_number is not None and _is_error(lines[error_number]):
        start = _message_start(lines, error_number)
        frame_above = [number for number in range(start, error_number) if _BORDER.match(lines[number])]
        below = [number for number in numbers if number > error_number and not is_chatter(number)]
        chosen = [*frame_above, error_number, *below]
    else:
        recent = [number for number in numbers if number >= len(lines) - PLAIN_LINES]
        chosen = [number for number in recent if number == error_number or not is_chatter(number)][-REPORT_PLAIN_LINES:]

    return chosen[:REPORT_HEAD_LINES] + chosen[REPORT_HEAD_LINES:][-REPORT_TAIL_LINES:]


def _ends_with_framed_error(lines: Sequence[str], error_number: int | None) -> bool:
    """Return whether a block with a border follows the last error line, and has an error of its own."""
    following = lines if error_number is None else lines[error_number + 1 :]
    return any(_BORDER.match(line) and _ERROR_WORD.search(line) for line in following)


def _message_start(lines: Sequence[str], number: int) -> int:
    """Return where the indented or framed lines begin that lead up to a line."""
    while number and lines[number - 1].strip() and not _begins_message(lines[number - 1]):
        number -= 1
    return number


def _begins_message(line: str) -> bool:
    return bool(_MESSAGE_START.match(line))


def _has_text(line: str) -> bool:
    return any(map(str.isalpha, line))


def _is_routine(line: str) -> bool:
    return _level_initial(line) not in ("", "w", *_ERROR_INITIALS)


def _is_error(line: str) -> bool:
    return _level_initial(line) in _ERROR_INITIALS or bool(_ERROR_WORD.search(line))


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
        is_routine = _is_routine(line)
        is_continuation = line[:1].isspace() and not level
        if is_routine and fallback is not None:
            routine_count += 1
            if routine_count > ROUTINE_LINES_MAX:
                break
        if is_routine or is_continuation:
            continue
        if is_frame(line, "".join(lines[number + 1 : number + 2])) or _is_footer(line):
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
