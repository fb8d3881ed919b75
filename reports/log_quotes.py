"""Chooses the few lines of the servers' logs that a report shows next to the drawing of an anomaly."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from kingslayer.reports import words
from kingslayer.reports.logs import Line

QUOTES_MAX: Final = 8
_PER_NODE_MAX: Final = 4
"""So that one talkative node does not hide the others."""
_OF_LEADERSHIP_MAX: Final = 4
"""One election fills a dozen lines, which would hide what came after it."""
_NAMING_MAX: Final = 5
_AFTER_S: Final = 0.1
"""A server may log a request just after it has answered."""
_NAMING_AFTER_S: Final = 1.0
_BEFORE_S: Final = 1.0
"""The period begins this long before the drawing."""
_SEARCHED_MAX: Final = 2000
"""Only this many of a period's last lines are looked at."""
_CHARS_MAX: Final = 300
_OF_LEADERSHIP: Final = re.compile(
    r"\b(became|becom(es|ing)|elected|stepp\w+ down|lost leader|new leader|leading)\b", re.I
)
_OF_TROUBLE: Final = re.compile(r"\b(warn|warning|error|fatal|panic)\b", re.I)
_NUMBER: Final = re.compile(r"[0-9a-f]*\d[0-9a-f]*")


@dataclass(frozen=True, slots=True)
class LogQuote:
    """A line of a server's log. `time` is empty if the line has none, and `names_key` means the anomaly's key."""

    time: str
    node: str
    text: str
    names_key: bool


def quotes(lines: Sequence[Line], begin_s: float, wrong_s: float, key: Any = None) -> tuple[LogQuote, ...]:
    """Return the lines that say most about the time up to a wrong answer, in the order of their times.

    The last lines that name the key come first, however old. Lines about leadership are next, then warnings, and then
    the rest. Among equals, the later line wins. Of a node's lines that differ only in numbers, one is taken.

    Args:
        lines: the logs of all nodes, in the order of their times.
        begin_s, wrong_s: when the drawing begins, and when the wrong answer came.
        key: the key to look for, also in hex; None if its name would match too much.
    """
    naming = _naming(lines, key, wrong_s + _NAMING_AFTER_S)
    first = bisect_left(lines, begin_s - _BEFORE_S, key=lambda line: line.time_s)
    last = bisect_right(lines, wrong_s + _AFTER_S, key=lambda line: line.time_s)
    of_period = [line for line in lines[max(first, last - _SEARCHED_MAX) : last] if line.is_stamped]

    of_leadership = [line for line in of_period if _OF_LEADERSHIP.search(line.text)]
    others = [line for line in of_period if not _OF_LEADERSHIP.search(line.text)]
    others.sort(key=lambda line: bool(_OF_TROUBLE.search(line.text)))

    chosen = naming[::-1]
    for line in reversed([*others, *of_leadership[-_OF_LEADERSHIP_MAX:]]):
        if len(chosen) == QUOTES_MAX:
            break
        of_node = [_shape(other) for other in chosen if other.node == line.node]
        if len(of_node) < _PER_NODE_MAX and _shape(line) not in of_node:
            chosen.append(line)

    chosen.reverse()  # so that lines with equal times keep their order
    in_order = sorted(chosen, key=lambda line: line.time_s)
    return tuple(_quote(line, names_key=line in naming) for line in in_order)


def _naming(lines: Sequence[Line], key: Any, end_s: float) -> list[Line]:
    """Return the last lines up to `end_s` that have the key as a whole word."""
    if not isinstance(key, str):
        return []
    spellings = "|".join(map(re.escape, (key, key.encode(errors="replace").hex())))
    whole_word = re.compile(rf"(?<![^\W_])({spellings})(?![^\W_])")
    matches = [line for line in lines if line.time_s <= end_s and whole_word.search(f"{line.text} {line.fields}")]
    return matches[-_NAMING_MAX:]


def _shape(line: Line) -> str:
    return _NUMBER.sub("", line.text)


def _quote(line: Line, *, names_key: bool) -> LogQuote:
    time = f"{line.time_s:.3f}" if line.is_stamped else ""
    # The text has the cause, so only the other fields are cut.
    whole = f"{line.text} {line.fields}".strip()
    text = line.text if len(line.text) >= _CHARS_MAX else words.cut(whole, _CHARS_MAX)
    return LogQuote(time, line.node, text, names_key)
