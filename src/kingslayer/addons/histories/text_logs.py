"""Reads logs of free text in pieces, and finds an application's operations in them by the user's patterns."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from kingslayer.addons.histories.maps import Maps
from kingslayer.addons.histories.names import Renames
from kingslayer.addons.histories.records import Records
from kingslayer.addons.histories.repeats import Repeats
from kingslayer.addons.histories.table import BATCH_ROWS, columns_of
from kingslayer.addons.histories.text import Text
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.formats.json_values import checked
from kingslayer.formats.leader_lines import GROUPS
from kingslayer.formats.line_origins import prefix_of
from kingslayer.text.text_files import read_pieces

_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_ODD_SPACE: Final = re.compile("[\xa0\u2000-\u200a\u202f]")
_EXAMPLES: Final = (
    r"write it like 'won term (?P<term>\d+)' for a server's log, or like "
    r"'^(?P<time>\S+) (?P<process>\S+) (?P<f>acquired|released) (?P<key>\S+)' for operations"
)


def pieces_of(path: Path, bytes_max: float = math.inf) -> Iterator[str]:
    """Yield the text of a log in pieces of whole lines, without a terminal's colours or a web page's spaces."""
    for piece in read_pieces(path, HistoryError, bytes_max):
        plain = _COLOUR.sub("", piece) if "\x1b" in piece else piece
        yield plain if plain.isascii() else _ODD_SPACE.sub(" ", plain).replace("\u200b", "")


def is_naming(pattern: re.Pattern[str]) -> bool:
    """Return whether a pattern only says which server or Raft group a line belongs to."""
    return bool(pattern.groupindex) and {*pattern.groupindex} <= {"node", "key"}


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
        if "term" not in pattern.groupindex and not is_naming(pattern):
            raise UsageError(f"{option} {text} has neither the group `term` nor the group `f`", _EXAMPLES)
        if unknown := sorted({*pattern.groupindex} - {*GROUPS, "time"}):
            raise UsageError(f"{option} {text} has the unknown group `{unknown[0]}`", f"use {', '.join(GROUPS)}")
    if len({"f" in pattern.groupindex for pattern in patterns}) > 1:
        raise UsageError(f"one {option} has the group `f`, but another one does not", "give it to all or to none")
    return (*patterns,)


def read_operations(
    file: Text, pieces: Iterable[str], patterns: Sequence[re.Pattern[str]], renames: Renames
) -> Records:
    """Return a record for each line that matches a pattern. Its groups are read like the cells of a table.

    Raises:
        HistoryError: no line matches, or a record is malformed.
    """
    names = [*dict.fromkeys(name for pattern in patterns for name in pattern.groupindex)]
    if renames.skips("process"):  # the prefix takes the place of that group
        names = [name for name in names if name != "process"]
        renames = replace(renames, pairs=tuple(pair for pair in renames.pairs if pair[0] != "process"))
    # If no group gives the process, it comes from the line's prefix, such as the name of a container.
    by_prefix = bool(file.client) and {"process"}.isdisjoint((*names, *map(renames.members.get, names)))
    header = [*names, "process"] if by_prefix else [*names]
    columns = columns_of(header, ",", texts=False, renames=renames, time_format=file.time_format)
    maps = Maps(file, renames, checked)
    repeats = Repeats(columns, renames, file.time_format)

    first_line = 1
    for piece in pieces:
        lines = piece.split("\n")
        for begin in range(0, len(lines), BATCH_ROWS):
            if matches := _matches(lines[begin : begin + BATCH_ROWS], patterns, first_line + begin):
                cells = {name: _cells(matches.values(), name) for name in names}
                if by_prefix:
                    cells["process"] = [prefix_of(match.string).writer or None for match in matches.values()]
                for line, fields in repeats.new_among([*matches], cells):
                    maps.add(line, fields)
        first_line += len(lines) - 1

    if not len(records := maps.records(repeats)):
        raise HistoryError(f"{file.path}: no line matches --pattern", "correct the pattern, or leave out this file")
    records.has_assumed_clients |= by_prefix
    return records


def _matches(lines: Sequence[str], patterns: Sequence[re.Pattern[str]], first: int) -> dict[int, re.Match[str]]:
    """Return by line number the match of the first pattern that has one."""
    found = [*map(patterns[0].search, lines)]
    for pattern in patterns[1:]:
        found = [match or pattern.search(line) for match, line in zip(found, lines, strict=True)]
    return {number: match for number, match in enumerate(found, first) if match}


def _cells(matches: Collection[re.Match[str]], name: str) -> list[str | None]:
    """Return what the group `name` captured in each match; None where the pattern lacks that group."""
    try:
        return [match[name] or "" for match in matches]
    except IndexError:  # only some patterns have this group
        return [match.groupdict("").get(name) for match in matches]
