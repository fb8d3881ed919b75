"""Reads the times of events: numbers, unambiguous dates, times of day, and durations."""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any, Final

from kingslayer.formats.edn import Tagged

NUMBER: Final = "a number"
TIME_OF_DAY: Final = "a time of day without a date"
WITHOUT_YEAR: Final = "a date without a year"
WITH_ZONE: Final = "a date with a time zone"
WITHOUT_ZONE: Final = "a date without a time zone"
PERIODS_NS: Final = {TIME_OF_DAY: 86_400 * 10**9, WITHOUT_YEAR: 366 * 86_400 * 10**9}
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
UNITS_NS: Final = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_DURATION_NS: Final = {**UNITS_NS, "µs": 10**3, "m": 60 * 10**9, "min": 60 * 10**9, "h": 3600 * 10**9}
_DURATION: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) ?(min|[mnuµ]?s|m|h|$) ?")
_LARGEST: Final = (2**31 - 1, 2**32 - 1, 2**53 - 1)
_INFINITY: Final = re.compile(r"\+?(?:inf|infinity|∞)|9999-12-31.*|2262-04-1[12].*", re.IGNORECASE)
_NS_MAX: Final = 2**63
_CHARS_MAX: Final = 100
_LEAP_YEAR: Final = 2000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_DIGITS: Final = re.compile(r"-?[0-9]{1,19}(\.[0-9]+)?")
_CLOCK: Final = re.compile(
    r"([^:]*+:(?:(?<=[ /-][0-9]{4}:)[0-9]{2}:)?[0-9]{2})(?::([0-5][0-9])(?:[.,:]([0-9]+))?)?(.*)"
)  # web servers put a colon after the year
_WEEKDAY: Final = r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? )?"
_DAYS: Final = (
    r"[iwef]?(?P<year>[0-9]{4})(?P<mark>[-/.]?)(?P<month>[0-9]{2})(?P=mark)(?P<day>[0-9]{2})",
    r"[iwef]?(?P<month>[0-9]{2})(?P<day>[0-9]{2})",  # klog
    r"(?P<year>[0-9]{4})[ /-](?P<month>[a-z]{3,9})[ /-](?P<day>[0-9]{1,2})",
    _WEEKDAY + r"(?P<day>[0-9]{1,2})[ /-](?P<month>[a-z]{3,9})(?:[ /-](?P<year>[0-9]{4}))?",
    _WEEKDAY + r"(?P<month>[a-z]{3,9})\.? (?P<day>[0-9]{1,2})(?:st|nd|rd|th)?(?:,? (?P<year>[0-9]{4}))?",
)
"""The ways to write a day that have only one reading. 03/04/2031 has two."""
_AFTER_CLOCK: Final = re.compile(
    r" ?(?P<half>[ap]m\b)? ?(?P<zone>[a-z]{1,5})?(?P<offset>[+-][0-9:]{2,5})?(?: [a-z]+|\[[\w/]+\])?"
    r"(?: (?P<year>[0-9]{4}))?"
    r"(?: m=[+-][0-9.]+|(?<=[+-][0-9]{4}) \([a-z ]+\))?"  # a monotonic clock, or the name of the offset
)
_UTC: Final = ("z", "utc", "gmt")
IN_LINE: Final = re.compile(
    rf"(?:\b(?:[IWEF]?[0-9]{{4}}(?:[-/.]?[0-9]{{2}}){{0,2}}|(?:[0-9]{{1,2}}[ /-])?(?i:{'|'.join(_MONTHS)})[a-z]*"
    r"(?:,? {1,2}[0-9]{1,2})?(?:(?:[/-]|,? )[0-9]{4})?)(?:[T_:]| @ | +)|(?<![\w:.]))"
    r"[0-9]{2}:[0-9]{2}:[0-9]{2}(?:[.,][0-9]+)?(?:Z| ?[+-][0-9]{2}:?[0-9]{2})?"
)
"""Finds the usual timestamps in a line of a log."""


def read_time(value: Any, layout: str = "") -> tuple[int | float, str] | None:
    """Return a time and the name of its form, such as NUMBER; None if the value is not a time.

    A date becomes ns since 1970. Times in different forms cannot be compared.

    Args:
        layout: the value of --time-format, with the directives of strptime.
    """
    if isinstance(value, Tagged) and value.tag == "inst":  # a timestamp of EDN
        value = value.value
    if layout:
        return _by_layout(str(value), layout)
    if isinstance(value, str):
        if ":" in value:
            return _date(value)
        if not (digits := _DIGITS.fullmatch(value)):
            return None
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
    other_text = _DURATION.sub("", text)
    if not parts or other_text:
        return None
    needs_unit = any(float(number) != 0 for number, suffix in parts if not suffix)
    if needs_unit and not unit:
        return None
    return sum(float(number) * _DURATION_NS[suffix or unit or "s"] for number, suffix in parts) / 1e9


def _date(text: str) -> tuple[int, str] | None:
    """Parse a date or a time of day as `read_time` does."""
    if len(text) > _CHARS_MAX or not (clock := _CLOCK.fullmatch(text)):
        return None
    up_to_minute, second, fraction, suffix = clock.groups("")
    minute = _minute(up_to_minute, suffix)
    # The digits of the seconds, followed by nine digits of the fraction, are the ns within the minute.
    return minute and (minute[0] + int(second + fraction[:9].ljust(9, "0")), minute[1])


@lru_cache(maxsize=256)
def _minute(up_to_minute: str, suffix: str) -> tuple[int, str] | None:
    """Return the time of a date without its seconds, and its form. `suffix` is the text after the seconds.

    The result is cached, because most lines of a log share their minute with the line before.
    """
    if not (clock := re.fullmatch(r"(.*)(?<![0-9])([0-9]{1,2}):([0-9]{2})", " ".join(up_to_minute.lower().split()))):
        return None
    before, hour, minute = clock.groups()
    day_text = re.sub(r"(?:(?<=[0-9])t|[ ,:@_-]+)$", "", before.removeprefix("["))
    day = next(filter(None, (re.fullmatch(form, day_text) for form in _DAYS)), None)
    after = _AFTER_CLOCK.fullmatch(re.sub(r"\s+", " ", suffix.lower()).removesuffix("]"))
    has_unreadable_day = day_text and not day
    if not after or has_unreadable_day:
        return None
    has_two_zones = after["offset"] and after["zone"] not in (None, *_UTC)
    if has_two_zones:
        return None

    parts = day.groupdict() if day else {"month": "01", "day": "02"}
    year = parts.get("year") or after["year"]
    month = parts["month"]
    if after["half"]:
        hour = str(int(hour) % 12 + (12 if after["half"] == "pm" else 0))
    try:
        month = month if month.isdigit() else f"{_MONTHS.index(month[:3]) + 1:02}"
        iso = f"{year or _LEAP_YEAR}-{month}-{parts['day']:0>2}T{hour:0>2}:{minute}{after['offset'] or 'Z'}"
        moment = datetime.fromisoformat(iso)
    except ValueError:
        return None
    zone = "UTC" if after["offset"] or after["zone"] in _UTC else (after["zone"] or "").upper()
    return _with_form(moment, zone, has_day=bool(day), has_year=bool(year))


def _by_layout(text: str, layout: str) -> tuple[int, str] | None:
    """Parse a time with strptime. A time without a year is put into a leap year, so that 29 February is valid."""
    has_year = bool(re.search("%[YyGcx]", layout))
    has_day = bool(re.search("%[djcx]", layout))
    if not has_year:
        text = f"{_LEAP_YEAR} {text}"
        layout = f"%Y {layout}"
    if "%f" in layout:
        text = re.sub(r"(?<=[.,][0-9]{6})[0-9]{1,3}(?![0-9])", "", text)  # strptime reads microseconds at most
    try:
        moment = datetime.strptime(text, layout)
    except (ValueError, re.error):
        return None
    zone = "UTC" if moment.tzinfo else ""
    return _with_form(moment.replace(tzinfo=moment.tzinfo or UTC), zone, has_day=has_day, has_year=has_year)


def _with_form(moment: datetime, zone: str, *, has_day: bool, has_year: bool) -> tuple[int, str] | None:
    """Return a moment in ns, and its form. A name such as CST stands for several zones, so it is a form of its own."""
    time_ns = (moment - _EPOCH) // timedelta(microseconds=1) * 1000
    form = {"": WITHOUT_ZONE, "UTC": WITH_ZONE}.get(zone, f"a date in {zone}")
    if not has_year:
        if zone not in ("", "UTC"):
            return None
        form = WITHOUT_YEAR if has_day else TIME_OF_DAY
    # Leave room in an int64 for the seconds, which `_date` adds later.
    return (time_ns, form) if 0 <= time_ns < _NS_MAX - 60 * 10**9 else None
