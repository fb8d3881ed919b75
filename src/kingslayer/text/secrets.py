"""Masks the secrets of descriptions in whatever comes from a server, or goes into a message.

A mask has the length of its secret, so offsets in logs and data files stay right.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator
from functools import cache, cached_property
from html.entities import codepoint2name
from typing import Any, Final
from urllib.parse import quote_plus

CHARS_MIN: Final = 8
"""A shorter value could occur by chance in a key or a token, and its mask would change what the checkers see."""

_Choices = frozenset[str]
"""The strings that can stand at one position of a spelling."""

_LINE_BREAK: Final = frozenset({"", "\n", "\r\n", "\\n", "\\r\\n"})
_BETWEEN_BYTES: Final = _LINE_BREAK | {" ", ":"}
_URL_SAFE: Final = {"+": "-", "/": "_"}
_OTHER_ESCAPES: Final = {" ": ("+",), "'": ("'\"'\"'", "'\\''")}  # of forms and shells


class _Spelling:
    """A secret in one encoding. Encoders differ in which characters they escape, so each position has choices."""

    def __init__(self, positions: Iterable[_Choices]) -> None:
        self.positions = tuple(positions)
        self.chars_min = sum(min(map(len, choices)) for choices in self.positions)
        self.bytes_max = sum(max(len(choice.encode()) for choice in choices) for choices in self.positions)

    @cached_property
    def in_text(self) -> re.Pattern[str]:
        return re.compile("".join(map(_pattern, self.positions)))

    @cached_property
    def in_bytes(self) -> re.Pattern[bytes]:
        return re.compile("".join(map(_pattern, self.positions)).encode())

    def rest_length(self, text: str) -> int:
        """Return the length of the longest end of this spelling with which a text begins."""
        ends: set[int] = set()
        for choices in self.positions:
            ends = {end + len(choice) for end in ends for choice in choices if text.startswith(choice, end)}
            # The text may also begin at this position, even inside an escape.
            rests = (choice[cut:] for choice in choices for cut in range(len(choice)))
            ends.update(len(rest) for rest in rests if text.startswith(rest))
        return max(ends, default=0)


_spellings: Final[list[_Spelling]] = []


def keep_secret(value: str) -> None:
    """Mask a value from now on in this process, also with escapes, in Base64 and in hex."""
    assert len(value) >= CHARS_MIN
    lines = [line for line in value.splitlines() if len(line) >= CHARS_MIN]
    new = [_Spelling(map(_escapes, text)) for text in (value, *lines)]
    # A token may be JSON in Base64, and an OAuth client URL-encodes its secret inside the Basic header.
    for text in dict.fromkeys([value, json.dumps(value)[1:-1], quote_plus(value)]):
        data = text.encode()
        new.append(_joined([frozenset({f"{byte:02x}", f"{byte:02X}"}) for byte in data], _BETWEEN_BYTES))
        for digits in _in_base64(data):
            new.append(_joined(map(_base64_choices, digits), _LINE_BREAK))

    # The longest comes first, because one secret may contain another.
    distinct = {spelling.positions: spelling for spelling in (*new, *_spellings)}
    _spellings[:] = sorted(distinct.values(), key=lambda spelling: spelling.chars_min, reverse=True)


@cache
def _escapes(char: str) -> _Choices:
    """Return how a character can be written in a URL, in JSON, in HTML, and in the quotes of a program or a shell."""
    choices = {char}
    for case in (str.lower, str.upper):
        utf8 = case(char.encode().hex(" ")).split()
        utf16 = case(char.encode("utf-16-be").hex(" ", 2)).split()
        choices.add("".join(f"%{byte}" for byte in utf8))
        choices.add("".join(f"\\x{byte}" for byte in utf8))
        choices.add("".join(f"\\u{unit}" for unit in utf16))
    if char.isascii() and char.isalnum():
        return frozenset(choices)

    choices |= {f"\\{char}", json.dumps(char)[1:-1], *_in_html(char)}
    choices.update(_OTHER_ESCAPES.get(char, ()))
    # A URL may be a parameter of another URL, and a log in JSON may quote a body in JSON.
    in_url = {choice.replace("%", "%25").replace("+", "%2B") for choice in choices}
    in_json = {json.dumps(choice)[1:-1] for choice in choices}
    return frozenset(choices | in_url | in_json)


def _in_html(char: str) -> set[str]:
    """Return a character's references. For an apostrophe, Go writes &#39;, PHP &#039;, Python &#x27; and XML &apos;."""
    code = ord(char)
    references = {f"&#{code};", f"&#{code:03};", f"&#x{code:x};", f"&#x{code:X};"}
    name = "apos" if char == "'" else codepoint2name.get(code)
    if name:
        references.add(f"&{name};")
    return references


def _in_base64(data: bytes) -> Iterator[str]:
    """Yield data in Base64: alone, and at each of the three alignments inside other data, as in "user:password"."""
    yield base64.b64encode(data).decode()
    for offset in range(3):
        digits = base64.b64encode(bytes(offset) + data).decode()
        # A digit has 6 bits. Leave out those that share bits with the bytes before and after.
        first = (8 * offset + 5) // 6
        end = 8 * (offset + len(data)) // 6
        yield digits[first:end]


def _base64_choices(digit: str) -> _Choices:
    if digit.isalnum():
        return frozenset({digit})
    return _escapes(digit) | {_URL_SAFE.get(digit, digit)}


def _joined(positions: Iterable[_Choices], separator: _Choices) -> _Spelling:
    separated = [choices for position in positions for choices in (separator, position)]
    return _Spelling(separated[1:])


@cache
def _pattern(choices: _Choices) -> str:
    longest_first = sorted(choices, key=len, reverse=True)
    return f"(?:{'|'.join(map(re.escape, longest_first))})"


def has_secrets() -> bool:
    """Return whether there is anything to mask."""
    return bool(_spellings)


def masked(text: str) -> str:
    """Return a text with asterisks in place of each secret."""
    for spelling in _spellings:
        if len(text) >= spelling.chars_min:
            text = spelling.in_text.sub(lambda match: "*" * len(match[0]), text)
    return text


def masked_bytes(data: bytes) -> bytes:
    """Return data with asterisks in place of each secret."""
    for spelling in _spellings:
        if len(data) >= spelling.chars_min:
            data = spelling.in_bytes.sub(lambda match: b"*" * len(match[0]), data)
    return data


def margin_bytes() -> int:
    """Return how much to read before and after a piece of a file, so that each secret in the piece is seen whole."""
    return max((spelling.bytes_max for spelling in _spellings), default=0)


def masked_tail(text: str) -> str:
    """Mask a text whose beginning was cut off, perhaps inside a secret."""
    text = masked(text).lstrip("\N{REPLACEMENT CHARACTER}")  # the cut may have split a character
    length = max((spelling.rest_length(text) for spelling in _spellings), default=0)
    return "*" * length + text[length:]


def masked_json(value: Any) -> Any:
    """Return a JSON value in which each string is masked."""
    if isinstance(value, dict):
        return {masked_json(name): masked_json(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [masked_json(item) for item in value]
    return masked(value) if isinstance(value, str) else value
