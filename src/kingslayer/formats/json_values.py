"""Decodes JSON strictly: a value that cannot be told from another one, or cannot be written again, is an error."""

from __future__ import annotations

import json
import math
from typing import Any, Final

from kingslayer.options.limits import DIGITS_MAX, TOO_DEEP, TOO_MANY_DIGITS, cut, is_too_deep


def finite(text: str) -> float:
    """Return a number with a fraction or an exponent.

    Raises:
        ValueError: a double cannot hold it. It would be equal to every other such number.
    """
    number = float(text)
    if math.isinf(number):
        raise ValueError(f"the number {cut(text, 40)} is too large for a 64-bit float")
    return number


def checked(value: Any) -> Any:
    """Return a decoded value unchanged.

    Raises:
        ValueError: it is nested too deeply.
    """
    if type(value) in (list, dict) and is_too_deep(value):
        raise ValueError(TOO_DEEP)
    return value


def _integer(text: str) -> int:
    if len(text) > DIGITS_MAX:
        raise ValueError(TOO_MANY_DIGITS)
    return int(text)


def _refuse_constant(name: str) -> Any:
    raise ValueError(f"{name} is not JSON")


def _without_repeats(members: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(members)
    if len(found) < len(members):
        raise ValueError("an object has the same field twice")
    return found


DECODER: Final = json.JSONDecoder(
    parse_float=finite, parse_int=_integer, parse_constant=_refuse_constant, object_pairs_hook=_without_repeats
)
