"""Reads files of settings, TOML or JSON, into structs. An error names the file, the place and the reason."""

from __future__ import annotations

import json
import math
import re
import tomllib
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.migrations.format_version import unstamped
from kingslayer.options.limits import DIGITS_MAX, TOO_DEEP, TOO_MANY_DIGITS, is_too_deep
from kingslayer.text.text_files import read_text

T = TypeVar("T")

_INTEGER_MAX: Final = 10**DIGITS_MAX
_TYPOGRAPHIC: Final = re.compile("[\u201c\u201d\u201e\u2018\u2019\u2013\u2212\u00a0\u200b]")
_LINE: Final = re.compile(r"line (\d+)")


def read_toml(path: Path, kind: type[T], hint: str = "") -> T:
    """Return the content of a TOML file.

    Args:
        kind: the type of its content, as msgspec.convert takes it.
        hint: what to do about an error, such as the page that describes the file.

    Raises:
        UsageError: the file cannot be read, is past a limit, or has a wrong key or value.
        HistoryError: its key `format` is that of a later release.
    """
    return _read(path, "TOML", tomllib.loads, kind, hint)


def describes_workers(system: str) -> bool:
    """Return whether what a user gave as the system is a description with the table [workers].

    Raises:
        UsageError, HistoryError: as `read_toml`.
    """
    is_file = system.endswith(".toml") and Path(system).is_file()
    return is_file and "workers" in read_toml(
        Path(system), dict[str, Any], "`kingslayer docs describe` shows such a file"
    )


def read_json(path: Path, kind: type[T], hint: str = "") -> T:
    """Return the content of a JSON file, as `read_toml` does."""
    return _read(path, "JSON", lambda text: json.loads(text, object_pairs_hook=_without_repeats), kind, hint)


def _read(path: Path, language: str, parse: Callable[[str], Any], kind: type[T], hint: str) -> T:
    text = read_text(path, hint)
    try:
        content = unstamped(parse(text), path)
        if is_too_deep(content):
            raise UsageError(TOO_DEEP)
        _check_scalars(content, "the content")
        return msgspec.convert(content, kind)
    except (tomllib.TOMLDecodeError, json.JSONDecodeError) as error:
        reason = f"not {language}: {error}"
        hint = _retype(text, str(error)) or hint
    except msgspec.ValidationError as error:
        reason = _in_words(str(error)) if language == "TOML" else str(error)
    except UsageError as error:
        reason = error.message
        hint = error.hint or hint
    except RecursionError:
        reason = TOO_DEEP
    except ValueError:  # both parsers pass on the error of int()
        reason = TOO_MANY_DIGITS
    raise UsageError(f"{path}: {reason}", hint)


def _without_repeats(members: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(members)) < len(members):
        ((name, _),) = Counter(name for name, _ in members).most_common(1)
        raise UsageError(f'a JSON object has the field "{name}" twice')
    return found


def _check_scalars(value: Any, name: str) -> None:
    """Refuse infinity, NaN, huge integers and broken Unicode. The parsers accept them, but a run cannot store them."""
    if isinstance(value, dict):
        for key, item in value.items():
            _check_scalars(key, name)
            _check_scalars(item, key)
    elif isinstance(value, list):
        for item in value:
            _check_scalars(item, name)
    elif isinstance(value, float) and not math.isfinite(value):
        raise UsageError(f"{name} is not a finite number")
    elif isinstance(value, int) and abs(value) >= _INTEGER_MAX:
        raise UsageError(TOO_MANY_DIGITS)
    elif isinstance(value, str) and value.encode(errors="ignore").decode() != value:
        raise UsageError(f"{name} is not valid Unicode: it contains half of a UTF-16 surrogate pair")


def _retype(text: str, error: str) -> str:
    """Return a hint if the line of a syntax error has a character that word processors and web pages put in."""
    line_number = _LINE.search(error)
    odd_char = _TYPOGRAPHIC.search(text.split("\n")[int(line_number[1]) - 1]) if line_number else None
    return (
        f"this line has the typographic character U+{ord(odd_char[0]):04X}: type it again in ASCII" if odd_char else ""
    )


def _in_words(message: str) -> str:
    """Turn msgspec's "… - at `$.phase[1].interval`" into "[[phase]] 2, interval: …"."""
    what, _, where = message.partition(" - at ")
    found = re.match(r"`\$\.(\w+)(?:\[(\d+|\.\.\.)\])?\.?(.*?)`", where)
    if found is None:
        return what
    table, number, key = found.groups()
    place = f"[[{table}]] {int(number) + 1}" if number and number.isdigit() else table
    return f"{place}, {key}: {what}" if key else f"{place}: {what}"
