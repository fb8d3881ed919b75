"""What all requests of clients share: their errors, and the checks of their fields."""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Mapping
from typing import Any, Final, NamedTuple

from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.node.replica import Replica

KEY_BYTES_MAX: Final = 4096
BAD_REQUEST: Final = 400
TIME_S_MAX: Final = 10 * 365 * 24 * 3600
"""Ten years: longer times are mistakes."""

_CANONICAL: Final = json.JSONEncoder(sort_keys=True, separators=(",", ":"))

Fields = Mapping[str, Any]


class HttpRoute(NamedTuple):
    """What a request does.

    Attributes:
        carry_out: takes the replica, the client, the name in the path, and the fields. It returns the outcome if that
            is known at once. Otherwise the replica gives it to the client in a later turn.
        fields: the names of the fields that the request can have, with spaces between.
    """

    carry_out: Callable[[Replica, Hashable, str, Fields], RequestOutcome | None]
    fields: str = ""


class BadRequestError(Exception):
    """A request that makes no sense. It was not carried out."""

    def __init__(self, reason: str, status: int = BAD_REQUEST) -> None:
        super().__init__(reason)
        self.status = status


def check_fields(fields: Fields, known: str) -> None:
    """Refuse unknown fields. Otherwise a misspelled condition would be silently ignored.

    Args:
        known: the allowed names, with spaces between.

    Raises:
        BadRequestError: a field is unknown.
    """
    if fields and (unknown := fields.keys() - known.split()):
        hint = f"the allowed fields are {known.replace(' ', ', ')}" if known else "it takes no fields"
        raise BadRequestError(f"this request has no field {json.dumps(min(unknown))}: {hint}")


def canonical(value: Any) -> str:
    """Return a value as JSON text. Equal values have equal texts."""
    return str(value) if type(value) is int else _CANONICAL.encode(value)


def microseconds(value: Any, name: str, least_s: float = 1e-6) -> int:
    """Convert the field `name` from seconds to whole microseconds.

    Raises:
        BadRequestError: it is not a time, or less than `least_s`.
    """
    if type(value) not in (int, float) or not least_s <= value <= TIME_S_MAX:
        raise BadRequestError(f'"{name}" must be a number of seconds from {least_s:g} to {TIME_S_MAX}')
    return int(value * 1_000_000 + 0.5)


def whole(value: Any, name: str) -> int:
    """Return the value of the field `name` as a non-negative integer. A string of digits is accepted too.

    Raises:
        BadRequestError: it is not a valid number.
    """
    if type(value) is str and value.isascii() and value.isdigit() and len(value) < 20:
        value = int(value)
    if type(value) is not int or not 0 <= value < 1 << 62:
        raise BadRequestError(f'"{name}" must be a non-negative integer below 2^62')
    return value


def text(value: Any, name: str) -> str:
    """Return the value of the field `name` if it is a non-empty string. Otherwise raise BadRequestError."""
    if type(value) is not str or not value:
        raise BadRequestError(f'"{name}" must be a non-empty string')
    return value


def texts(value: Any, name: str) -> list[str]:
    """Return the value of the field `name` if it is a list of non-empty strings. Otherwise raise BadRequestError."""
    if type(value) is not list:
        raise BadRequestError(f'"{name}" must be a list')
    return [text(item, name) for item in value]


def checked_key(value: Any) -> str:
    """Return a key.

    Raises:
        BadRequestError: it is not text, or empty, or too long.
    """
    key = text(value, "the key")
    if len(key.encode()) > KEY_BYTES_MAX:
        raise BadRequestError(f"the key has more than {KEY_BYTES_MAX} bytes")
    return key
