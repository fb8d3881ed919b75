"""Short forms of values and of text from outside, for sentences that must fit on one line."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from kingslayer.text.printable import visible

TEXT_CHARS_MAX: Final = 60


def cut(text: str, chars_max: int = TEXT_CHARS_MAX) -> str:
    """Return `text` on one line of at most `chars_max` characters, with … at the end if it is cut."""
    text = one_line(text[: chars_max + 1])
    return text if len(text) <= chars_max else text[: chars_max - 1] + "…"


def cut_middle(text: str, chars_max: int) -> str:
    """Return what `cut` does, but with the … in the middle. A message often ends with its cause."""
    tail_chars = chars_max // 2
    if len(text) <= chars_max and len(whole := one_line(text)) <= chars_max:
        return whole
    head = one_line(text[:chars_max])[: chars_max - tail_chars - 1]
    return f"{head}…{one_line(text[-tail_chars:])[-tail_chars:]}"


def one_line(text: str) -> str:
    """Return `text` as visible characters on one line."""
    return visible(text.replace("\n", " ").replace("\t", " "))


def offset(offset_ms: float) -> str:
    """Return the offset of a clock in a suitable unit: `+1.5 h`, `-20 ms`."""
    for unit, size_ms in (("days", 86_400_000.0), ("h", 3_600_000.0), ("min", 60_000.0), ("s", 1000.0)):
        if abs(offset_ms) >= size_ms:
            return f"{offset_ms / size_ms:+.3g} {unit}"
    return f"{offset_ms:+.3g} ms"


def plain(item: Any) -> str:
    """Return a JSON value with little punctuation: `n1 n2`, `states n1 dead`, `yes`."""
    if item is None:
        return ""
    if isinstance(item, bool):
        return "yes" if item else "no"
    if isinstance(item, Mapping):
        return ", ".join(f"{str(name).replace('_', ' ')} {plain(part)}" for name, part in item.items())
    if isinstance(item, list | tuple):
        between = " " if all(isinstance(part, str | int | float) for part in item) else "; "
        return between.join(plain(part) for part in item)
    return f"{item:g}" if isinstance(item, float) else str(item)
