"""The atoms of EDN: keywords, symbols, numbers, strings and characters."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from typing import Any, ClassVar, Final

from kingslayer.formats.json_values import finite
from kingslayer.options.limits import DIGITS_MAX, TOO_MANY_DIGITS


class EdnError(ValueError):
    """A text is not EDN.

    Args:
        offset: position of the error, in characters.
        reason: what is wrong there.
    """

    def __init__(self, offset: int, reason: str) -> None:
        super().__init__(reason)
        self.offset = offset
        self.reason = reason


class Keyword:
    """A keyword, without its colon. There is one object for each name, which makes comparisons fast."""

    __slots__ = ("name",)
    name: str
    _known: ClassVar[dict[str, Keyword]] = {}

    def __new__(cls, name: str) -> Keyword:
        found = cls._known.get(name)
        if found is None:
            found = super().__new__(cls)
            cls._known[name] = found
            found.name = name
        return found

    def __repr__(self) -> str:
        return f"Keyword({self.name!r})"


@dataclass(frozen=True, slots=True)
class Symbol:
    """A symbol."""

    name: str


@dataclass(frozen=True, slots=True)
class Char:
    """A character."""

    text: str


_NUMBER: Final = re.compile(
    r"""[+-]?(?:
        (?P<integer>0|[1-9][0-9]*)N?
      | (?P<ratio>[0-9]+/[0-9]+)
      | (?P<decimal>[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?M)
      | (?P<float>[0-9]+(?:\.[0-9]*(?:[eE][+-]?[0-9]+)?|[eE][+-]?[0-9]+))
      | 0[xX](?P<hex>[0-9A-Fa-f]+)N?
      | 0(?P<octal>[0-7]+)N?
      | (?P<radix>[0-9]{1,2})[rR](?P<digits>[0-9A-Za-z]+)N?
    )""",
    re.VERBOSE,
)
NAME: Final = re.compile(
    r"(?:[^\s\d/:#@^`~\[\]][^\s/@^`~\[\]]*/)?(?:[^\s\d/:#@^`~\[\]][^\s/@^`~\[\]]*|/)"
    r"|[^\s\d/:#@^`~\[\]][^\s/@^`~\[\]]*/0x[0-9a-f]+"
)
"""A symbol or a tag. Java names a lambda `Foo$$Lambda$7/0x08`, which Clojure prints as a symbol."""
_KEYWORD: Final = re.compile(r":[^\s/:@^`~][^\s/@^`~]*(?:/[^\s@^`~]+)?")
_PLAIN_KEYWORD: Final = re.compile(r":[A-Za-z_][\w.*+!?<>=-]*(?:/[A-Za-z_][\w.*+!?<>=-]*)?", re.ASCII)
_CONSTANTS: Final[dict[str, Any]] = {"nil": None, "true": True, "false": False}
SPECIAL: Final = {"##Inf": math.inf, "##-Inf": -math.inf, "##NaN": math.nan}
CHARS: Final = {
    "newline": "\n", "return": "\r", "space": " ", "tab": "\t", "formfeed": "\f", "backspace": "\b",
}  # fmt: skip
ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\"}
_ESCAPE: Final = re.compile(r"\\(u[0-9A-Fa-f]{4}|[0-3]?[0-7]{1,2}|.)", re.DOTALL)


def is_keyword(text: str) -> bool:
    """Return whether a text such as ":read" is one keyword, and nothing else, for every reader of EDN."""
    return _PLAIN_KEYWORD.fullmatch(text) is not None


def atom(word: str, offset: int) -> Any:
    """Return the value of a word.

    Args:
        word: without separators.
        offset: the offset of the word, for the error.

    Raises:
        EdnError: the word is not EDN.
    """
    first = word[0]
    if first == ":":
        if not _KEYWORD.fullmatch(word):
            raise EdnError(offset, f"{word} is not a valid keyword")
        return Keyword(word[1:])
    if first == '"':
        return _string(word, offset)
    if first == "\\":
        return _char(word, offset)
    if word in _CONSTANTS:
        return _CONSTANTS[word]
    if first == "#":
        if word not in SPECIAL:
            raise EdnError(offset, f"{word} is not a valid value")
        return SPECIAL[word]
    if first.isdecimal() or (first in "+-" and word[1:2].isdecimal()):
        return _number(word, offset)
    if not NAME.fullmatch(word):
        raise EdnError(offset, f"{word} is not a valid value")
    return Symbol(word)


def _number(word: str, offset: int) -> int | float | Fraction | Decimal:
    if len(word) > DIGITS_MAX:
        raise EdnError(offset, TOO_MANY_DIGITS)
    match = _NUMBER.fullmatch(word) if word.isascii() else None
    if match is None:
        raise EdnError(offset, f"{word[:40]} is not a valid number")
    sign = -1 if word[0] == "-" else 1
    try:
        if match["integer"]:
            return sign * int(match["integer"])
        if match["float"]:
            return finite(word)
        if match["ratio"]:
            fraction = sign * Fraction(match["ratio"])
            return fraction if fraction.denominator != 1 else fraction.numerator
        if match["decimal"]:
            return Decimal(word[:-1])
        digits = match["hex"] or match["octal"] or match["digits"]
        if match["hex"]:
            base = 16
        elif match["octal"]:
            base = 8
        else:
            base = int(match["radix"])
        return sign * int(digits, base)
    except (ValueError, ZeroDivisionError, InvalidOperation) as error:
        raise EdnError(offset, str(error) if match["float"] else f"{word} is not a valid number") from error


def _string(word: str, offset: int) -> str:
    if len(word) < 2 or word[-1] != '"':
        raise EdnError(offset, "a string is never closed by a quotation mark")
    if "\\" not in word:
        return word[1:-1]

    def plain(match: re.Match[str]) -> str:
        escape = match[1]
        if len(escape) == 5:  # uXXXX
            return chr(int(escape[1:], 16))
        if escape[0] in "01234567":
            return chr(int(escape, 8))
        if escape not in ESCAPES:
            raise EdnError(offset + 1 + match.start(), f"\\{escape} is not a valid escape sequence in a string")
        return ESCAPES[escape]

    return _whole(_ESCAPE.sub(plain, word[1:-1]), offset)


def _char(word: str, offset: int) -> Char:
    name = word[1:]
    if len(name) == 1:
        return Char(name)
    if name in CHARS:
        return Char(CHARS[name])
    if re.fullmatch(r"u[0-9A-Fa-f]{4}", name):
        return Char(_whole(chr(int(name[1:], 16)), offset))
    if re.fullmatch(r"o[0-3]?[0-7]{1,2}", name):
        return Char(chr(int(name[1:], 8)))
    raise EdnError(offset, f"{word} is not a valid character literal")


def _whole(text: str, offset: int) -> str:
    r"""Return text with surrogate pairs such as \ud83d\ude00, as Java writes them, replaced by their characters."""
    try:
        return text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError as error:
        raise EdnError(offset, "a Unicode escape is only half of a surrogate pair") from error
