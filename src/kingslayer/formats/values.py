r"""Turns values of EDN into JSON. Different values stay different.

JSON values stay as they are. Vectors, lists and sets become arrays; those of sets are sorted. Everything else becomes
text that begins with a mark: a keyword `:name`, a character `\c`, a symbol `'name`, anything else `#` and its EDN.
Strings that begin with one of the marks get quotation marks, which are a mark as well.

Two exceptions serve the checkers, which compute with balances and offsets: a decimal such as 10.5M is a number, and the
integer keys of a map become the names of an object, as in JSON.
"""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import Any, Final

from kingslayer.formats.edn import read
from kingslayer.formats.edn_atoms import Char, Keyword, Symbol
from kingslayer.formats.edn_writer import write
from kingslayer.options.limits import DEPTH_MAX, TOO_DEEP

_MARKS: Final = (":", "\\", "'", "#", '"')
_NAMES: Final = (str, int, Keyword, Symbol, Char)  # types that can be names of members in JSON
_LARGE: Final = re.compile(r"#-?[0-9]+N")
_JSON_INTEGER_MAX: Final = 2**63


def to_json(value: Any, depth: int = 0) -> Any:
    """Return a value of EDN as JSON.

    Raises:
        ValueError: collections are nested too deeply. The reader of EDN checks that, but the reader of JSON does not.
    """
    kind = type(value)
    if kind is int:
        return value if -_JSON_INTEGER_MAX <= value < _JSON_INTEGER_MAX else f"#{write(value)}"
    if value is None or kind is bool:
        return value
    if kind is str:
        return write(value) if value.startswith(_MARKS) else value
    if depth > DEPTH_MAX:
        raise ValueError(TOO_DEEP)
    if kind is tuple or kind is list:
        return [to_json(item, depth + 1) for item in value]
    if kind is frozenset:
        return [to_json(item, depth + 1) for item in sorted(value, key=_order)]
    if kind is float and math.isfinite(value):
        return value
    if kind is Keyword or kind is Char:
        return write(value)
    if kind is Symbol:
        return f"'{value.name}"
    if isinstance(value, dict) and all(type(key) in _NAMES for key in value):
        members = {str(to_json(key)): to_json(item, depth + 1) for key, item in value.items()}
        if len(members) == len(value):
            return members
    if kind is Decimal and value.copy_abs() < _JSON_INTEGER_MAX:
        number = int(value) if value == value.to_integral_value() else float(value)
        if Decimal(repr(number)) == value:
            return number
    return f"#{write(value)}"


def unquoted(value: Any) -> Any:
    """Return a value of `to_json` with its strings and large integers as they were. An export has no other marks."""
    if type(value) is str:
        return read(value.removeprefix("#")) if value.startswith('"') or _LARGE.fullmatch(value) else value
    if type(value) is list:
        return [item if type(item) is int else unquoted(item) for item in value]
    return {unquoted(name): unquoted(item) for name, item in value.items()} if type(value) is dict else value


def _order(value: Any) -> tuple[int, Any]:
    """Return the sort key of a set's element: numbers first, by value, and then all others by their EDN."""
    return (0, value) if isinstance(value, int | float) and not math.isnan(value) else (1, write(value))
