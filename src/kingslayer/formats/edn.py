"""Reads EDN, the notation of histories of Jepsen and Knossos.

It follows https://github.com/edn-format/edn. It also accepts what Clojure's own reader accepts, since Clojure wrote the
files: radix integers, `##Inf`, and namespaced maps `#:a{…}`.

EDN values become Python values: None, bool, int, float, str, tuple (for vectors and lists, which are equal in EDN),
frozenset, dict, Fraction and Decimal. Keyword, Symbol, Char and Tagged are for what Python lacks. The reader uses one
regular expression and its own stack, so that deep nesting cannot exhaust Python's stack.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from kingslayer.formats.edn_atoms import NAME, EdnError, Keyword, Symbol, atom
from kingslayer.options.limits import DEPTH_MAX, DIGITS_MAX, TOO_DEEP


@dataclass(frozen=True, slots=True)
class Tagged:
    """`#tag value`."""

    tag: str
    value: Any


class Map(dict[Any, Any]):
    """A map. It is hashable, because EDN allows maps as keys and in sets, and nobody changes it."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


_TOKENS: Final = r"""
      (?:[\s,]+ | ;[^\n]*)*                                   # separators
      ( FLAT "(?:[^"\\]|\\.)*"                                      # string
      | \\(?:[^\s,\[\](){}";]+ | [\[\](){}",;])                # character
      | \#\{ | \#_ | \#\#[^\s,\[\](){}";]+                     # set, discard, ##Inf
      | \#[^\s,\[\](){}"\\;\#]+                                # tag
      | [\[\](){}]
      | [^\s,\[\](){}";\\]+                                    # number, keyword, symbol, nil, true, false
      | . )?                                                   # anything else, which is an error
    """
_TOKEN: Final = re.compile(_TOKENS.replace("FLAT", ""), re.VERBOSE | re.DOTALL)
_TOKEN_OR_FLAT: Final = re.compile(_TOKENS.replace("FLAT", r'\{[^{}()"\\;\#]*\} |'), re.VERBOSE | re.DOTALL)
_FLAT_WORDS: Final = re.compile(r"\[[^\[\]]*\]|[^\s,\[\]]+|[\[\]]")
_CLOSING: Final = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_CACHED_MAX: Final = 65_536  # number of cached atoms: most are repeated often
_DISCARD: Final = "#_"


def is_sequence(text: str) -> bool:
    """Return whether the first value in `text` is a vector or a list."""
    match = _TOKEN.match(text)
    return match is not None and match[1] in ("[", "(")


def read_all(text: str) -> Iterator[tuple[int, Any]]:
    """Yield each value at the top level of `text`, with its offset.

    Raises:
        EdnError: the text is not EDN from here on. The values before were yielded.
    """
    yield from _Reader(text).values(0)


def read_elements(text: str) -> Iterator[tuple[int, Any]]:
    """Yield the elements of the vector or list that `text` consists of, with their offsets.

    Raises:
        EdnError: the text is not a single vector or list, or it is not EDN from here on.
    """
    match = _TOKEN.match(text)
    if match is None or match[1] not in ("[", "("):
        raise EdnError(0, "a vector or a list was expected")
    reader = _Reader(text)
    yield from reader.values(match.end(), _CLOSING[match[1]])
    for offset, _ in reader.values(reader.end):
        raise EdnError(offset, "unexpected text after the vector")


def read(text: str) -> Any:
    """Return the one value in `text`.

    Raises:
        EdnError: the text is not EDN, or not exactly one value.
    """
    values = list(read_all(text))
    if len(values) != 1:
        raise EdnError(values[1][0] if values else len(text), "exactly one value was expected")
    return values[0][1]


def read_first(text: str) -> tuple[Any, int]:
    """Return the first value in `text`, and its end. The text after it need not be EDN.

    Raises:
        EdnError: there is no value.
    """
    reader = _Reader(text)
    for _, value in reader.values(0):
        return value, reader.end
    raise EdnError(len(text), "one value was expected")


@dataclass(slots=True)
class _Open:
    """An incomplete form: a collection, a tag or a discard.

    Attributes:
        word: the word that opened it.
        offset: the offset of this word.
        items: its elements so far.
    """

    word: str
    offset: int
    items: list[Any]


class _Atoms(dict[str, Any]):
    """A cache of the values of words. A vector of atoms counts as one word."""

    def __missing__(self, word: str) -> Any:
        value: Any
        # Plain integers take a shortcut. A leading 0 means octal.
        if word.isdecimal() and word.isascii() and word[0] != "0" and len(word) <= DIGITS_MAX:
            value = int(word)
        elif word[0] == "[" and word[-1] == "]":
            value = tuple([self[word] for word in _FLAT_WORDS.findall(word[1:-1])])
        else:
            value = atom(word, 0)
        if len(self) < _CACHED_MAX:
            self[word] = value
        return value


class _Reader:
    """Reads values one after the other. `end` is the end of the last one.

    Most events are flat maps: without strings, comments and tags, and with no collection but vectors of atoms. Such a
    map is read as one word, which is twice as fast. If anything in it is unusual, it is read again word by word.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        self._atoms = _Atoms()
        self.end = 0

    def values(
        self, start: int, closing: str = "", pattern: re.Pattern[str] = _TOKEN_OR_FLAT
    ) -> Iterator[tuple[int, Any]]:
        """Yield values from `start` to the end of the text, or to the bracket `closing`."""
        stack: list[_Open] = []
        atoms = self._atoms
        value_offset = start
        for match in pattern.finditer(self._text, start):
            word = match[1]
            if word is None:
                break
            offset = match.start(1)
            if not stack:
                value_offset = offset

            if len(word) > 1 and word[0] == "{":  # a whole flat map
                value = self._flat(word, offset)
            else:
                if word in _CLOSING or (word[0] == "#" and word[1:2] != "#"):  # an opening bracket, tag or discard
                    if len(stack) == DEPTH_MAX:
                        raise EdnError(offset, TOO_DEEP)
                    stack.append(_Open(word, offset, []))
                    continue
                if word in ("]", ")", "}"):
                    if not stack and word == closing:
                        self.end = match.end()
                        return
                    value = _close(stack, word, offset)
                else:
                    value = atoms[word] if word in atoms else self._atom(word, offset)

            # Apply the tags that precede the value. A discard skips the `else`, and so drops the value.
            while stack and stack[-1].word[0] == "#" and stack[-1].word != "#{":
                tag = stack.pop()
                if tag.word == _DISCARD:
                    break
                value = _tagged(tag, value)
            else:
                if stack:
                    stack[-1].items.append(value)
                else:
                    self.end = match.end()
                    yield value_offset, value

        self.end = len(self._text)
        if stack:
            raise EdnError(stack[-1].offset, f"the input ends inside the value that begins with {stack[-1].word}")
        if closing:
            raise EdnError(max(start - 1, 0), f"the opening bracket is never closed by {closing}")

    def _atom(self, word: str, offset: int) -> Any:
        try:
            return self._atoms[word]
        except EdnError as error:
            raise EdnError(offset + error.offset, error.reason) from error

    def _flat(self, word: str, offset: int) -> Any:
        """Return a flat map's value. A bad atom, a repeated key or a missing value needs the full reader."""
        words = _FLAT_WORDS.findall(word, 1, len(word) - 1)
        items = map(self._atoms.__getitem__, words)
        try:
            fields = Map(zip(items, items, strict=False))  # both arguments take from the same iterator in turn
        except EdnError:
            return _read_word_by_word(word, offset)
        return fields if 2 * len(fields) == len(words) else _read_word_by_word(word, offset)


def _read_word_by_word(word: str, offset: int) -> Any:
    """Return the value of a flat map, read word by word."""
    reader = _Reader(word)
    try:
        ((_, value),) = reader.values(0, pattern=_TOKEN)
    except EdnError as error:
        raise EdnError(offset + error.offset, error.reason) from error
    return value


def _close(stack: list[_Open], word: str, offset: int) -> Any:
    """Pop the collection that the bracket `word` closes, and return its value."""
    if not stack:
        raise EdnError(offset, f"the closing bracket {word} has no opening bracket")
    opened = stack.pop()
    if _CLOSING.get(opened.word) != word:
        raise EdnError(offset, f"the closing bracket {word} does not match the opening {opened.word}")
    items = opened.items
    if word != "}":
        return tuple(items)
    if opened.word == "#{":
        return _set(items, opened.offset)
    if len(items) % 2:
        raise EdnError(opened.offset, "a map has a key without a value")
    fields = Map(zip(items[::2], items[1::2], strict=True))
    if 2 * len(fields) != len(items):
        raise EdnError(opened.offset, "a map has the same key twice")
    return fields


def _set(items: list[Any], offset: int) -> Any:
    """Return a frozenset, or a sorted tuple if Python would merge distinct elements such as 1, 1.0 and true."""
    elements = frozenset(items)
    if len(elements) == len(items):
        return elements
    by_repr = {repr(item): item for item in items}
    if len(by_repr) != len(items):
        raise EdnError(offset, "a set has the same element twice")
    return tuple(by_repr[text] for text in sorted(by_repr))


def _tagged(tag: _Open, value: Any) -> Any:
    """Apply a tag to its value: `#foo 1` gives a Tagged, and `#:a{:b 1}` gives the map `{:a/b 1}`."""
    name = tag.word[1:]
    if not name.startswith(":"):
        if not NAME.fullmatch(name):
            raise EdnError(tag.offset, f"{tag.word} is not a valid tag")
        return Tagged(name, value)
    if not isinstance(value, Map):
        raise EdnError(tag.offset, f"{tag.word} must be followed by a map")
    return Map((_in_namespace(key, name[1:]), item) for key, item in value.items())


def _in_namespace(key: Any, namespace: str) -> Any:
    if not isinstance(key, Keyword | Symbol) or "/" in key.name:
        return key
    return type(key)(f"{namespace}/{key.name}")
