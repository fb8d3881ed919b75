"""Tells the alarms that end a process from those that it survives.

A crash that is attributed to an unrelated alarm is lost as soon as that alarm has a mark. So in doubt, both count.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from kingslayer.checkers.every_run.log_patterns import DATA_RACE
from kingslayer.checkers.every_run.server_ends import signal_of
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.python_alarms import LoggedException, bugs_in
from kingslayer.harness.cluster.judging.stacks import is_frame
from kingslayer.platforms.signals import Signals

_ABORTS: Final = (
    r": Assertion [`'].*' failed|^Assertion failed: |\] Check failed: |=== ASSERTION FAILED ===",
    r"^terminate called |terminating (due to|with) uncaught exception",
    r"^\*\*\* .* detected \*\*\*|^\w+\(\): (invalid|corrupted|double|unaligned)|^double free or corruption",
    r"^fatal (runtime )?error: |^# A fatal error has been detected|==ERROR: \w+Sanitizer: ",
    r"^Fatal Python error: (?!Segmentation fault|Bus error|Floating|Illegal instruction)",
)
"""Rust's panic is not here: it aborts only in some builds, and otherwise ends one thread."""
_ABORT: Final = re.compile("|".join(_ABORTS))
_OTHER_END: Final = re.compile(r"^panic: |^Fatal Python error: |^# Fatal error in ")
_OF_THREAD: Final = re.compile(r'Exception in thread "(?!main")|: panic serving ')
_OF_JAVA: Final = re.compile(r"\bjava\.\w+\.\w+(Exception|Error)\b")
_IN_REPORT: Final = re.compile(
    r"\s|$|=+$|Caused by: |stack backtrace:|note: .*RUST_BACKTRACE|created by |SUMMARY: \w+Sanitizer"
    r"|(Previous )?([Rr]ead|[Ww]rite) at 0x|Goroutine \d+ .*created at:"
)
"""Matches the lines after an alarm that belong to it, besides native frames and those of Go."""
_INVALID_ACCESS: Final = (Signals.SIGSEGV, Signals.SIGBUS, Signals.SIGFPE)
RACE_EXIT_CODE: Final = 66
"""The exit code with which a race detector ends its process."""


def announces_abort(line: str) -> bool:
    """Return whether the line of an alarm says that its process aborts."""
    return bool(_ABORT.search(line))


def survived_by(code: int, output: bytes, alarms: Sequence[Alarm]) -> list[Alarm]:
    """Return the alarms in a server's output that cannot have ended it with this exit code."""
    exceptions = _exceptions_in(output)
    return [alarm for alarm in alarms if not _may_end_with(code, alarm, exceptions.get(alarm.at))]


def without_reports(output: bytes, alarms: Sequence[Alarm]) -> bytes:
    """Return a server's output without these alarms and their stack traces."""
    exceptions = _exceptions_in(output)
    parts = []
    position = 0
    for alarm in alarms:
        exception = exceptions.get(alarm.at)
        begin = exception.report.start if exception else alarm.at
        parts.append(output[position:begin])
        position = max(position, exception.report.stop if exception else _end_of_report(output, alarm))
    return b"".join([*parts, output[position:]])


def _may_end_with(code: int, alarm: Alarm, exception: LoggedException | None) -> bool:
    is_of_thread = exception.is_of_thread if exception else bool(_OF_THREAD.search(alarm.line))
    if is_of_thread:
        return False
    # Only its system knows what follows a line of `log_patterns`. Even a segmentation fault may be on purpose.
    if alarm.is_own or announces_abort(alarm.line) or _OTHER_END.search(alarm.line):
        return True
    if alarm.pattern == DATA_RACE:
        return code == RACE_EXIT_CODE or signal_of(code) == Signals.SIGABRT
    if exception or _OF_JAVA.search(alarm.line):  # these runtimes exit with a code
        return signal_of(code) not in (*_INVALID_ACCESS, Signals.SIGILL, Signals.SIGABRT)
    return signal_of(code) not in _INVALID_ACCESS


def _exceptions_in(output: bytes) -> dict[int, LoggedException]:
    """Return Python's exceptions by the offsets of their alarms.

    With the padding, the offset of the newline before a line is that line's offset in `output`.
    """
    return {exception.at: exception for exception in bugs_in(b"\n" + output + b"\n")}


def _end_of_report(output: bytes, alarm: Alarm) -> int:
    """Return the offset after an alarm's message and its stack trace."""
    raw_lines = output[alarm.at :].splitlines(keepends=True)
    lines = [raw.decode(errors="replace").rstrip("\r\n") for raw in raw_lines]
    end = alarm.at
    for raw, line, next_line in zip(raw_lines, lines, [*lines[1:], ""], strict=True):
        is_message = end == alarm.at or alarm.line.endswith(line)  # Rust has its message in the second line
        if not (is_message or _IN_REPORT.match(line) or is_frame(line, next_line)):
            break
        end += len(raw)
    return end
