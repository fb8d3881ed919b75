"""Reads the times of events: numbers, unambiguous dates, times of day, and durations."""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from kingslayer.formats.edn import Tagged

NUMBER: Final = "a number"
TIME_OF_DAY: Final = "a time of day without a date"
WITHOUT_YEAR: Final = "a date without a year"
PERIODS_NS: Final = {TIME_OF_DAY: 86_400 * 10**9, WITHOUT_YEAR: 366 * 86_400 * 10**9}
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_NAMED_MONTH: Final = re.compile(
    r"(?:\w{3},? )?(?:(\d\d?)[ /-]([a-zA-Z]{3,9})|([a-zA-Z]{3,9}) +(\d\d?),?)(?:[ /-](\d{4}),?)?[ :@]+(\d\d:.*)"
)
UNITS_NS: Final = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_DURATION_NS: Final = {**UNITS_NS, "µs": 10**3, "m": 60 * 10**9, "min": 60 * 10**9, "h": 3600 * 10**9}
_DURATION: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) ?(min|[mnuµ]?s|m|h|$) ?")
_LARGEST: Final = (2**31 - 1, 2**32 - 1, 2**53 - 1)
_INFINITY: Final = re.compile(r"\+?(?:inf|infinity|∞)|9999-12-31.*|2262-04-1[12].*", re.IGNORECASE)
_NS_MAX: Final = 2**63
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_DIGITS: Final = re.compile(r"-?[0-9]{1,19}(\.[0-9]+)?")
_DATE: Final = re.compile(
    r"(?P<second>[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}(?::[0-9]{2})?)(?:[.,](?P<fraction>[0-9]+))?"
    r" ?(?:(?P<offset>[+-][0-9:]{2,5})(?: [A-Z]+|\[[\w/]+\])?|(?P<utc>[Zz]|UTC|GMT))?"
)


def read_time(value: Any) -> tuple[int | float, str] | None:
    """Return a time and the words for its form; None if the value is not a time.

    A date becomes ns since 1970. Times in different forms cannot be compared.
    """
    if isinstance(value, Tagged) and value.tag == "inst":
        value = value.value
    if isinstance(value, str):
        if not (digits := _DIGITS.fullmatch(value)):
            return _date(value)
        value = float(value) if digits[1] else int(value)
    if type(value) in (int, float) and abs(value) < _NS_MAX and math.isfinite(value):
        return value, NUMBER
    return None


def is_infinite(value: Any) -> bool:
    """Return whether a time stands for "never": infinity, or the largest value of its type."""
    if isinstance(value, str):
        if not re.fullmatch(r"[0-9]{10,20}|[0-9](?:\.[0-9]+)?[eE]\+?[0-9]{2,3}", value):
            return _INFINITY.fullmatch(value) is not None
        value = float(value)
    return type(value) in (int, float) and (value >= 9.2e18 or value in _LARGEST)


def read_duration_s(text: str, unit: str = "") -> float | None:
    """Return the seconds in a text such as 250ms, 1m30s or PT30S, or None. `unit` is that of a bare number."""
    text = text.strip().lower().removeprefix("pt")
    parts = _DURATION.findall(text)
    if not parts or _DURATION.sub("", text) or not all(own or unit or not float(number) for number, own in parts):
        return None
    return sum(float(number) * _DURATION_NS[own or unit or "s"] for number, own in parts) / 1e9


def _date(text: str) -> tuple[int, str] | None:
    if text[2:3] == ":":
        read = _date(f"1970-01-02 {text}")
        return read and (read[0], TIME_OF_DAY)
    if (named := _NAMED_MONTH.fullmatch(text)) and (month := (named[2] or named[3])[:3].lower()) in _MONTHS:
        read = _date(f"{named[5] or 2000}-{_MONTHS.index(month) + 1:02}-{named[1] or named[4]:0>2} {named[6]}")
        return read and (read[0], read[1] if named[5] else WITHOUT_YEAR)
    if text[4:5] in ("/", "."):
        text = text.replace(text[4], "-", 2)
    if not (found := _DATE.fullmatch(text)):
        return None
    try:
        second = (datetime.fromisoformat(found["second"] + (found["offset"] or "Z")) - _EPOCH) // timedelta(seconds=1)
    except (ValueError, OverflowError):
        return None
    time_ns = second * 10**9 + int((found["fraction"] or "")[:9].ljust(9, "0"))
    form = "a date with a time zone" if found["offset"] or found["utc"] else "a date without a time zone"
    return (time_ns, form) if 0 <= time_ns < _NS_MAX else None
