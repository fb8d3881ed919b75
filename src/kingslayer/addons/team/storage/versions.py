"""How the team's records become JSON and back, so that agents of several releases can share them.

Each record names its version; one that does not has version 1. A release may add members and kinds of events without a
new version, because every change keeps what the changing agent does not know.
"""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec

from kingslayer.api.errors import UsageError

FORMAT: Final = 1
T = TypeVar("T")


class UnreadableError(UsageError):
    """This release cannot read a record. Nothing was changed."""


class NewerRecordError(UnreadableError):
    """A later release wrote a record, in a format that this one does not know."""


def decode(name: str, value: Any, kind: type[T]) -> T:
    """Return the record in a JSON value.

    Raises:
        NewerRecordError: a later release wrote it.
        UnreadableError: it is malformed.
    """
    is_dict_of_records = isinstance(value, dict) and not _is_struct(kind)
    versioned_parts = (value, *value.values()) if is_dict_of_records else (value,)
    for part in versioned_parts:
        version = part.get("version") if isinstance(part, dict) else None
        if type(version) is int and version > FORMAT:
            what = (
                f"{name} is newer than this kingslayer: it has format {version}, and this release reads format {FORMAT}"
            )
            raise NewerRecordError(what, "upgrade kingslayer on this machine")
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise UnreadableError(
            f"{name} is malformed: {error}", "check whether a program other than kingslayer wrote it"
        ) from None


def encode(new: object, old: object = None, stored: Any = None) -> Any:
    """Return a record as JSON, with its version.

    Args:
        new: the record.
        old, stored: the record before the change, and the JSON from which it was decoded. What `stored` has beyond
            `old` is kept.
    """
    value = _with_unknown(plain(new), plain(old), stored)
    if isinstance(new, msgspec.Struct):
        return {**value, "version": FORMAT}
    if isinstance(new, dict):
        return {key: {**part, "version": FORMAT} for key, part in value.items()}
    return value


def plain(value: object) -> Any:
    """Return a value as it comes back from a service: with lists for tuples, and dicts for structs."""
    return msgspec.json.decode(msgspec.json.encode(value))


def _is_struct(kind: type[Any]) -> bool:
    return issubclass(getattr(kind, "__origin__", kind), msgspec.Struct)


def _with_unknown(new: Any, known: Any, stored: Any) -> Any:
    """Return `new`, plus the fields that `stored` has and `known` lacks, at any depth."""
    if isinstance(new, dict) and isinstance(known, dict) and isinstance(stored, dict):
        unknown = {key: part for key, part in stored.items() if key not in known}
        return unknown | {key: _with_unknown(part, known.get(key), stored.get(key)) for key, part in new.items()}
    if isinstance(new, list) and isinstance(known, list) and isinstance(stored, list):
        return [stored[known.index(part)] if part in known else part for part in new]
    return new
