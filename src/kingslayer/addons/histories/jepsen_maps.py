"""Reads files with one map for each event: EDN of Jepsen and Knossos, JSON of elle-cli, and JSON lines of any tool.

Files that kingslayer exported have more, in places that the other tools ignore: a comment on the first line, and the
member `:observed`, which is what a failed cas saw.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from kingslayer.addons.histories.edn_events import scanned
from kingslayer.addons.histories.grants import LIKE_EXPIRY
from kingslayer.addons.histories.maps import Maps
from kingslayer.addons.histories.names import NO_RENAMES, Renames, plain
from kingslayer.addons.histories.owners import with_owners
from kingslayer.addons.histories.reading import Interpretation
from kingslayer.addons.histories.records import HINT, FileLine, Records
from kingslayer.addons.histories.text import Text
from kingslayer.api.errors import HistoryError
from kingslayer.formats.edn import Tagged, is_sequence, read_all, read_elements
from kingslayer.formats.edn_atoms import EdnError
from kingslayer.formats.json_values import DECODER, checked
from kingslayer.formats.values import to_json, unquoted
from kingslayer.options.limits import TOO_DEEP, cut

EDN: Final = "jepsen-edn"
ELLE: Final = "elle-json"
JSON_LINES: Final = "json-lines"
JEPSEN: Final = Interpretation(nil_is_unknown=True)

HEADER: Final = "; kingslayer"
"""Begin of the first line of an export. KEYED and COMPARING may follow. In such a file, a read of nil saw nil."""

KEYED: Final = "keyed"
COMPARING: Final = "comparing"

_HALF: Final = re.compile(r"\\u[dD][89a-fA-F]")  # half of a surrogate pair, which alone is not text
_BLANK: Final = re.compile(r"\s*")
_BETWEEN: Final = re.compile(r"[\s,]*")  # lines that were cut from an array keep their commas


def read_edn(file: Text, renames: Renames = NO_RENAMES, *, texts: bool = False) -> tuple[Records, Interpretation]:
    """Return the events of history.edn: one vector or list of maps, or one map after the other.

    Args:
        file: the history.
        renames: what the user renamed.
        texts: the values are strings that operations join, so none may get quotation marks (see values.py).

    Raises:
        HistoryError: the file is malformed; the message names line, column and reason.
    """
    reading = _reading(file.text)
    # Try the compiled scan first. It supports neither renames nor time formats.
    records = (None if renames or file.time_format else scanned(file.data, file.path)) or _collected(file, renames)
    if texts or reading is not JEPSEN:
        records.values.items = [unquoted(item) for item in records.values.items]
    return records, reading


def _collected(file: Text, renames: Renames = NO_RENAMES) -> Records:
    """Return the events of any EDN file. This is slower than the compiled scan."""
    maps = Maps(file, renames, to_json, is_edn=True)
    line = 1
    counted = 0
    text = file.text
    try:
        elements = read_elements(text) if is_sequence(text) else read_all(text)
        # Jepsen writes #jepsen.history.Op{…}.
        untagged = ((at, value.value if isinstance(value, Tagged) else value) for at, value in elements)
        for offset, value in with_owners(untagged, renames):
            line += text.count("\n", counted, offset)
            counted = offset
            maps.add(line, value)
    except EdnError as error:
        raise malformed_edn(text, file.path, error) from error
    return maps.records()


def _reading(text: str) -> Interpretation:
    """Return the rules for an EDN file: those in the header of kingslayer's export, or else Jepsen's."""
    if not text.startswith(HEADER):
        return JEPSEN
    words = text[len(HEADER) :].partition("\n")[0].split()
    return Interpretation(failed_cas_compares=COMPARING in words, keyed=KEYED in words, is_export=True)


def read_elle(file: Text, renames: Renames = NO_RENAMES) -> tuple[Records, Interpretation]:
    """Return the events of a JSON file of elle-cli: one array of objects.

    Raises:
        HistoryError: the file is malformed; the message names line, column and reason.
    """
    return _json(file, renames, _elements), JEPSEN


def read_json_lines(file: Text, renames: Renames = NO_RENAMES) -> tuple[Records, Interpretation]:
    """Return the events of JSON lines: one object for each event. Its index and time are optional.

    Raises:
        HistoryError: a line is malformed; the message names line, column and reason.
    """
    return _json(file, renames, partial(_objects, renames)), Interpretation()


def _json(file: Text, renames: Renames, parse: Callable[[str], Iterator[tuple[int, Any]]]) -> Records:
    """Collect the events of a JSON file. `parse` yields each record in the text, with its offset."""
    text = file.text
    if "Infinity" in text:  # Python writes it, although it is not JSON
        end_fields = ["end", "return", *(old for old, new in renames.members.items() if new in ("end", "return"))]
        # Quote an infinite end time. The blanks keep the length, so that errors name the right column.
        text = re.sub(rf'((?i:"(?:{"|".join(map(re.escape, end_fields))})")\s*:\s*)Infinity', r'\1"inf"   ', text)

    has_surrogates = _HALF.search(text) is not None
    maps = Maps(file, renames, checked)
    line = 1
    counted_to = 0
    try:
        for offset, value in with_owners(parse(text), renames):
            line += text.count("\n", counted_to, offset)
            counted_to = offset
            if has_surrogates:
                json.dumps(value, ensure_ascii=False).encode()  # raises a ValueError for a lone surrogate
            maps.add(line, value)
    except json.JSONDecodeError as error:
        raise HistoryError(f"{file.path}:{error.lineno}:{error.colno}: not JSON: {error.msg}", HINT) from error
    except (ValueError, RecursionError) as error:
        raise FileLine(file.path, line).error(f"not JSON: {error}") from error
    return maps.records()


def _decode(text: str, at: int) -> tuple[Any, int]:
    """Return the JSON value at an offset, and its end."""
    try:
        return DECODER.raw_decode(text, at)
    except json.JSONDecodeError:
        raise
    except (ValueError, RecursionError) as error:
        raise json.JSONDecodeError(str(error) if isinstance(error, ValueError) else TOO_DEEP, text, at) from error


def malformed_edn(text: str, path: str, error: EdnError) -> HistoryError:
    """Return the error of a text that is not EDN, with line and column."""
    line = text.count("\n", 0, error.offset) + 1
    column = error.offset - text.rfind("\n", 0, error.offset)
    return HistoryError(f"{path}:{line}:{column}: not EDN: {cut(error.reason)}", HINT)


def _elements(text: str, begin: int = 0) -> Iterator[tuple[int, Any]]:
    """Yield the elements of the JSON array at `begin`, with their offsets. With `begin` 0, no text may follow."""
    at = _skip(text, begin)
    closed = _punctuation(text, at, "[")
    at = _skip(text, at + 1)
    if text[at : at + 1] == "]":
        closed = True
        at = at + 1
    while not closed:
        value, end = _decode(text, at)
        yield at, value
        at = _skip(text, end)
        closed = _punctuation(text, at, ",]")
        at = _skip(text, at + 1)
    at = _skip(text, at)
    if at < len(text) and not begin:
        raise json.JSONDecodeError("unexpected text after the array", text, at)


def _objects(renames: Renames, text: str) -> Iterator[tuple[int, Any]]:
    """Yield the JSON values in a text, one after the other, with their offsets."""
    at = _skip(text, 0)
    while at < len(text):
        value, end = _decode(text, at)
        if _wraps(value, renames):
            settings = _settings(value)
            for offset, record in _wrapped(text, at, renames):
                yield offset, settings | record if isinstance(record, dict) else record
        else:
            yield at, value
        at = _skip(text, end, _BETWEEN)


def _is_record(value: Any, renames: Renames) -> bool:
    """Return whether a value is an object with at least two fields that are typical of events."""
    names = {"f", "process", "op", "start", "call", "time", "ts", "timestamp"}
    names |= {old.partition(".")[0] for old, new in renames.members.items() if new}
    return isinstance(value, dict) and len(names.intersection(map(plain, value))) > 1


def _wraps(value: Any, renames: Renames) -> bool:
    """Return whether an object is no record, but has a list of them, as {"meta": …, "ops": […]} does."""
    if not isinstance(value, dict) or "f" in value or "value" in value:
        return False
    return any(_has_records(item, renames) or _wraps(item, renames) for item in value.values())


def _has_records(value: Any, renames: Renames) -> bool:
    return isinstance(value, list) and any(_is_record(item, renames) for item in value)


def _wrapped(text: str, at: int, renames: Renames) -> Iterator[tuple[int, Any]]:
    """Yield the records in the well-formed object at an offset."""
    while text[at] != "}":
        # Each `+ 1` steps over one character: "{" or "," before the name, and ":" before the value.
        name, at = _decode(text, _skip(text, at + 1))
        value, end = _decode(text, at := _skip(text, _skip(text, at) + 1))
        if _has_records(value, renames) and not renames.skips(name):
            yield from _elements(text, at)
        elif _wraps(value, renames) and not renames.skips(name):
            yield from _wrapped(text, at, renames)
        at = _skip(text, end)


def _settings(wrapper: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a wrapping object that may give a time to live to all its records."""
    settings: dict[str, Any] = {}
    for name, value in wrapper.items():
        if isinstance(value, dict):
            settings |= _settings(value)
        elif type(value) in (int, float, str) and LIKE_EXPIRY.search(plain(name)):
            settings[name] = value
    return settings


def _punctuation(text: str, at: int, expected: str) -> bool:
    """Return whether the character at `at`, which must be one of `expected`, is a closing bracket."""
    if at >= len(text) or text[at] not in expected:
        raise json.JSONDecodeError(f"{' or '.join(map(repr, expected))} was expected", text, at)
    return text[at] == "]"


def _skip(text: str, at: int, pattern: re.Pattern[str] = _BLANK) -> int:
    found = pattern.match(text, at)
    return found.end() if found else at
