"""Shortens the long values of a few operations so that a reader sees where they differ."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable
from typing import Final

VALUE_CHARS: Final = 60
"""Characters of a value in a sentence or a table."""

_NEAR_CHARS: Final = 12  # to the next comma of a list, at which it is cut
_NEEDLES: Final = 16  # short values that are looked for in a long one


class Excerpts:
    """The values of some operations, by which each of them is shortened.

    Args:
        texts: the values as JSON.
    """

    def __init__(self, texts: Iterable[str] = ()) -> None:
        different = set(texts)
        self._long = sorted(text for text in different if len(text) > VALUE_CHARS)
        self._short = sorted(text for text in different if 0 < len(text) <= VALUE_CHARS) if self._long else []

    def cut(self, text: str, chars_max: int = VALUE_CHARS) -> str:
        """Return a text with at most `chars_max` characters. … stands for what is left out.

        Of a long text, the part around the first difference to the most similar other text is kept. If the texts
        differ from the start, it is the part that shows one of the short texts, or else the start and the end.
        """
        if len(text) <= chars_max:
            return text

        focus = max((_shared(text, other) for other in self._neighbours(text)), default=0)
        if focus < chars_max // 2:
            focus = self._offset_of_short_value(text)
        if focus < chars_max // 2:
            end = (chars_max - 1) // 2
            return f"{text[: chars_max - 1 - end]}…{text[-end:]}"

        begin = _after_comma(text, min(focus - chars_max // 2, len(text) - chars_max + 1))
        end = begin + chars_max - 1
        if end >= len(text):
            return f"…{text[begin:]}"
        comma = text.rfind(",", end - _NEAR_CHARS, end - 1)
        return f"…{text[begin : end - 1 if comma < 0 else comma + 1]}…"

    def _neighbours(self, text: str) -> list[str]:
        """Return the long texts before and after a text in alphabetical order. One of them is the most similar one."""
        at = bisect_left(self._long, text)
        after = at + 1 if self._long[at : at + 1] == [text] else at
        return [*self._long[max(at - 1, 0) : at], *self._long[after : after + 1]]

    def _offset_of_short_value(self, text: str) -> int:
        """Return the offset at which a long text contains one of the short values; 0 if there is none."""
        for short in self._short[:_NEEDLES] if len(self._short) <= _NEEDLES else []:
            needle = short.strip('"') if text.startswith('"') else short
            match = re.search(rf"(?<![\d.]){re.escape(needle)}(?![\d.])", text) if len(needle) > 1 else None
            if match:
                return match.start()
        return 0


def _shared(first: str, other: str) -> int:
    """Return the length of the common prefix of two texts, by binary search."""
    same = 0
    differs = min(len(first), len(other)) + 1
    while differs - same > 1:
        middle = (same + differs) // 2
        if first[same:middle] == other[same:middle]:
            same = middle
        else:
            differs = middle
    return same


def _after_comma(text: str, begin: int) -> int:
    """Move an offset behind the next comma if that is near, so that an excerpt does not begin inside a number."""
    comma = text.find(",", begin, begin + _NEAR_CHARS)
    return begin if comma < 0 else comma + 1
