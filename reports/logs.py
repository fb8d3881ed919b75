"""The logs of all nodes as one list of lines, in the time of the run."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from itertools import zip_longest
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.history.dated_log import DatedLog
from kingslayer.reports import words
from kingslayer.units import SECOND_NS

Logs = Mapping[str, Mapping[str, str]]
"""The texts of the nodes' logs, by node and name of the log."""

_LINE_CHARS_MAX: Final = 500
_STAMP_CHARS_MAX: Final = 100
_ZONE_S: Final = 900
"""Time zones differ by multiples of this."""
_STAMP: Final = re.compile(
    r"(?P<day>\d{4}[-/]\d\d[-/]\d\d|\d\d [A-Z][a-z]{2} \d{4})[T ](?P<time>\d\d:\d\d:\d\d)"
    r"(?:[.,](?P<fraction>\d+))?(?:Z|[+-]\d\d:?\d\d)?"
)
"""ISO 8601, and the forms of Go, log4j and Redis."""
_KEYS: Final = (
    ("msg", "message", "@message"),
    ("level", "@level", "severity", "levelname", "log.level"),
    ("ts", "time", "timestamp", "@timestamp"),
)
"""What logging libraries call the message, the level and the time of a line in JSON."""
_CAUSES: Final = ("error", "err", "error.message", "exception", "cause", "reason")
"""The fields that say why something has happened. They often come last, so they are moved to the message."""
_MILLISECONDS_MAX: Final = 1e14
"""A time that is a number counts seconds since 1970, or milliseconds if it is too large for that."""


class Line(NamedTuple):
    """One line of a log.

    Attributes:
        time_s: since the start of the run; negative while the cluster boots.
        is_stamped: the line has a time of its own, or that of its arrival. Otherwise it has that of the line before it.
        node: the node that wrote it.
        text: without its time. Of a line in JSON, its level, its message and its cause.
        fields: the rest of a line in JSON, which pages fold.
    """

    time_s: float
    is_stamped: bool
    node: str
    text: str
    fields: str = ""


def merge(logs: Logs, epoch_ns: int, duration_s: float) -> list[Line]:
    """Return the lines of all logs, in the order of their times.

    Args:
        epoch_ns: the time of day at the start of the run, since 1970.
        duration_s: the duration of the run.
    """
    texts = ((words.cut(node), text) for node, named in logs.items() for text in named.values())
    lines = (line for node, text in texts for line in _lines(node, text, epoch_ns / SECOND_NS, duration_s))
    return sorted(lines, key=lambda line: line.time_s)


def _lines(node: str, text: str, epoch_s: float, duration_s: float) -> Iterator[Line]:
    """Yield the lines of one log. A time far outside of the run comes from a wrong clock, and is ignored."""
    dated = zip_longest(text.split("\n"), text.times_ns if isinstance(text, DatedLog) else ())
    lines = [(line, arrived_ns) for line, arrived_ns in dated if line.strip()]
    parsed = [_of_json(line) or (*_split_timestamp(line), "") for line, _ in lines]
    stamps_s = [stamp_s - epoch_s for stamp_s, *_ in parsed if stamp_s is not None] or [0.0]

    def fits(time_s: float) -> bool:
        return -_ZONE_S / 2 <= time_s <= duration_s + _ZONE_S / 2

    # Many logs do not name their time zone. But a log begins when the run begins, or else it ends when the run ends.
    zones_s = [round(lead_s / _ZONE_S) * _ZONE_S for lead_s in (0, stamps_s[0], stamps_s[-1] - duration_s)]
    zone_s = max(zones_s, key=lambda zone_s: sum(fits(stamp_s - zone_s) for stamp_s in stamps_s))

    # A line without a usable time inherits the time of the previous line.
    time_s = min(0.0, next((stamp_s - zone_s for stamp_s in stamps_s if fits(stamp_s - zone_s)), 0.0))
    for (stamp_s, message, fields), (_, arrived_ns) in zip(parsed, lines, strict=True):
        line_s = float("inf") if stamp_s is None else stamp_s - epoch_s - zone_s
        if arrived_ns is not None:
            # A timestamp before the line's arrival is kept, because the server may buffer its output.
            arrived_s = arrived_ns / SECOND_NS
            line_s = min(line_s, arrived_s) if fits(line_s) else arrived_s
        time_s = line_s if fits(line_s) else time_s
        text = words.cut_middle(message, _LINE_CHARS_MAX)
        yield Line(round(time_s, 6), fits(line_s), node, text, words.cut(fields, max(_LINE_CHARS_MAX - len(text), 100)))


def _of_json(line: str) -> tuple[float | None, str, str] | None:
    """Return the time of a line in JSON, its level, message and cause, and its other fields; else None."""
    try:
        fields = msgspec.json.decode(line, type=dict[str, Any]) if line.startswith("{") else {}
        message, level, stamp = (next((fields.pop(key) for key in keys if key in fields), None) for keys in _KEYS)
        cause = _as_text({name: fields.pop(name) for name in _CAUSES if name in fields})
        other_fields = _as_text(fields)
    except (ValueError, RecursionError, msgspec.DecodeError):
        return None
    if not isinstance(message, str):
        return None

    stamp_s, _ = _split_timestamp(line[: 2 * _LINE_CHARS_MAX] if stamp is None else str(stamp))
    if isinstance(stamp, int | float) and 0 < stamp < _MILLISECONDS_MAX:
        is_in_ms = stamp > _MILLISECONDS_MAX / 1000
        stamp_s = stamp / 1000 if is_in_ms else stamp
    parts = (level.upper() if isinstance(level, str) else "", message, cause)
    return stamp_s, " ".join(filter(None, parts)), other_fields


def _as_text(fields: Mapping[str, Any]) -> str:
    return " ".join(f"{name}={msgspec.json.encode(item).decode()}" for name, item in fields.items())


def _split_timestamp(line: str) -> tuple[float | None, str]:
    """Return the time of a line in seconds since 1970, as if it were UTC, and the line without it."""
    stamp = _STAMP.search(line, 0, _STAMP_CHARS_MAX)
    whole_s = _seconds(stamp["day"], stamp["time"]) if stamp else None
    if stamp is None or whole_s is None:
        return None, line.rstrip()
    message = line[: stamp.start()] + line[stamp.end() :]
    return whole_s + float(f"0.{stamp['fraction'] or 0}"), message.strip()


@lru_cache(1024)
def _seconds(day: str, time: str) -> float | None:
    for form in ("%Y-%m-%d", "%Y/%m/%d", "%d %b %Y"):
        with suppress(ValueError):
            return datetime.strptime(f"{day} {time}", f"{form} %H:%M:%S").replace(tzinfo=UTC).timestamp()
    return None
