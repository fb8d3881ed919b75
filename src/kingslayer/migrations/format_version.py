"""The format version of stored files. It distinguishes the data of a later release from damaged data.

Each JSON object that kingslayer stores has the member `format`; a file without it has format 1. The files of lines in a
run's folder have the format of its run.json. A release raises FORMAT only if earlier releases would misread its files.
Additions do not raise it.
"""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec

from kingslayer.api.errors import HistoryError
from kingslayer.release import VERSION

T = TypeVar("T")

FORMAT: Final = 1
UPGRADE: Final = "upgrade kingslayer; the data are not damaged"


def stamped(content: Any) -> bytes:
    """Return a struct as one line of JSON whose first member is `format`."""
    data = msgspec.json.encode(content)
    return b'{"format":%d,%s' % (FORMAT, data[1:]) if data.startswith(b'{"') else data


def decoded(data: bytes, kind: type[T], name: object) -> T:
    """Return the struct in stored JSON.

    Raises:
        HistoryError: as `unstamped` does.
        msgspec.DecodeError: it is damaged.
    """
    unstamped(msgspec.json.decode(data), name)  # only to refuse a later format
    return msgspec.json.decode(data, type=kind)


def unstamped(content: Any, name: object) -> Any:
    """Return parsed JSON or TOML without its member `format`.

    Args:
        name: the name of the file, for the message.

    Raises:
        HistoryError: a later release wrote it, in a format that this one does not know.
    """
    if not isinstance(content, dict) or type(file_format := content.get("format")) is not int or file_format < 1:
        return content
    if file_format > FORMAT:
        what = f"it has format {file_format}, and kingslayer {VERSION} reads format {FORMAT}"
        raise HistoryError(f"{name} is newer than this kingslayer: {what}", UPGRADE)
    return {key: value for key, value in content.items() if key != "format"}


def is_later(version: str) -> bool:
    """Return whether a version, such as "0.10.1", belongs to a later release than this one."""

    def numbers(text: str) -> list[int]:
        return [int(part) if part.isdecimal() and len(part) < 10 else 0 for part in text.split(".")]

    return numbers(version) > numbers(VERSION)
