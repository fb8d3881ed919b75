"""Reads CSV: a table with the members of events as its columns, as databases and spreadsheets save it."""

from __future__ import annotations

import ast
import contextlib
import csv
import io
import re
import warnings
from collections.abc import Iterable, Iterator
from itertools import islice, zip_longest
from typing import Any, Final, NamedTuple

from kingslayer.addons.histories.maps import Maps
from kingslayer.addons.histories.names import MEMBERS, NO_RENAMES, NODE, Renames, plain
from kingslayer.addons.histories.reading import Interpretation
from kingslayer.addons.histories.records import FileLine, Records
from kingslayer.addons.histories.repeats import Repeats
from kingslayer.addons.histories.text import Text
from kingslayer.api.errors import HistoryError
from kingslayer.formats import edn
from kingslayer.formats.json_values import DECODER, checked
from kingslayer.formats.values import to_json
from kingslayer.options.limits import EVENT_BYTES_MAX, cut

CSV: Final = "csv"
BATCH_ROWS: Final = 10_000

_DELIMITERS: Final = ",;\t|"
_TITLE_LINES_MAX: Final = 50
_WORDS: Final = {"": None, "null": None, "nil": None, "none": None, "\\n": None, "true": True, "false": False}
_NO_ROW: Final = re.compile(r"#.*|\(\d+ rows?\)|[-+=|: ]+|```\w*|\x1a", re.DOTALL)  # a comment, or a frame
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,2})?")
_PLAIN_NUMBER: Final = re.compile(r"(?:0|[1-9][0-9]{0,18})(\.[0-9]+)?")
_DECIMAL_COMMA: Final = re.compile(r"-?[0-9]+,[0-9]+(?:[eE][+-]?[0-9]+)?")
_GROUPED: Final = re.compile(r"-?[1-9][0-9]{0,2}[.,][0-9]{3}")
_ROUNDED: Final = re.compile(r"-?[1-9](?:[.,][0-9]{1,5})?E\+[1-9][0-9]")  # how spreadsheets save 12 digits or more
_SQL_ARRAY: Final = re.compile(r"\{[^{}:]+\}")
_SPREADSHEET_ERRORS: Final = frozenset(("#DIV/0!", "#N/A", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!"))
_INTEGER: Final = re.compile(r"0|-?[1-9][0-9]*")
_NAMES: Final = ("type", "f", "error", NODE)
_VALUES: Final = ("value", "input", "output", "observed")
_TIMES: Final = ("time", "start", "end", "call", "return")


class Header(NamedTuple):
    """The row that names the columns.

    Attributes:
        known: how many of its cells are names of members.
        line: its place, from 0.
        delimiter: between its cells.
    """

    known: int
    line: int
    delimiter: str


def find_header(head: str, renames: Renames = NO_RENAMES, others: Iterable[str] = ()) -> Header:
    """Return the first line near the beginning of a text that names the most members. Titles may stand above it."""
    names = {*MEMBERS, *renames.members, *others}
    lines = enumerate(head.split("\n", _TITLE_LINES_MAX)[:_TITLE_LINES_MAX])
    candidates = (
        Header(len(names & {plain(cell.strip().strip('"')) for cell in line.split(delimiter)}), at, delimiter)
        for at, line in lines
        for delimiter in _DELIMITERS
    )
    return max(candidates, key=lambda header: header.known)


def read_table(file: Text, renames: Renames = NO_RENAMES, *, texts: bool = False) -> tuple[Records, Interpretation]:
    """Return the events of a table. A cell holds JSON, EDN, or plain text; an empty one is null.

    Args:
        file: the table.
        renames: what the user renamed.
        texts: the values are text, even those that look like numbers.

    Raises:
        HistoryError: a row does not fit the header, or is not an event.
    """
    header = find_header(file.head, renames)
    rows = _rows(file, header)
    line, cells = next(rows, (1, []))
    names = [plain(cell) or f"column {number}" for number, cell in enumerate(cells, 1)]
    if duplicate := next((name for at, name in enumerate(names) if name in MEMBERS and name in names[:at]), None):
        raise FileLine(file.path, line).error(f'two columns are called "{duplicate}"', "remove or rename one of them")

    by_name = columns_of(names, header.delimiter, texts, renames, file.time_format)
    maps = Maps(file, renames, checked)
    repeats = Repeats(by_name, renames, file.time_format)
    columns = by_name.values()
    rows = _fitting(rows, cells, file.path, header.delimiter)
    while batch := dict(islice(rows, BATCH_ROWS)):
        by_column = dict(zip(names, zip_longest(*batch.values()), strict=False))
        batch_cells = {name: by_column.get(name, [None] * len(batch)) for name in names}
        for line, fields in repeats.new_among([*batch], batch_cells):
            maps.add(line, fields)

    for column in columns:
        if cell := column.rounded():
            reason = f"{file.path}: a spreadsheet rounded the {column.member} {cell}, so different numbers look equal"
            raise HistoryError(reason, "check the original file, or import the column into the spreadsheet as text")
        if cell := column.doubtful():
            reason = (
                f"{file.path}: the {column.member} {cell} is ambiguous: "
                "its separator could be a decimal mark or a thousands separator"
            )
            raise HistoryError(reason, "save the table without thousands separators, or with more decimals")
    if spellings := _two_spellings([column for column in columns if column.member in _VALUES]):
        reason = (
            f"{file.path}: the values {' and '.join(map(cut, spellings))} are equal as numbers, but differ as strings"
        )
        raise HistoryError(
            reason,
            "if they are the same number, spell them the same way; if they are strings, "
            'quote them like this: """2.10"""',
        )
    return maps.records(repeats), Interpretation()


def columns_of(
    names: Iterable[str], delimiter: str, texts: bool, renames: Renames, time_format: str
) -> dict[str, Column]:
    """Return the columns with these names. See `read_table` and `read_time` for the arguments."""
    as_text: tuple[str, ...] = ("value", "input", "output") if texts else ()
    if time_format:
        as_text += (*_TIMES,)
    members = {name: renames.members.get(name, name) for name in names}
    return {name: Column(member, delimiter, member in as_text, renames) for name, member in members.items()}


def _fitting(
    rows: Iterable[tuple[int, list[str]]], titles: list[str], path: str, delimiter: str
) -> Iterator[tuple[int, list[str]]]:
    """Yield the rows that have data, and raise HistoryError for one that does not fit the header."""
    width = max((at for at, cell in enumerate(titles, 1) if cell.strip()), default=0)
    for line, cells in rows:
        if cells == titles:  # the header is repeated where files were joined
            continue
        if len(cells) < width or (len(cells) > width and "".join(cells[width:]).strip()):
            reason = f"this row has {len(cells)} cells, but the header has {width}"
            hint = (
                f"put quotation marks around any cell that contains {delimiter!r}, "
                "and check that the file is not truncated"
            )
            raise FileLine(path, line).error(reason, hint)
        if not _SPREADSHEET_ERRORS.isdisjoint(cells):
            lost = next(cell for cell in cells if cell in _SPREADSHEET_ERRORS)
            raise FileLine(path, line).error(
                f"a cell contains the spreadsheet error {lost} instead of a value", "restore the cell's original value"
            )
        yield line, cells


def _two_spellings(columns: list[Column]) -> tuple[str, ...]:
    """Return two cells such as 2.1 and 2.10, if there are any. pandas writes 3.0 for 3 in a column with a gap."""
    first: dict[float, str] = {}
    for cell, value in (item for column in columns for item in column.items() if type(item[1]) in (int, float)):
        spelling = re.sub(r"[.,]0$", "", cell.strip())
        if first.setdefault(value, spelling) != spelling:
            return first[value], cell.strip()
    return ()


def _rows(file: Text, header: Header) -> Iterator[tuple[int, list[str]]]:
    """Yield the header and each row below it that is not empty, with the number of its first line."""
    try:
        text = file.text
    except HistoryError:  # Excel saves in the code page of Windows. Different bytes stay different characters.
        text = file.data.decode("latin-1")
    lines = io.StringIO(text.split("\n", header.line)[-1], newline="")
    reader = csv.reader(lines, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    csv.field_size_limit(max(csv.field_size_limit(), EVENT_BYTES_MAX))
    line = header.line + 1
    try:
        for cells in reader:
            filled = [*filter(str.strip, cells)]
            if filled and not (len(filled) == 1 and _NO_ROW.fullmatch(filled[0].strip())):
                yield line, cells
            line = header.line + reader.line_num + 1
    except csv.Error as error:
        raise FileLine(file.path, line).error(f"not CSV: {error}", "is a quotation mark missing?") from error


class Column(dict[str, Any]):
    """The values of the cells of one column. Each spelling is read once."""

    def __init__(self, member: str, delimiter: str, is_text: bool, renames: Renames) -> None:
        self.member = member
        self._renames = renames
        self._has_decimal_comma = delimiter != ","
        self._is_text = is_text

    def __missing__(self, cell: str) -> Any:
        if not self._is_text:
            value = self._read(cell.strip())
        else:
            value = (cell.strip() or None) if self.member in _TIMES else cell
        self[cell] = value
        return value

    def _read(self, text: str) -> Any:
        """Return the value of a cell, by the rules for this column's member."""
        if self.member in _TIMES and (number := _PLAIN_NUMBER.fullmatch(text)):  # the usual case, fast
            return float(text) if number[1] else int(text)
        if self.member == "error" and not _WORDS.get(text.lower(), True):  # a word for null or false
            return None
        is_plain_key = self.member == "key" and not _INTEGER.fullmatch(text) and not text.startswith(tuple('[{("#'))
        if self.member in _NAMES or is_plain_key:  # 2.1 and 2.10 are two keys
            return None if text in ("", "NULL", "\\N") else text
        if self.member in _VALUES and self._renames.value(text, "") is None:  # as written: (nil) is also an EDN list
            return None
        if text.lower() in _WORDS:
            return _WORDS[text.lower()]
        if self._has_decimal_comma and _DECIMAL_COMMA.fullmatch(text):
            text = text.replace(",", ".")
        if _SQL_ARRAY.fullmatch(text):
            return [self._read(item.strip()) for item in text[1:-1].split(",")]
        return _value(text) if text[0] in '[{("#' or _NUMBER.fullmatch(text) else text

    def rounded(self) -> str:
        """Return a cell that a spreadsheet has rounded, such as 1.7E+18; else "". Unknown columns are ignored."""
        cells = (cell.strip() for cell in self if self.member in MEMBERS)
        return next(filter(_ROUNDED.fullmatch, cells), "")

    def doubtful(self) -> str:
        """Return a cell such as 1,234, whose separator may mark either decimals or thousands; else "".

        Any such TTL is ambiguous. A time is only if the column also has times such as 999, and no other decimals.
        """
        if self.member.startswith("ttl") and self._has_decimal_comma:
            return next(filter(_GROUPED.fullmatch, self), "")
        if self.member not in _TIMES or not self._has_decimal_comma:
            return ""
        fractions = [cell.strip() for cell, value in self.items() if type(value) is float]
        has_integers = any(type(value) is int and value for value in self.values())
        return fractions[0] if fractions and has_integers and all(map(_GROUPED.fullmatch, fractions)) else ""


def _value(text: str) -> Any:
    """Return what a cell says in JSON, Python or EDN; the text itself if it is none of them."""
    with contextlib.suppress(ValueError, RecursionError):
        return DECODER.decode(text)
    with (
        contextlib.suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError),
        warnings.catch_warnings(),
    ):
        warnings.simplefilter("error")
        if "," in text or "'" in text:  # else [1 -2] would be a subtraction
            return to_json(ast.literal_eval(text))
    with contextlib.suppress(ValueError):
        return to_json(edn.read(text))
    return text
