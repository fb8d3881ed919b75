"""Ties a fault to the log line that preceded it. Pure functions.

A fault that came at a fixed time may have met a short phase of a server by chance, such as a snapshot. A replay at the
same time misses that phase, but a replay that waits for the phase's log line meets it again.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from kingslayer.history.dated_log import DatedLog
from kingslayer.units import SECOND_NS

ANCHOR_BYTES: Final = 2 << 20
"""How much of the end of each log is searched."""
BEFORE_NS: Final = SECOND_NS
"""An older line says little about what the server did when the fault struck."""
RARE_EVERY_NS: Final = SECOND_NS // 2
"""A line that comes more often than this on average belongs to the usual load, which any fault meets."""
PATTERN_CHARS_MAX: Final = 100
WAIT_MAX_S: Final = 20.0
_VARIABLE: Final = re.compile(r"\S*\d\S*")
"""A word with a digit, such as a time, an index or an address."""
_WORD: Final = re.compile(r"[^\W\d]{3}")


class Anchor(NamedTuple):
    """A rare line of a server's log.

    Attributes:
        pattern: matches the line, whatever its numbers are.
        delay_ms: from its arrival to the fault.
        period_s: the average time between such lines, at most WAIT_MAX_S.
    """

    pattern: str
    delay_ms: float
    period_s: float


def anchor_before(logs: Mapping[str, str], time_ns: int, length_ns: int) -> Anchor | None:
    """Return the last rare line that one node logged shortly before a time. `length_ns` is that of the run."""
    lines = sorted(_dated_patterns(logs))
    counts = Counter(pattern for _, pattern in lines)
    for arrival_ns, pattern in reversed(lines):
        period_ns = length_ns // counts[pattern]
        if time_ns - BEFORE_NS <= arrival_ns <= time_ns and period_ns >= RARE_EVERY_NS:
            delay_ms = round((time_ns - arrival_ns) * 1000 / SECOND_NS)
            return Anchor(pattern, delay_ms, min(WAIT_MAX_S, round(period_ns / SECOND_NS, 1)))
    return None


def _dated_patterns(logs: Mapping[str, str]) -> Iterator[tuple[int, str]]:
    """Yield the arrival and the pattern of each line that has a word, if the run has noted when it arrived."""
    for log in logs.values():
        times_ns = log.times_ns if isinstance(log, DatedLog) else ()
        for line, arrival_ns in zip(log.split("\n"), times_ns, strict=False):
            if arrival_ns is not None and (pattern := _pattern_of(line)):
                yield arrival_ns, pattern


def _pattern_of(line: str) -> str:
    """Return a regular expression for the longest constant part of a line; "" if that has no word."""
    longest = max(_VARIABLE.split(line), key=len).strip()[:PATTERN_CHARS_MAX]
    return re.escape(longest).replace("\\ ", " ") if _WORD.search(longest) else ""
