"""Patterns of paths, and whether two of them can mean the same file.

Brackets and braces also stand for themselves, because folders such as `app/[id]` exist. Holding too much only makes
somebody wait.
"""

from __future__ import annotations

import glob
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from kingslayer.api.errors import UsageError

PATTERN_CHARS_MAX: Final = 200
CHOICES_MAX: Final = 256
_CACHED: Final = 1 << 16
_BRACES: Final = re.compile(r"\{([^{}]*,[^{}]*)\}|\{(\d{1,9})\.\.(\d{1,9})\}")
_BRACKETS: Final = re.compile(r"\[([!^]?+)(\]?+(?:\[:\w+:\]|[^\]])*)\]")
_CODE_POINT_MAX: Final = 0x10FFFF

Parts = tuple[str, ...]
_Chars = tuple[tuple[int, int], ...]
"""Ranges of characters, each with its first and its last one."""


def parts_of(pattern: str) -> Parts:
    """Return the names in a pattern such as "src/auth/**".

    `*` stands for any part of a name, `?` for one character, `[a-c]` and `[!a-c]` for one of some characters, and `**`
    for any number of folders. Each pattern also stands for all that is below it: nobody knows here whether a path is a
    file or a folder.

    Raises:
        UsageError: this is not a path within a repository.
    """
    parts = tuple(part for part in pattern.split("/") if part not in ("", "."))
    if pattern.startswith("/") or ".." in parts or not parts or len(pattern) > PATTERN_CHARS_MAX:
        raise UsageError(
            f"{pattern!r} is not a path within a repository",
            "write it relative to the repository's root, such as 'src/auth/**'",
        )
    return parts


@lru_cache(1024)
def choices_of(pattern: str) -> frozenset[Parts]:
    """Return the expansions of a pattern with braces, such as "src/{auth,db}" or "part{1..3}".

    Raises:
        UsageError: one is not a path within a repository, or they are too many.
    """
    expanded = {parts_of(pattern)}
    waiting = [pattern]
    for _ in range(4 * CHOICES_MAX):
        if not waiting:
            return frozenset(expanded)
        text = waiting.pop()
        if (braces := _BRACES.search(text)) is None:
            expanded.add(parts_of(text))
            continue
        is_number_range = braces[1] is None
        if is_number_range:
            first, last = sorted((int(braces[2]), int(braces[3])))
            padded_width = max(len(braces[2]), len(braces[3])) if re.search(r"\b0\d", braces[0]) else 0
            choices = [f"{number:0{padded_width}}" for number in range(first, last + 1)[: 4 * CHOICES_MAX]]
        else:
            choices = braces[1].split(",")
        waiting += [text[: braces.start()] + choice + text[braces.end() :] for choice in choices]
    raise UsageError(
        f"the braces in the pattern {pattern!r} expand to too many alternatives",
        "hold the whole folder, or use * instead of braces",
    )


def conflict(one: str, other: str) -> bool:
    """Return whether a file can belong to both patterns."""
    return any(overlap(first, second) for first in choices_of(one) for second in choices_of(other))


def covers(pattern: str, path: str) -> bool:
    """Return whether a file belongs to a pattern. No character of the path acts as a wildcard."""
    return any(overlap(parts, tuple(map(glob.escape, path.split("/")))) for parts in choices_of(pattern))


@lru_cache(_CACHED)
def overlap(one: Parts, other: Parts) -> bool:
    """Return whether a file can belong to both patterns, which have no braces."""
    if not one or not other:
        return True  # one is a folder, and the other is in it
    if one[0] == "**":
        return overlap(one[1:], other) or overlap(one, other[1:])
    if other[0] == "**":
        return overlap(other, one)
    return _names_overlap(one[0], other[0]) and overlap(one[1:], other[1:])


def _names_overlap(first: str, other: str) -> bool:
    """Return whether one name can match both patterns, by a search over pairs of positions in the patterns."""
    seen = set()
    waiting = [(0, 0)]
    while waiting:
        place = waiting.pop()
        here, there = place
        if place == (len(first), len(other)):
            return True
        if place not in seen:
            seen.add(place)
            # A star can match nothing.
            waiting += [(here + 1, there)] if first.startswith("*", here) else []
            waiting += [(here, there + 1)] if other.startswith("*", there) else []
            for first_chars, after_here in _steps(first, here):
                for other_chars, after_there in _steps(other, there):
                    ranges_overlap = any(a <= d and c <= b for a, b in first_chars for c, d in other_chars)
                    if ranges_overlap:
                        waiting.append((after_here, after_there))
    return False


def _steps(name: str, place: int) -> Iterator[tuple[_Chars, int]]:
    """Yield the ways to read one character at a place of a pattern: which characters, and the place afterwards."""
    if place == len(name):
        return
    if name[place] in "*?":
        yield ((0, _CODE_POINT_MAX),), place + (name[place] == "?")  # a star stays, and can match more
        return
    yield ((ord(name[place]),) * 2,), place + 1  # the character itself, even a bracket
    if brackets := _BRACKETS.match(name, place):
        yield _chars(brackets[2], is_negated=bool(brackets[1])), brackets.end()


def _chars(listed: str, *, is_negated: bool) -> _Chars:
    """Return the ranges of code points that a bracket expression matches. `listed` is its content, such as `a-cx`."""
    if "[:" in listed:  # a class such as [:alpha:] depends on the locale
        return ((0, _CODE_POINT_MAX),)
    ranges = sorted((ord(first), ord(last or first)) for first, last in re.findall("(?s)(.)(?:-(.))?", listed))
    ranges = [(first, last) for first, last in ranges if first <= last]
    if not is_negated:
        return tuple(ranges)
    gaps = []
    start = 0
    for first, last in ranges:
        gaps += [(start, first - 1)] if start < first else []
        start = max(start, last + 1)
    return (*gaps, (start, _CODE_POINT_MAX))
