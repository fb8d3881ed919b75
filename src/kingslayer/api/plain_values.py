"""Turns the types of client libraries into plain ones: subclasses, enums, numpy's numbers, and bytes that are text."""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum
from functools import cache
from numbers import Number
from typing import Any, Final, Literal
from uuid import UUID

import msgspec
import numpy as np

_PLAIN: Final = frozenset((type(None), bool, int, float, str))
_BYTES: Final = (bytes, bytearray, memoryview)


def plain(value: Any) -> Any:
    """Convert a value to plain JSON types. Values with no clear JSON form, such as bytes, are returned unchanged."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, Enum):
        return plain(value.value)
    if isinstance(value, np.ndarray | np.number | np.bool_):
        return value.tolist()
    if isinstance(value, str):
        return str.__str__(value)  # bypasses the `__str__` of a subclass
    if isinstance(value, Mapping):
        return {plain(name): plain(item) for name, item in value.items()}
    if isinstance(value, Sequence) and not isinstance(value, _BYTES):
        return [plain(item) for item in value]
    return _number(value) if isinstance(value, Number) else value


def _number(value: Any) -> Any:
    """Return a number as int or float. A Decimal without a fraction is an int."""
    with suppress(TypeError, ValueError, ArithmeticError):
        return int(value) if not isinstance(value, float) and value == int(value) else float(value)
    return value


def identifier(value: Any) -> Any:
    """Return an id as JSON. An id is only compared with others, so bytes and UUIDs can be text."""
    value = plain(value)
    if isinstance(value, list):
        return [identifier(item) for item in value]
    if isinstance(value, _BYTES):
        return bytes(value).decode("latin-1").encode("unicode_escape").decode()
    return str(value) if isinstance(value, UUID) else value


def as_type(value: Any, expected: Any) -> Any:
    """Convert a value to a type, such as `Sequence[Member]`, where that is unambiguous. `fits` checks the result.

    A field `id` of any type stays as it is, because the facet gets it back.
    """
    if _is_plainly(value, expected):
        return value
    origin = typing.get_origin(expected)
    type_args = typing.get_args(expected)
    if origin in (typing.Union, types.UnionType):
        return next((converted for option in type_args if fits(converted := as_type(value, option), option)), value)
    if isinstance(value, msgspec.Struct):
        return _struct(value, expected) if isinstance(expected, type) and isinstance(value, expected) else value
    if origin is Literal:
        return word(value, type_args)
    if expected is str:
        return _text(value)
    if origin in (Sequence, tuple) and isinstance(value, Sequence) and not isinstance(value, (str, *_BYTES)):
        # A tuple has a type for each position. The single type of a Sequence applies to all items.
        items = [as_type(item, type_args[min(at, len(type_args) - 1)]) for at, item in enumerate(value)]
        return tuple(items) if isinstance(value, tuple) else items
    value = plain(value)
    return int(value) if expected is int and type(value) is float and value.is_integer() else value


def _is_plainly(value: object, expected: Any) -> bool:
    """Return whether a value is a built-in scalar of just the type that is expected, or of one in a union.

    Nearly all values are, and this test is much quicker than taking the type apart.
    """
    allowed = expected.__args__ if type(expected) is types.UnionType else (expected,)
    return type(value) in _PLAIN and type(value) in allowed


def word(value: Any, words: Sequence[str]) -> Any:
    """Return a value as text. A member of an enum counts by its value, or else by its name: `Role.LEADER`."""
    text = _text(value)
    if isinstance(value, Enum) and text not in words and value.name.lower() in words:
        return value.name.lower()
    return text


def _text(value: Any) -> Any:
    value = plain(value)
    if isinstance(value, _BYTES):
        with suppress(UnicodeDecodeError):
            return bytes(value).decode()
    return value


def _struct(value: msgspec.Struct, expected: type) -> msgspec.Struct:
    """Convert a struct's fields to their declared types. An untyped `id` stays, because the facet gets it back."""
    fields = {name: kind for name, kind in _fields(expected).items() if (name, kind) != ("id", Any)}
    return msgspec.structs.replace(
        value, **{name: as_type(getattr(value, name), kind) for name, kind in fields.items()}
    )


def fits(value: object, expected: Any) -> bool:
    """Return whether a value has a type, such as `Sequence[Member]`. Lists and structs are checked recursively."""
    if expected is Any or _is_plainly(value, expected):
        return True
    origin = typing.get_origin(expected)
    type_args = typing.get_args(expected)
    if origin in (typing.Union, types.UnionType):
        return any(fits(value, option) for option in type_args)
    if origin is Literal:
        return value in type_args
    if origin is Sequence:
        return isinstance(value, list | tuple) and all(fits(item, type_args[0]) for item in value)
    if origin is tuple:
        return isinstance(value, list | tuple) and len(value) == len(type_args) and all(map(fits, value, type_args))
    if expected in (int, float):
        return isinstance(value, int | expected) and not isinstance(value, bool)
    if issubclass(expected, msgspec.Struct) and isinstance(value, expected):
        return all(fits(getattr(value, name), kind) for name, kind in _fields(expected).items())
    return isinstance(value, expected)


@cache
def _fields(struct: type) -> Mapping[str, Any]:
    return typing.get_type_hints(struct)
