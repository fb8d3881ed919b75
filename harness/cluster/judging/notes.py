"""Finds the messages in a server's log that checkers/every_run/log_notes.py lists."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from kingslayer.checkers.every_run.crashes import cause_in
from kingslayer.checkers.every_run.log_notes import ROWS, LogNote, Row
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.stacks import COLOUR, LINE_CHARS_MAX, TRACE_BYTES

NOTES_MAX: Final = 5
"""How many different messages of each kind are kept for one log."""
REASON_LINES: Final = 200
"""How far a reason may follow its header. Erlang prints the state of the process between them."""
_NEXT_MESSAGE: Final = re.compile(r"=[A-Z]+ REPORT=|\S.{0,40}\b(info|notice|debug|warning)[\]:]")


class LogNotes:
    """Collects the notes of one log.

    Args:
        alarms: knows the lines that the system declares harmless.
        last_start: the offset at which the server's last process began to write.
    """

    def __init__(self, alarms: Alarms, last_start: int = 0) -> None:
        self._alarms = alarms
        self._last_start = last_start
        self._notes: dict[Row, dict[str, LogNote]] = {row: {} for row in ROWS}

    def found(self) -> tuple[LogNote, ...]:
        """Return the notes so far."""
        return tuple(note for notes in self._notes.values() for note in notes.values())

    def read(self, data: bytes, offset: int, chunk: range) -> None:
        """Add the messages that begin in `chunk`. `data` is the log from `offset` on."""
        for row, notes in self._notes.items():
            for at, line in _messages(row, data):
                if offset + at not in chunk or self._alarms.excuses(line):
                    continue
                key = cause_in(line)
                if key in notes or len(notes) < NOTES_MAX:
                    note = notes.setdefault(key, LogNote(line, count=0))
                    note.count += 1
                    note.is_of_last_start = offset + at >= self._last_start


def _messages(row: Row, data: bytes) -> Iterator[tuple[int, str]]:
    """Yield the offset and the quotation of each message of a row."""
    headers = (match for header in row.headers for match in re.finditer(header.encode(), data))
    starts = sorted({data.rfind(b"\n", 0, match.start()) + 1 for match in headers})
    for start, next_start in zip(starts, [*starts[1:], len(data)], strict=False):
        text = data[start : min(next_start, start + TRACE_BYTES)].decode(errors="replace")
        if quotation := _quotation(row, COLOUR.sub("", text).splitlines()[:REASON_LINES]):
            yield start, quotation


def _quotation(row: Row, lines: list[str]) -> str:
    """Return a message's header, its reason, and the line after that, which names the function; "" without a reason."""
    header = lines[0].strip()
    if not row.reason:
        return header[:LINE_CHARS_MAX]

    for number, line in enumerate(lines):
        if number and _NEXT_MESSAGE.match(line):
            break
        if reason := re.search(row.reason, line):
            # A logger may put the whole report into one line, with a long state before the reason.
            is_far = reason.start() > LINE_CHARS_MAX // 2
            parts = [header[: LINE_CHARS_MAX // 3]] if number or is_far else []
            parts.append(line[reason.start() :] if is_far else line)
            parts += [after for after in lines[number + 1 : number + 2] if after[:1].isspace()]
            return " ".join(" ".join(parts).split())[:LINE_CHARS_MAX]
    return ""
