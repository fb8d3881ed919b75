"""Answers of the MCP server that fit a model's context. Sizes are bytes of JSON, an upper bound on tokens."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeVar

import msgspec

from kingslayer.addons.team.cli.view import text_of

PAGE_BYTES: Final = 16_000
"""Claude Code refuses an answer of more than 25,000 tokens."""
K = TypeVar("K")
T = TypeVar("T")


def size(value: object) -> int:
    """Return the size of a value as JSON."""
    return len(msgspec.json.encode(value))


def beginning(text: str, bytes_max: int = PAGE_BYTES) -> str:
    """Return as much of a text as fits."""
    text = text[:bytes_max]
    while text and (json_bytes := size(text)) > bytes_max:
        text = text[: len(text) * bytes_max // json_bytes]
    return text


def shared(values: Mapping[K, Any], bytes_max: int = PAGE_BYTES) -> tuple[dict[K, Any], dict[K, int]]:
    """Divide a page among values. A value that exceeds its share is converted to text and truncated.

    Returns:
        The values; and for each that was cut, the offset at which its text goes on.
    """
    fitted = dict(values)
    offsets = {}
    # What a small value leaves of its share goes to the larger values.
    smallest_first = sorted(values, key=lambda key: size(values[key]))
    for done, key in enumerate(smallest_first):
        if size(values[key]) > (share := bytes_max // (len(values) - done)):
            fitted[key] = beginning(text_of(values[key]), share)
            offsets[key] = len(fitted[key])
        bytes_max -= size(fitted[key])
    return fitted, offsets


def page(rows: Sequence[T]) -> Sequence[T]:
    """Return as many of the first rows as fit, and at least one."""
    total = 0
    for count, row in enumerate(rows):
        total += size(row)
        if count and total > PAGE_BYTES:
            return rows[:count]
    return rows


def brief(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return a row without its long fields, such as a history. `left_out` names them."""
    long = [name for name, value in row.items() if size(value) > PAGE_BYTES // 8]
    return {name: value for name, value in row.items() if name not in long} | ({"left_out": long} if long else {})
