"""Reads logs of free text in pieces, and finds an application's operations in them by the user's patterns."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.formats.json_values import checked
from kingslayer.formats.leader_lines import GROUPS
from kingslayer.formats.maps import Maps
from kingslayer.formats.names import Renames
from kingslayer.formats.records import Records
from kingslayer.formats.table import Column
from kingslayer.text.text_files import read_pieces

_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_EXAMPLES: Final = (
    r"write it like 'won term (?P<term>\d+)' for a server's log, or like "
    r"'^(?P<time>\S+) (?P<process>\S+) (?P<f>acquired|released) (?P<key>\S+)' for operations"
)


def pieces_of(path: Path) -> Iterator[str]:
    """Yield the text of a log in pieces of whole lines, without the colours of a terminal."""
    for piece in read_pieces(path, HistoryError):
        yield _COLOUR.sub("", piece) if "\x1b" in piece else piece


def compiled(texts: Iterable[str], option: str = "--pattern") -> tuple[re.Pattern[str], ...]:
    """Return the user's patterns. A group may also be written (?<name>…), as in Go and Java.

    Raises:
        UsageError: one is not a regular expression, or has the wrong groups.
    """
    patterns = []
    for text in texts:
        try:
            patterns.append(pattern := re.compile(re.sub(r"(?<!\\)\(\?<(?=\w)", "(?P<", text)))
        except (re.error, OverflowError, RecursionError) as error:
            raise UsageError(f"{option} {text} is not a regular expression: {error}", _EXAMPLES) from None
        if "f" in pattern.groupindex:
            continue
        if "term" not in pattern.groupindex:
            raise UsageError(f"{option} {text} has neither the group `term` nor the group `f`", _EXAMPLES)
        if unknown := sorted({*pattern.groupindex} - {*GROUPS, "time"}):
            raise UsageError(f"{option} {text} has the unknown group `{unknown[0]}`", f"use {', '.join(GROUPS)}")
    if len({"f" in pattern.groupindex for pattern in patterns}) > 1:
        raise UsageError(f"one {option} has the group `f`, but another one does not", "give it to all or to none")
    return (*patterns,)


def read_operations(
    path: str, pieces: Iterable[str], patterns: Sequence[re.Pattern[str]], renames: Renames, client: str = ""
) -> Records:
    """Return a record for each line that matches a pattern. Its groups are read like the cells of a table.

    Raises:
        HistoryError: no line matches, or a record is malformed.
    """
    maps, first = Maps(path, renames, checked, client=client), 1
    columns = {name: Column(name, ",", False, renames) for pattern in patterns for name in pattern.groupindex}
    for piece in pieces:
        for number, line in enumerate(piece.split("\n"), first):
            for pattern in patterns:
                if match := pattern.search(line):
                    maps.add(number, {name: columns[name][cell] for name, cell in match.groupdict("").items()})
                    break
        first += piece.count("\n")
    if not len(records := maps.records()):
        raise HistoryError(f"{path}: no line matches --pattern", "correct the pattern, or leave out this file")
    return records
