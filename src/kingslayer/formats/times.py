"""Reads the times of events: numbers, and dates as ISO 8601 writes them."""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from kingslayer.formats.edn import Tagged

NUMBER: Final = "a number"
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


def _date(text: str) -> tuple[int, str] | None:
    if not (found := _DATE.fullmatch(text)):
        return None
    try:
        second = (datetime.fromisoformat(found["second"] + (found["offset"] or "Z")) - _EPOCH) // timedelta(seconds=1)
    except (ValueError, OverflowError):
        return None
    time_ns = second * 10**9 + int((found["fraction"] or "")[:9].ljust(9, "0"))
    form = "a date with a time zone" if found["offset"] or found["utc"] else "a date without a time zone"
    return (time_ns, form) if 0 <= time_ns < _NS_MAX else None
