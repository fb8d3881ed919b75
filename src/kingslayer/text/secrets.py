"""Masks the secrets of descriptions in whatever comes from a server, or goes into a message.

A mask has the length of its secret, so offsets in logs and data files stay right.
"""

from __future__ import annotations

import base64
import json
from typing import Any, Final
from urllib.parse import quote, quote_plus

CHARS_MIN: Final = 8
"""A shorter value could occur by chance in a key or a token, and its mask would change what the checkers see."""

_spellings: Final[list[str]] = []


def keep_secret(value: str) -> None:
    """Mask a value from now on in this process, also in the encodings that a request can give it."""
    assert len(value) >= CHARS_MIN
    data = value.encode()
    encoded = {quote(value, safe=""), quote_plus(value), data.hex(), base64.b64encode(data).decode()}
    escaped = {json.dumps(value)[1:-1], json.dumps(value, ensure_ascii=False)[1:-1], value.replace("'", "'\"'\"'")}
    lines = {line for line in value.splitlines() if len(line) >= CHARS_MIN}
    _spellings[:] = sorted({value, *encoded, *escaped, *lines, *_spellings}, key=len, reverse=True)


def has_secrets() -> bool:
    """Return whether there is anything to mask."""
    return bool(_spellings)


def masked(text: str) -> str:
    """Return a text with asterisks in place of each secret."""
    for spelling in _spellings:
        text = text.replace(spelling, "*" * len(spelling))
    return text


def masked_bytes(data: bytes) -> bytes:
    """Return data with asterisks in place of each secret."""
    for spelling in map(str.encode, _spellings):
        data = data.replace(spelling, b"*" * len(spelling))
    return data


def margin_bytes() -> int:
    """Return how much to read before and after a piece of a file, so that each secret in the piece is seen whole."""
    return max((len(spelling.encode()) for spelling in _spellings), default=0)


def masked_tail(text: str) -> str:
    """Mask a text whose beginning was cut off, perhaps inside a secret."""
    secret_suffixes = (spelling[start:] for spelling in _spellings for start in range(1, len(spelling)))
    text = masked(text).lstrip("\N{REPLACEMENT CHARACTER}")  # the cut may have split a character
    length = max((len(suffix) for suffix in secret_suffixes if text.startswith(suffix)), default=0)
    return "*" * length + text[length:]


def masked_json(value: Any) -> Any:
    """Return a JSON value in which each string is masked."""
    if isinstance(value, dict):
        return {masked_json(name): masked_json(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [masked_json(item) for item in value]
    return masked(value) if isinstance(value, str) else value
