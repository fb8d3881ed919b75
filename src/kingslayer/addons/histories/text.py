"""Reads a history file as text."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

from kingslayer.api.errors import HistoryError
from kingslayer.options.limits import EVENT_BYTES_MAX, HISTORY_BYTES_MAX, size_in_words
from kingslayer.text.text_files import decoded, name_of, read_utf8

_HINT: Final = "give a history file, or the folder of a run"
_HEAD_BYTES: Final = 1 << 16
_NOT_BLANK: Final = re.compile(rb"\S")


@dataclass(frozen=True)
class Text:
    """The content of a file.

    Attributes:
        path: for messages.
        data: UTF-8 text without a byte-order mark.
        client: the process of the records that name none; "" if each must name one.
        time_format: how the file writes times, for strptime; "" if in one of the usual ways.
    """

    path: str
    data: bytes
    client: str = ""
    time_format: str = ""

    @classmethod
    def of(cls, path: Path) -> Text:
        """Read a file, or standard input.

        Raises:
            HistoryError: the file cannot be read, is empty, or is too large.
        """
        text = cls(name_of(path), read_utf8(path, HISTORY_BYTES_MAX, HistoryError, _HINT))
        if not _NOT_BLANK.search(text.data):
            hint = "the file is empty: did the run that wrote it start at all?"
            raise HistoryError(f"{text.path}: the file has no events", hint)
        return text

    @cached_property
    def text(self) -> str:
        """The content as a string.

        Raises:
            HistoryError: it is not UTF-8.
        """
        return decoded(self.data, self.path, HistoryError)

    @cached_property
    def head(self) -> str:
        """The beginning of the content, which is enough to recognize most formats."""
        return self.data[:_HEAD_BYTES].decode(errors="replace")

    def refuse_long_events(self, separator: bytes) -> None:
        """Check that no event is past the limit, without parsing anything.

        Args:
            separator: a character that each event has: the end of its line, or the beginning of its map.

        Raises:
            HistoryError: the character does not occur for more than EVENT_BYTES_MAX bytes.
        """
        at = 0
        while len(self.data) - at > EVENT_BYTES_MAX:
            last = self.data.rfind(separator, at, at + EVENT_BYTES_MAX + 1)
            if last < 0:
                line = self.data.count(b"\n", 0, at) + 1
                message = f"{self.path}:{line}: an event is longer than the limit of {size_in_words(EVENT_BYTES_MAX)}"
                raise HistoryError(message, "record a hash of each large value instead of the value itself")
            at = last + 1


def unreadable(path: Path, error: OSError) -> HistoryError:
    """Return the error of a file that cannot be opened."""
    return HistoryError(f"{path}: {error.strerror}", _HINT)
