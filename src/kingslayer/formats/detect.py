"""Recognizes the format of a history file, and reads the file."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import numpy as np
from msgspec import UNSET

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.formats.names import NO_RENAMES, Renames
from kingslayer.formats.reading import Imported, Reading, interpret
from kingslayer.formats.records import HINT
from kingslayer.formats.text import Text
from kingslayer.history.columns import NULL, OK
from kingslayer.history.history import History, NotInOrder
from kingslayer.history.lines import Lines, is_event, without_collections
from kingslayer.history.op import GIVES, TRIES, is_no_client
from kingslayer.options.limits import DEPTH_MAX
from kingslayer.text.text_files import name_of

AUTO: Final = "auto"
OWN: Final = "jsonl"
JSON_LINES: Final = "json-lines"
_READERS: Final = {
    "jepsen-edn": ("jepsen_maps", "read_edn"),
    "jepsen-log": ("jepsen_log", "read_log"),
    "porcupine-log": ("jepsen_log", "read_porcupine_log"),
    "porcupine-kv": ("porcupine_kv", "read_kv"),
    "elle-json": ("jepsen_maps", "read_elle"),
    JSON_LINES: ("jepsen_maps", "read_json_lines"),
    "csv": ("table", "read_table"),
}  # module and function, imported only for files of other tools
FORMATS: Final = (AUTO, OWN, *_READERS)
"""The values of --format."""

_OF_ELLE_CLI: Final = {"edn": "jepsen-edn", "json": AUTO}
_WITHOUT_LINES: Final = ("jepsen-edn", "elle-json")
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")  # +1 and -1
_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[{]}"))
_SURELY_A_HEADER: Final = 3  # names of members in one line
_SHORT_READ: Final = re.compile(rb'r(?:ead)?"\s*,\s*(?:"[^"]*"|[^,\[\]]+|\[[^\[\]]*\])\s*\]')  # ["r", key]
_JSON_OBJECT: Final = re.compile(r"\{\s*[\"}]")
_JSON_ARRAY: Final = re.compile(r"\[\s*\{\s*[\"}]")
_EDN_BLANK: Final = r"(?:[\s,]|;[^\n]*+)*+"  # possessive, or a text that does not match takes exponential time
_EDN_MAP: Final = re.compile(rf"{_EDN_BLANK}(?:[\[(]{_EDN_BLANK})*+(?:#[\w./-]+\s*)?\{{")
_EDN: Final = re.compile(rf"{_EDN_BLANK}[\[({{#]")
_EDN_EVENTS: Final = re.compile(rf"{_EDN_BLANK}(?:[\[(]{_EDN_BLANK})?[{{#\])]")


@dataclass(frozen=True, slots=True)
class Choices:
    """The user's choices of how to interpret a file. They replace the rules of its format.

    Attributes:
        keyed: values are [key value]; None: their shape decides.
        nil_is_a_value: a read of nil saw that nothing was written, even if the tool ignores such reads.
        initial: the initial value of each key, as JSON; UNSET: the one of the model.
        model: name of the model, which `initial` needs. The values of kv are text.
        renames: other names for members, types and operations.
        needs_real_time: the check asks which operations overlap, so a file must have invocations.
        is_last: no further file is read with these renames, so each of them must have matched something.
    """

    keyed: bool | None = None
    nil_is_a_value: bool = False
    initial: Any = UNSET
    model: str = ""
    renames: Renames = NO_RENAMES
    needs_real_time: bool = True
    is_last: bool = field(default=True, compare=False)

    def applied_to(self, reading: Reading) -> Reading:
        """Return the rules of a format with the user's choices."""
        keyed = reading.keyed if reading.keyed or self.keyed is None else self.keyed  # an export knows its keys
        nil_is_unknown = reading.nil_is_unknown and not self.nil_is_a_value
        given = {"initial": self.initial, "model": self.model, "needs_real_time": self.needs_real_time}
        return replace(reading, keyed=keyed, nil_is_unknown=nil_is_unknown, **given)


NO_CHOICES: Final = Choices()


def load(path: Path, name: str = AUTO, choices: Choices = NO_CHOICES) -> Imported:
    """Read a history of any known format.

    Args:
        path: of the file; "-" is standard input.
        name: of the format; "auto" recognizes it by the content.
        choices: how to interpret the file.

    Raises:
        UsageError: there is no such format.
        HistoryError: the file cannot be read, is empty or malformed, or has an unknown format.
    """
    name = _OF_ELLE_CLI.get(name, name)
    if name not in FORMATS:
        raise UsageError(f"unknown format {name!r}", f"choose one of {', '.join(FORMATS)}")
    try:
        return read(Text.of(path), name, choices)
    except MemoryError:
        reason = f"{name_of(path)}: the file is too large for the memory that this process may use"
        raise HistoryError(reason, "allow the process more memory, or split the history by key") from None


def read(file: Text, name: str = AUTO, choices: Choices = NO_CHOICES) -> Imported:
    """Return the history in a text, as `load` does."""
    form = _format_of(file, choices.renames) if name == AUTO else name
    file.refuse_long_events(b"{" if form in _WITHOUT_LINES else b"\n")
    if form != OWN:
        return _foreign(file, form, choices)
    if choices.keyed or choices.renames or choices.initial is not UNSET:
        return _foreign(file, JSON_LINES, choices)
    try:
        history = History.decode(file.data, Path(file.path))
        has_short_reads = "txn" in history.columns.fs and _SHORT_READ.search(file.data)
        if _is_as_recorded(history, choices) and not has_short_reads and not _may_be_too_deep(file, history):
            return Imported(history, OWN)
    except HistoryError as error:  # another tool's lines may lack members, or have another order
        try:
            return _foreign(file, JSON_LINES, choices)
        except HistoryError as other:
            is_own = is_event(file.head.partition("\n")[0].encode()) and "not JSON" in other.message
            raise error if is_own and not isinstance(error, NotInOrder) else other from None
    return _foreign(file, JSON_LINES, choices)


def _is_as_recorded(history: History, choices: Choices) -> bool:
    """Return whether events mean what they mean in a run. If not, another tool wrote them, and they are interpreted.

    Raises:
        HistoryError: the events do not pair.
    """
    columns = history.columns
    if not all(is_no_client(str(event.process), event.f) for event in history.non_client_events):
        return False
    if any(NO_RENAMES.operation(f) != f for f in columns.fs) or (choices.keyed is None and _asks_with_key(history)):
        return False
    if _has_returned_false(history):
        return False
    if "write" not in columns.fs:
        return True
    writes = (columns.f == columns.fs.index("write")) & (columns.outcome == OK)
    return not np.any(writes & (columns.value == NULL) & (columns.result != NULL))


def _has_returned_false(history: History) -> bool:
    """Return whether an operation that only tries, such as a cas, is ok with the value false. No run records that."""
    columns = history.columns
    tries = np.isin(columns.f, [code for code, f in enumerate(columns.fs) if f in TRIES]) & (columns.outcome == OK)
    if not tries.any():
        return False
    results = columns.result[tries & (columns.result != columns.value)]
    return any(columns.values[number] is False for number in {*results.tolist()})


def _may_be_too_deep(file: Text, history: History) -> bool:
    """Return whether the brackets of a file are nested beyond the limit. Those in strings count, too."""
    if isinstance(history.events, Lines) and history.events.longest() <= 2 * DEPTH_MAX:
        return False
    steps = np.frombuffer(file.data.translate(_STEPS, _NOT_BRACKETS), np.int8)
    return int(steps.cumsum(dtype=np.int32).max(initial=0)) > DEPTH_MAX + 1


def _asks_with_key(history: History) -> bool:
    """Return whether the first operation that asks has the value [key null]. Only other tools write that."""
    columns = history.columns
    asks = np.isin(columns.f, [code for code, f in enumerate(columns.fs) if f not in (*GIVES, "cas")])
    if not np.any(asks):
        return False
    value = history.invocation(int(np.argmax(asks))).value
    return isinstance(value, list) and len(value) == 2 and value[1] is None


def _foreign(file: Text, form: str, choices: Choices) -> Imported:
    model = "kv" if form == "porcupine-kv" else ""
    module, function = _READERS[form]
    reader = getattr(import_module(f"kingslayer.formats.{module}"), function)
    texts = {"texts": True} if choices.model == "kv" and form in ("csv", "jepsen-edn") else {}
    with without_collections():
        records, reading = reader(file, choices.renames, **texts)
        if choices.is_last:
            choices.renames.refuse_unused(file.path)
        found = interpret(records, replace(choices, model=choices.model or model).applied_to(reading), form)
    return replace(found, model=model)


def _format_of(file: Text, renames: Renames) -> str:
    """Return the name of the format of a file; OWN for all JSON lines.

    Raises:
        HistoryError: the format is unknown.
    """
    if _JSON_OBJECT.match(file.head.lstrip()):
        return OWN
    if _EDN_MAP.match(file.head) or _JSON_ARRAY.match(file.head):
        return detect(file.text, file.path)
    from kingslayer.formats.table import CSV, find_header

    known = find_header(file.head, renames).known
    if known >= _SURELY_A_HEADER:
        return CSV
    try:
        return detect(file.text, file.path)
    except HistoryError:
        if known:  # the errors of a table name the columns to rename
            return CSV
        raise


def detect(text: str, path: str) -> str:
    """Return the name of the format of a text that is neither JSON lines nor a table.

    Raises:
        HistoryError: the format is unknown.
    """
    from kingslayer.formats.jepsen_maps import EDN, ELLE
    from kingslayer.formats.porcupine_kv import KV, is_of_porcupine

    start = len(text) - len(text.lstrip())
    if _JSON_ARRAY.match(text, start):
        return ELLE
    end = text.find("\n", start)
    first = text[start : end if end >= 0 else len(text)]
    if is_of_porcupine(first):
        return KV
    if _EDN_EVENTS.match(text):
        return EDN
    from kingslayer.formats.jepsen_log import LOG, OPERATION

    if OPERATION.search(text):  # its lines may begin with a bracket, as in [main] INFO
        return LOG
    if _EDN.match(text):
        return EDN
    reason = f"{path}:1: not a history in a known format: it begins with {first[:40]!r}"
    raise HistoryError(reason, f"{HINT}; name the format with --format, one of {', '.join(FORMATS[1:])}")
