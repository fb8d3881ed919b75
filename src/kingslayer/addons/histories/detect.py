"""Recognizes the format of a history file, and reads the file."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from importlib import import_module
from pathlib import Path
from typing import Any, Final, cast

import numpy as np
from msgspec import UNSET

from kingslayer.addons.histories.answers import MAY_REFUSE, meaning
from kingslayer.addons.histories.clocks import assumed_unit, joined, refuse_wraparound, set_unit
from kingslayer.addons.histories.grants import OPERATIONS, change_of_holds
from kingslayer.addons.histories.identities import (
    ClientNumbers,
    assumptions,
    guess_about_copies,
    may_name_clients,
    writers_of,
)
from kingslayer.addons.histories.names import NO_RENAMES, Renames, plain
from kingslayer.addons.histories.reading import Imported, Interpretation, interpret
from kingslayer.addons.histories.records import HINT, Records
from kingslayer.addons.histories.text import Text
from kingslayer.addons.histories.unknown_members import USUAL_NAMES
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.formats.line_origins import Naming
from kingslayer.formats.times import is_infinite
from kingslayer.history.columns import NULL, OK
from kingslayer.history.history import History, NotInOrder
from kingslayer.history.lines import Lines, is_event, without_collections
from kingslayer.history.op import GIVES, TRIES, is_no_client
from kingslayer.options.limits import DEPTH_MAX, HISTORY_BYTES_MAX
from kingslayer.text.text_files import name_of

AUTO: Final = "auto"
OWN: Final = "jsonl"
JSON_LINES: Final = "json-lines"
SERVER_LOG: Final = "server-log"
_READERS: Final = {
    "jepsen-edn": ("jepsen_maps", "read_edn"),
    "jepsen-log": ("jepsen_log", "read_log"),
    "porcupine-log": ("jepsen_log", "read_porcupine_log"),
    "porcupine-kv": ("porcupine_kv", "read_kv"),
    "elle-json": ("jepsen_maps", "read_elle"),
    JSON_LINES: ("jepsen_maps", "read_json_lines"),
    "csv": ("table", "read_table"),
}  # module and function, imported only for files of other tools
FORMATS: Final = (AUTO, OWN, *_READERS, SERVER_LOG)
"""The values of --format."""

_OF_ELLE_CLI: Final = {"edn": "jepsen-edn", "json": AUTO}
_OF_SERVERS: Final = {("node", ""), ("key", "")}  # the renames that apply to the logs of servers
_WITHOUT_LINES: Final = ("jepsen-edn", "elle-json")
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")  # +1 and -1
_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[{]}"))
_SURELY_A_HEADER: Final = 3  # names of members in one line
_SHORT_READ: Final = re.compile(rb'r(?:ead)?"\s*,\s*(?:"[^"]*"|[^,\[\]]+|\[[^\[\]]*\])\s*\]')  # ["r", key]
_OF_HISTORIES: Final = re.compile(r'"f"\s*:|:f\s+:|\s:invoke\s+:', re.IGNORECASE)
_JSON_OBJECT: Final = re.compile(r"\{\s*[\"}]")
_JSON_ARRAY: Final = re.compile(r"\[\s*\{\s*[\"}]")
_EDN_BLANK: Final = r"(?:[\s,]|;[^\n]*+)*+"  # possessive, or a text that does not match takes exponential time
_EDN_MAP: Final = re.compile(rf"{_EDN_BLANK}(?:[\[(]{_EDN_BLANK})*+(?:#[\w./-]+\s*)?\{{")
_EDN: Final = re.compile(rf"{_EDN_BLANK}[\[({{#]")
_EDN_EVENTS: Final = re.compile(rf"{_EDN_BLANK}(?:[\[(]{_EDN_BLANK})?[{{#\])]")


@dataclass(frozen=True, slots=True)
class FormatChoices:
    """The user's choices of how to interpret a file. They replace the rules of its format.

    Attributes:
        keyed: values are [key value]; None: their shape decides.
        nil_is_a_value: a read of nil saw that nothing was written, even if the tool ignores such reads.
        initial: the initial value of each key, as JSON; UNSET: the one of the model.
        model: name of the model, which `initial` needs. The values of kv are text.
        renames: other names for members, types and operations.
        needs_real_time: the check asks which operations overlap, so a file must have invocations.
        is_last: no further file is read with these renames, so each of them must have matched something.
        patterns: the files are free text, and these regular expressions find its records or its leaders.
        tolerance_s: by how much two timestamps may be wrong against each other; None if the user did not say.
        time_unit: the unit of times that are numbers: s, ms, us or ns; "" if the user did not say.
        ttl_s: the time to live that the user gave.
        time_format: how the files write times, for strptime; "" if the user did not say.
    """

    keyed: bool | None = None
    nil_is_a_value: bool = False
    initial: Any = UNSET
    model: str = ""
    renames: Renames = NO_RENAMES
    needs_real_time: bool = True
    is_last: bool = field(default=True, compare=False)
    patterns: tuple[re.Pattern[str], ...] = ()
    tolerance_s: float | None = None
    time_unit: str = ""
    ttl_s: float | None = None
    time_format: str = ""

    def applied_to(self, reading: Interpretation) -> Interpretation:
        """Return the rules of a format with the user's choices."""
        keyed = reading.keyed if reading.keyed or self.keyed is None else self.keyed  # an export knows its keys
        nil_is_unknown = reading.nil_is_unknown and not self.nil_is_a_value
        given = {"initial": self.initial, "model": self.model, "needs_real_time": self.needs_real_time}
        given |= {"renames": self.renames, "has_ttl": self.ttl_s is not None}
        given |= {"tolerance_ns": round((self.tolerance_s or 0) * 1e9)}
        return replace(reading, keyed=keyed, nil_is_unknown=nil_is_unknown, **given)


NO_CHOICES: Final = FormatChoices()


def load(path: Path | Sequence[Path], name: str = AUTO, choices: FormatChoices = NO_CHOICES) -> Imported:
    """Read a history of any known format.

    Args:
        path: a file, or several files that form one history; "-" is standard input.
        name: the name of the format; "auto" recognizes it by the content.
        choices: how to interpret the file.

    Raises:
        UsageError: there is no such format.
        HistoryError: the file cannot be read, is empty or malformed, or has an unknown format.
    """
    name = _OF_ELLE_CLI.get(name, name)
    if name not in FORMATS:
        raise UsageError(f"unknown format {name!r}", f"choose one of {', '.join(FORMATS)}")
    paths = [*path] if isinstance(path, list | tuple) else [cast(Path, path)]
    try:
        if choices.patterns or are_server_logs(paths, name, choices):
            return _of_logs(paths, name, choices)
        if len(paths) == 1:
            return read(Text.of(paths[0]), name, choices)
        writers = writers_of([*map(name_of, paths)])
        files = [
            replace(Text.of(path), client=writers[name_of(path)], time_format=choices.time_format) for path in paths
        ]
        forms = [_checked_format(file, name, choices) for file in files]
        parts = [_records(file, form, choices) for file, form in zip(files, forms, strict=True)]
        return _interpreted(parts, forms[0], choices)
    except MemoryError:
        reason = f"{name_of(paths[0])}: the file is too large for the memory that this process may use"
        raise HistoryError(reason, "allow the process more memory, or split the history by key") from None


def are_server_logs(paths: Sequence[Path], name: str, choices: FormatChoices) -> bool:
    """Return whether files are the logs of servers, and not records of operations.

    Only regular files are inspected, because a pipe can be read only once.
    """
    if choices.patterns:
        return "f" not in choices.patterns[0].groupindex
    has_renames = not {*choices.renames.pairs} <= _OF_SERVERS
    if name != AUTO or choices.model != "election" or has_renames or any(path.is_dir() for path in paths):
        return name == SERVER_LOG
    from kingslayer.addons.histories.table import find_header
    from kingslayer.addons.histories.text_logs import pieces_of

    heads = (next(pieces_of(path))[: 1 << 16] for path in paths if path.is_file())
    return not any(
        _OF_HISTORIES.search(head) or find_header(head, others=USUAL_NAMES).known >= _SURELY_A_HEADER for head in heads
    )


def _of_logs(paths: Sequence[Path], name: str, choices: FormatChoices) -> Imported:
    """Read text logs: as operations that the user's patterns find, or as the terms and leaders that servers log."""
    from kingslayer.addons.histories.server_logs import read_server_logs
    from kingslayer.addons.histories.text_logs import is_naming, pieces_of, read_operations

    patterns = choices.patterns
    renames = choices.renames
    if not are_server_logs(paths, name, choices):
        writers = writers_of([*map(name_of, paths)])
        file_is_client = len(paths) > 1 or _is_one_client(
            [name for pattern in patterns for name in pattern.groupindex], renames
        )
        files = {
            path: Text(name_of(path), b"", writers[name_of(path)] * file_is_client, choices.time_format)
            for path in paths
        }
        with without_collections():
            parts = [
                read_operations(files[path], pieces_of(path, HISTORY_BYTES_MAX), patterns, renames) for path in files
            ]
            return _interpreted([(records, Interpretation()) for records in parts], "text", choices)

    if choices.model not in ("", "election"):
        raise UsageError("terms and leaders in a log can be checked only as an election", "use --model election")
    if choices.ttl_s is not None or not {*renames.pairs} <= _OF_SERVERS:
        hint = "leave them out; only --rename node= and --rename key= apply"
        raise UsageError("--ttl and --rename do not apply to the logs of servers", hint)
    naming = Naming([*filter(is_naming, patterns)], renames.skips("node"), renames.skips("key"))
    logs = {name_of(path): pieces_of(path) for path in paths}
    return read_server_logs(logs, [pattern for pattern in patterns if not is_naming(pattern)], naming)


def _fields(file: Text, form: str, choices: FormatChoices) -> list[str]:
    """Return the names of the fields at the beginning of a file."""
    if form != "csv":
        return [json_key or other for json_key, other in re.findall(r'"([^"]{1,100})"\s*:|[{\s]:([\w-]+)', file.head)]
    from kingslayer.addons.histories.table import find_header

    header = find_header(file.head, choices.renames)
    return [cell.strip().strip('"') for cell in file.head.split("\n")[header.line].split(header.delimiter)]


def _is_one_client(fields: Sequence[str], renames: Renames) -> bool:
    """Return whether the records of a single file that lack a process are all of one client."""
    return not may_name_clients(renames.members.get(name, name) for name in map(plain, fields))


def _checked_format(file: Text, name: str, choices: FormatChoices) -> str:
    """Return a file's format, which is detected if `name` is AUTO. Refuse a file with an overlong event."""
    form = _format_of(file, choices.renames) if name == AUTO else name
    file.refuse_long_events(b"{" if form in _WITHOUT_LINES else b"\n")
    return form


def read(file: Text, name: str = AUTO, choices: FormatChoices = NO_CHOICES) -> Imported:
    """Return the history in a text, as `load` does."""
    form = _checked_format(file, name, choices)
    is_one_client = choices.model in OPERATIONS and _is_one_client(_fields(file, form, choices), choices.renames)
    file = replace(file, client=file.path if is_one_client else "", time_format=choices.time_format)
    if form != OWN:
        return _foreign(file, form, choices)

    # JSON lines are decoded directly only if neither an option nor their content needs interpretation.
    needs_clock = (
        choices.model in OPERATIONS or choices.tolerance_s is not None or choices.time_unit or file.time_format
    )
    if needs_clock or choices.keyed or choices.renames or choices.initial is not UNSET:
        return _foreign(file, JSON_LINES, choices)

    try:
        history = History.decode(file.data, Path(file.path))
        has_short_reads = "txn" in history.columns.fs and _SHORT_READ.search(file.data)
        if _is_as_recorded(history, choices) and not has_short_reads and not _may_be_too_deep(file, history):
            return Imported(history, OWN)
    except HistoryError as native_error:  # another tool's lines may lack members, or have another order
        try:
            return _foreign(file, JSON_LINES, choices)
        except HistoryError as foreign_error:
            is_damaged_native = is_event(file.head.partition("\n")[0].encode()) and "not JSON" in foreign_error.message
            raise (
                native_error if is_damaged_native and not isinstance(native_error, NotInOrder) else foreign_error
            ) from None
    return _foreign(file, JSON_LINES, choices)


def _is_as_recorded(history: History, choices: FormatChoices) -> bool:
    """Return whether events mean what they mean in a run. If not, another tool wrote them, and they are interpreted.

    Raises:
        HistoryError: the events do not pair.
    """
    columns = history.columns
    non_client_calls = {(str(event.process), event.f) for event in history.non_client_events}
    if not all(is_no_client(process, NO_RENAMES.operation(f)) for process, f in non_client_calls):
        return False
    if any(NO_RENAMES.operation(f) != f for f in columns.fs) or (choices.keyed is None and _asks_with_key(history)):
        return False
    if _may_have_refusals(history, choices.model) or is_infinite(history.events[-1].time):
        return False
    if "write" not in columns.fs:
        return True
    is_ok_write = (columns.f == columns.fs.index("write")) & (columns.outcome == OK)
    # Some tools give the written value only in the completion.
    return not np.any(is_ok_write & (columns.value == NULL) & (columns.result != NULL))


def _may_have_refusals(history: History, model: str) -> bool:
    """Return whether the answer of an ok operation may mean that it was refused, such as false, 0 or "busy".

    For a mutex, any argument counts too, because the general reader must interpret it.
    """
    columns = history.columns
    names = (*MAY_REFUSE, *GIVES) if model else TRIES
    is_ok_try = np.isin(columns.f, [code for code, f in enumerate(columns.fs) if f in names]) & (columns.outcome == OK)
    if not is_ok_try.any():
        return False
    if model.endswith("mutex") and np.any(columns.value != NULL):
        return True

    answer_numbers = {*columns.result[is_ok_try & (columns.result != columns.value)].tolist()}
    answers = (columns.values[number] for number in answer_numbers)
    if not model:
        return any(answer is False for answer in answers)
    if any(f in TRIES for f in columns.fs):
        return any(answer is not None and not (type(answer) is int and answer > 0) for answer in answers)
    return any(meaning(answer) in ("fail", "info") for answer in answers if type(answer) is not int)


def _may_be_too_deep(file: Text, history: History) -> bool:
    """Return whether the brackets of a file are nested beyond the limit. Those in strings count, too."""
    # Each level needs two brackets, so short lines cannot be too deep.
    if isinstance(history.events, Lines) and history.events.longest() <= 2 * DEPTH_MAX:
        return False
    depth_changes = np.frombuffer(file.data.translate(_STEPS, _NOT_BRACKETS), np.int8)
    return int(depth_changes.cumsum(dtype=np.int32).max(initial=0)) > DEPTH_MAX + 1


def _asks_with_key(history: History) -> bool:
    """Return whether the first read-like operation has the value [key null]. Only other tools write that."""
    columns = history.columns
    is_read_like = np.isin(columns.f, [code for code, f in enumerate(columns.fs) if f not in (*GIVES, "cas")])
    if not np.any(is_read_like):
        return False
    value = history.invocation(int(np.argmax(is_read_like))).value
    return isinstance(value, list) and len(value) == 2 and value[1] is None


def _foreign(file: Text, form: str, choices: FormatChoices) -> Imported:
    """Read and interpret one file that another tool wrote."""
    with without_collections():
        return _interpreted([_records(file, form, choices)], form, choices)


def _records(file: Text, form: str, choices: FormatChoices) -> tuple[Records, Interpretation]:
    """Parse a file with its format's reader. Return the records, and the rules by which to interpret them."""
    module, function = _READERS[JSON_LINES if form == OWN else form]
    reader = getattr(import_module(f"{__package__}.{module}"), function)
    reader_options = {"texts": True} if choices.model == "kv" and form in ("csv", "jepsen-edn") else {}
    records, reading = reader(file, choices.renames, **reader_options)
    return records, reading


def _interpreted(parts: Sequence[tuple[Records, Interpretation]], form: str, choices: FormatChoices) -> Imported:
    """Return the one history in the records of one or more files."""
    model = "kv" if form == "porcupine-kv" else ""
    tolerance_s = choices.tolerance_s
    files = [records for records, _ in parts if len(records)] or [parts[0][0]]
    if len({(reading.keyed, reading.failed_cas_compares) for _, reading in parts}) > 1:
        raise HistoryError(f"{files[0].path}: the files have different formats", "export all of them as jepsen-edn")
    # The first file's rules apply to all files.
    reading = replace(parts[0][1], nil_is_unknown=any(part.nil_is_unknown for _, part in parts))

    expires = choices.ttl_s not in (None, np.inf)
    is_joined = len(files) > 1
    unit_needed_by = ""
    if tolerance_s or is_joined:
        unit_needed_by = "--tolerance"
    elif expires:
        unit_needed_by = "--ttl"
    elif choices.time_unit:
        unit_needed_by = "--time-unit"
    if unit_needed_by:
        for records in files:
            set_unit(records, choices.time_unit, unit_needed_by)

    is_of_holds = choices.model in OPERATIONS or choices.model in ("mutex", "owner-mutex", "fenced-mutex")
    clients = ClientNumbers(files, change_of_holds if is_joined and is_of_holds else None)
    records = joined(files, clients) if is_joined else files[0]
    refuse_wraparound(records)
    ignores_process = choices.renames.skips("process")
    guess = guess_about_copies(files) if is_joined and is_of_holds and not ignores_process else ""

    if choices.is_last:
        choices.renames.refuse_unused(records.path, but_types=True)  # those may match answers
    imported = interpret(records, replace(choices, model=choices.model or model).applied_to(reading), form)
    if choices.is_last:
        choices.renames.refuse_unused(records.path)

    if tolerance_s is not None:
        remark = f"the {len(parts)} files were checked as one history. " if is_joined else ""
        remark += f"No anomaly rests on less than {tolerance_s:g} s: each operation is shown as ending that much later"
        remarks = [remark, *(remark for remark in imported.remarks if not (is_joined and "sorted by" in remark))]
        imported = replace(imported, remarks=(*remarks,))
    elif records.has_instants and choices.needs_real_time:
        reason = f"{records.path}: each operation has only one timestamp, which may be earlier or later than its effect"
        hint = (
            "say by how much two timestamps can be wrong, as in --tolerance 100ms; if they are exact, add --tolerance 0"
        )
        doubt = imported.doubt
        imported = replace(
            imported, doubt=lambda of_time: doubt(of_time) or (HistoryError(reason, hint) if of_time else None)
        )

    if not choices.time_unit and (unit_needed_by or records.has_durations):
        imported = replace(imported, remarks=(*assumed_unit(files), *imported.remarks))
    assumed = assumptions(files, clients, imported.history.columns.keys, choices.model) if is_of_holds else []
    return replace(imported, model=model, remarks=(*imported.remarks, *assumed), guess=guess)


def _format_of(file: Text, renames: Renames) -> str:
    """Return the name of the format of a file; OWN for all JSON lines.

    Raises:
        HistoryError: the format is unknown.
    """
    if _JSON_OBJECT.match(file.head.lstrip()):
        return OWN
    if _EDN_MAP.match(file.head) or _JSON_ARRAY.match(file.head):
        return detect(file.text, file.path)
    from kingslayer.addons.histories.table import CSV, find_header

    known_columns = find_header(file.head, renames).known
    if known_columns >= _SURELY_A_HEADER:
        return CSV
    try:
        return detect(file.text, file.path)
    except HistoryError:
        if known_columns or find_header(file.head, others=USUAL_NAMES).known >= _SURELY_A_HEADER:
            return CSV  # the errors of a table name the columns to rename
        raise


def detect(text: str, path: str) -> str:
    """Return the name of the format of a text that is neither JSON lines nor a table.

    Raises:
        HistoryError: the format is unknown.
    """
    from kingslayer.addons.histories.jepsen_maps import EDN, ELLE
    from kingslayer.addons.histories.porcupine_kv import KV, is_of_porcupine

    start = len(text) - len(text.lstrip())
    if _JSON_ARRAY.match(text, start):
        return ELLE
    end = text.find("\n", start)
    first_line = text[start : end if end >= 0 else len(text)]
    if is_of_porcupine(first_line):
        return KV
    if _EDN_EVENTS.match(text):
        return EDN
    from kingslayer.addons.histories.jepsen_log import LOG, OPERATION

    if OPERATION.search(text):  # its lines may begin with a bracket, as in [main] INFO
        return LOG
    if _EDN.match(text):
        return EDN
    reason = f"{path}:1: not a history in a known format: it begins with {first_line[:40]!r}"
    raise HistoryError(
        reason,
        f"{HINT}; name the format with --format, one of {', '.join(FORMATS[1:])}. For a text log, give --pattern",
    )
