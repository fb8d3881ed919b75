"""Turns maps into events, whether they come from EDN, JSON or the rows of a table.

A map is one event, or one whole operation with its start and its end, or with a single timestamp. The first map with
a start or an invocation decides which.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Final

import numpy as np
from msgspec import UNSET

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.answers import MAY_REFUSE
from kingslayer.addons.histories.grants import is_operation
from kingslayer.addons.histories.names import (
    DETAILS,
    MARKS,
    MEMBERS,
    NODE,
    OF_EVENTS,
    TYPE_NAMES,
    Renames,
    inside,
    node_name,
    plain_name,
)
from kingslayer.addons.histories.order import sort_by_start
from kingslayer.addons.histories.records import Collector, ExtraFields, FileLine, Records
from kingslayer.addons.histories.repeats import Repeats
from kingslayer.addons.histories.text import Text
from kingslayer.addons.histories.unknown_members import HARMLESS, may_be_call, may_be_outcome, others_hint, rename_hint
from kingslayer.api.errors import HistoryError
from kingslayer.formats.edn_atoms import Keyword, Symbol
from kingslayer.formats.times import NUMBER, is_infinite, read_time
from kingslayer.formats.values import to_json
from kingslayer.history.op import ANSWERS, GIVES, is_no_client
from kingslayer.options.limits import cut

_INTEGER_MAX: Final = 2**63
_SHOWN_CHARS_MAX: Final = 60
_ALIKE: Final = 0.75  # of difflib: "val" and "values" are like "value"
_DIGITS: Final = re.compile(r"[0-9]{1,18}")
_PORCUPINE: Final = {"call": "start", "return": "end"}
_NO_ERROR: Final = "<nil>"  # how Go prints an error that is nil
_NO_OTHERS: Final = (ExtraFields(has_value=False, others={}), ExtraFields(has_value=True, others={}))


@dataclass(slots=True)
class _Map:
    """A map with its members sorted into known and other ones, and its place in the file."""

    place: FileLine
    known: dict[str, Any] = field(default_factory=dict)
    others: dict[str, Any] = field(default_factory=dict)
    has_raised: bool = False

    def lacks(self, member: str, reason: str = "") -> HistoryError:
        """Return the error of a missing member, which may be there under another name."""
        reason = reason or f"the event has no {member}"
        if member == "process" and NODE in self.known:
            return self.place.error(reason, "if each node is one client, add --rename node=process")
        if not (others := [name for name in self.others if name not in DETAILS]):
            return self.place.error(reason)
        names = cut(", ".join(f'"{name}"' for name in others))
        operation_field = next(
            (name for name in others if "f" not in self.known and is_operation(str(self.others[name]))), ""
        )
        hint = others_hint(others, self.known, member, operation_field) or rename_hint(others, member)
        return self.place.error(f"{reason}; its unknown fields are {names}", hint)


class Maps:
    """Collects the maps of a file one by one.

    Args:
        file: its path, its client and the format of its times are used.
        renames: what the user renamed.
        as_json: converts a value of the file.
        is_edn: Jepsen's tests add members such as `:keys` on purpose, so none counts as misspelt.
    """

    def __init__(self, file: Text, renames: Renames, as_json: Callable[[Any], Any], *, is_edn: bool = False) -> None:
        self._client = file.client
        self._time_format = file.time_format
        self._is_edn = is_edn
        self._path = file.path
        self._renames = renames
        self._as_json = as_json
        self._paths = {old: old.split(".") for old in renames.members if "." in old}
        self._harmless = {*HARMLESS, *(path[0] for path in self._paths.values())}
        self._events = Collector(file.path)
        self._members: list[ExtraFields] = []
        self._nodes: list[str | None] = []
        self._present: set[str] = set()  # the members that some map has, even as null
        self._are_operations: bool | None = None
        self._operations: list[tuple[int | float, int | float, str, _Map]] = []
        self._time_form = ""
        self._undecided: list[tuple[FileLine, dict[Any, Any]]] = []
        self._has_instants = False
        self._has_assumed_clients = False
        self._outputs: dict[int, Any] = {}

    def add(self, line: int, fields: Any) -> None:
        """Add what a map describes.

        Raises:
            HistoryError: it is not a map, or a member is missing or wrong.
        """
        place = FileLine(self._path, line)
        if not isinstance(fields, dict):
            raise place.error(f"an event must be a map, but this one is {_shown(fields)}")
        if "f" not in fields and not (self._paths or self._is_edn):
            fields = _unwrapped(fields)
        self._undecided.append((place, fields))
        if self._are_operations is None:
            try:
                self._are_operations = self._is_operation(self._sorted(fields, place, MEMBERS))
            except (ValueError, RecursionError) as error:
                raise place.error(str(error)) from error
        if self._are_operations is not None:
            self._add_undecided()

    def _add_undecided(self) -> None:
        """Add the maps that were held back until it was known whether maps are events or whole operations."""
        for place, fields in self._undecided:
            try:
                self._add_map(self._sorted(fields, place, MEMBERS if self._are_operations else OF_EVENTS))
            except (ValueError, RecursionError) as error:  # of as_json
                raise place.error(str(error)) from error
        self._undecided.clear()

    def _add_map(self, record: _Map) -> None:
        """Add a map as one event, or keep it for later if it is a whole operation."""
        known = record.known
        if self._renames and self._renames.skips(known.get("f")):
            return
        if self._has_instants and self._is_client(record):
            known["start"] = known["time"]
            known["end"] = known["time"]
        if self._are_operations and "start" in known:
            self._keep_operation(record)
        elif self._are_operations and self._is_client(record):
            if "start" not in self._present and record.others:
                raise record.lacks("start", "the operation has no start time")
            hint = "fill in `start`. If nobody knows it, use the end of this client's previous operation, or else the "
            hint += "earliest time in the file"
            if "start" not in self._present:
                hint += "; if `end` is the only timestamp, add --rename end=time"
            raise record.place.error("the operation has no start time", hint)
        elif not (self._type(record) in ("ok", "info") and is_infinite(known.get("time"))):
            # An ok or info at an infinite time is left out, because its operation never completed.
            self._add_event(record, self._type(record), self._time(record, "time"))

    def _is_client(self, record: _Map) -> bool:
        process = _process(record) if "process" in record.known else 0
        return not (isinstance(process, str) and is_no_client(process, self._f(record)))

    def records(self, repeats: Repeats | None = None) -> Records:
        """Return all events, with those of the records that repeat one of the maps.

        Raises:
            HistoryError: a member of an operation is wrong, or all operations lack one.
        """
        if self._are_operations is None:
            # No map had a start or was an invocation, so each is a whole operation with a single timestamp.
            self._are_operations = True
            self._has_instants = True
            self._add_undecided()
        self._refuse_missing()

        single_events = len(self._members)
        for start, end, outcome, record in self._operations:
            self._add_operation(record, start, end, outcome)
        records = self._events.records()
        records.members = self._members.__getitem__
        records.node = self._nodes.__getitem__
        records.has_spans = bool(self._operations)
        records.outputs = self._outputs
        records.has_instants = self._has_instants and records.has_spans

        is_span = np.arange(len(records)) >= single_events
        if repeats:
            is_span = is_span[repeats.add_to(records)]
        if records.has_spans:
            sort_by_start(records, is_span)

        records.has_types = all("type" in record.known for *_, record in self._operations)
        records.renamed = {*self._renames.members} - {*DETAILS}
        records.time_form = self._time_form or NUMBER
        records.fields = self._present
        records.time_format = self._time_format
        records.has_assumed_clients = self._has_assumed_clients
        records.value_names = self._written("input"), self._written("output")
        if records.time_form != NUMBER:  # dates count from the first one
            timed = records.time != MISSING
            records.origin_ns = int(records.time[timed].min())
            records.time = np.where(timed, records.time - records.origin_ns, MISSING)
        return records

    def _written(self, member: str) -> str:
        """Return what the file calls the input or the output of its operations."""
        member = member if member in self._present else "value"
        return next((old for old, new in self._renames.members.items() if new == member), member)

    def _refuse_missing(self) -> None:
        """Raise HistoryError if no operation has an end time, or if the file has inputs but no outputs.

        Without this check, all outcomes would seem unknown, or all reads would seem to have returned null.
        """
        for _, _, outcome, record in self._operations:
            if record.others and "type" not in record.known and "end" not in {*self._present, *record.known}:
                raise record.lacks("end", "no operation has an end time")
            if self._present & {"input", "output", "value"} != {"input"}:
                return
            if outcome == "ok" and self._f(record) in ANSWERS:
                raise record.lacks("output", "no operation has an output")

    def _sorted(self, fields: Mapping[Any, Any], place: FileLine, known: tuple[str, ...]) -> _Map:
        """Split a map's fields into known members and others, and apply the renames.

        Null counts as a missing member, except for `value`, `observed` and `key`.
        """
        record = _Map(place)
        renames = self._renames.members
        meanings = self._renames.meanings
        nested_values = {old: inside(fields, path) for old, path in self._paths.items()}
        renamed = [(new, value) for old, value in nested_values.items() if value is not UNSET for new in meanings(old)]

        for written, value in fields.items():
            name = written if written in known else plain_name(written)
            if name in renames:
                renamed += [(new, value) for new in meanings(name)]
            elif name == "exception" and value:
                record.has_raised = True
            elif name == NODE or name in MARKS:
                record.known[name] = value
            elif name not in known:
                self._present.add(name)
                if value is not None and name not in self._harmless:
                    record.others[name] = value
            elif (name := _PORCUPINE.get(name, name)) in record.known:
                raise place.error(f"the event has two fields that both mean `{name}`", "remove one of them")
            elif value is not None or name in ("value", "observed", "key"):
                record.known[name] = value
            else:
                self._present.add(name)

        if renamed:
            self._take_renamed(record, renamed)
        if record.known.get("error") == _NO_ERROR:
            del record.known["error"]
        if self._client and "process" not in record.known:
            record.known["process"] = self._client
            self._has_assumed_clients = True
        self._present.update(record.known)
        if record.others and not self._is_edn:
            _refuse_misspelt(record)
        return record

    def _take_renamed(self, record: _Map, renamed: list[tuple[str, Any]]) -> None:
        """Add the renamed members. If two of them mean `value`, the first is the argument and the second the answer."""
        assigned: set[str] = set()
        for new, value in renamed:
            name = _PORCUPINE.get(new, new)
            self._present.add(name)
            if value is None and name == "value":
                record.known.setdefault(name, None)
            if value is None or not name:
                continue
            if name in DETAILS:
                record.others[name] = value
                continue
            if name == "value" and record.known.get(name) is not None:
                name = "output"
            if name in assigned and record.known[name] != value:
                raise record.place.error(
                    f"after --rename, this event has two fields called `{name}`", "rename only one of them"
                )
            assigned.add(name)
            record.known[name] = value

    def _is_operation(self, record: _Map) -> bool | None:
        """Return whether a map is a whole operation; None if only later maps can tell."""
        if "start" in record.known:
            return "type" not in record.known or self._type(record) != "invoke"
        if not self._is_client(record) or self._renames.skips(record.known.get("f")):
            return None
        if "type" in record.known and self._type(record) not in ("ok", "fail", "info"):
            return False
        if "time" not in record.known:
            return "end" in record.known
        is_call = "type" not in record.known and any(map(may_be_call, record.others.values()))
        is_transaction = self._f(record) == "txn" or ("type" in record.known and not self._f(record))
        return False if is_call or is_transaction else None

    def _keep_operation(self, record: _Map) -> None:
        """Keep an operation until it is known which members the operations have."""
        if "type" in record.known:
            outcome = self._type(record)
        elif suspects := {name: value for name, value in record.others.items() if may_be_outcome(name, value)}:
            raise replace(record, others=suspects).lacks("type", "the operation has no type")
        else:
            has_error = record.has_raised or record.known.get("error")
            outcome = "ok" if "end" in record.known and not has_error else "info"
        if is_infinite(record.known.get("end")):
            del record.known["end"]
            outcome = "info" if outcome == "ok" else outcome
        if outcome == "ok" and record.known.get("output") is False and self._f(record) not in ANSWERS:
            outcome = self._meaning_of_false(record)

        start = self._time(record, "start")
        end = self._time(record, "end") if outcome in ("ok", "fail") else start  # an unknown outcome has no end
        if end is None and outcome == "ok":
            raise record.lacks("end", "the operation has the type ok, but has no end time")
        assert start is not None
        if end is not None and end < start:
            raise record.place.error(
                "the operation ends before it begins",
                "correct its times; if the operation never completed, leave out its end time",
            )
        record.known.pop("index", None)  # it numbers the operations, and not their events
        self._operations.append((start, start if end is None else end, outcome, record))

    def _meaning_of_false(self, record: _Map) -> str:
        """Return the event type of an operation that is recorded as ok, but returned false."""
        chosen_by_user = self._renames.type("false")
        if chosen_by_user in TYPE_NAMES:
            return chosen_by_user

        f = self._f(record)
        if f == "":
            return "ok"  # the missing name is reported later, with a better message
        if f in MAY_REFUSE or is_operation(f):
            return "ok"  # false is a normal answer of a cas or an acquire, and answers.py interprets it later
        hint = "if false means that the operation failed, add --rename false=fail; otherwise add --rename false=ok"
        raise record.place.error(
            "the operation is recorded as ok but returned false, so it is unclear whether it took effect", hint
        )

    def _add_operation(self, record: _Map, start: int | float, end: int | float, outcome: str) -> None:
        """Split a whole operation into its invocation and, if it has one, its completion."""
        known = record.known
        f = self._f(record)
        argument = known.get("input", known.get("value"))
        # A lone `value` includes what was read, which is no part of the invocation.
        if "input" not in known and "output" not in known:
            if f in ANSWERS:
                argument = None
            elif f in ("txn", ""):
                argument = _question(argument)
        call_fields = {name: known[name] for name in ("process", "f", "key", NODE) if name in known}
        try:
            self._add_event(replace(record, known=call_fields | {"value": argument}), "invoke", start)
            if outcome != "invoke":
                self._add_event(record, outcome, end)
        except (ValueError, RecursionError) as error:
            raise record.place.error(str(error)) from error

    def _add_event(self, record: _Map, kind: str, time: int | float | None) -> None:
        """Add one event of the type `kind`. Its value is the map's input or output, or else its `value`."""
        known = record.known
        as_json = self._as_json
        value = known.get("value", UNSET)
        f = self._f(record)
        # The completion of a whole write or cas repeats the argument. Its answer is kept apart, in `_outputs`.
        if kind == "invoke" or (self._are_operations and f in (*GIVES, "cas")):
            value = known.get("input", value)
            if kind == "ok" and "output" in self._present:
                self._outputs[len(self._members)] = as_json(known.get("output"))
        else:
            value = known.get("output", value)

        has_value = value is not UNSET
        marks = tuple(mark for mark in MARKS if known.get(mark))
        members = ExtraFields(has_value, record.others, marks) if record.others or marks else _NO_OTHERS[has_value]

        value = None if value is UNSET else as_json(value)
        if isinstance(value, list) and value and all(isinstance(part, list) for part in value):
            f = f or "txn"  # elle-cli takes transactions without a name, and without a process
            known.setdefault("process", 0)
            value = self._renames.parts(value) if f == "txn" else value

        process = _process(record)
        if not f and self._is_client(record):
            raise record.lacks("f", "the operation has no name (:f)")
        self._events.add(
            record.place.line,
            process,
            kind,
            f,
            self._renames.value(value, f),
            key=as_json(known["key"]) if "key" in known else UNSET,
            observed=self._renames.value(as_json(known["observed"]), "") if "observed" in known else UNSET,
            error=as_json(known.get("error")),
            number=_index(record),
            time=time,
        )
        self._members.append(members)
        self._nodes.append(node_name(known.get(NODE)))

    def _f(self, record: _Map) -> str:
        return self._renames.operation(_name(record.known.get("f", ""), record.place))

    def _type(self, record: _Map) -> str:
        if "type" not in record.known:
            raise record.lacks("type")
        written = record.known["type"]
        return self._renames.type(str(written) if type(written) is bool else _name(written, record.place))

    def _time(self, record: _Map, member: str) -> int | float | None:
        """Parse the time in a member; None if the member is missing. All times of a file must have one form."""
        if (written := record.known.get(member)) is None:
            return None
        if (parsed := read_time(written, self._time_format)) is None:
            member = "time" if self._has_instants else member
            why = f"does not fit --time-format {self._time_format}" if self._time_format else "has no known format"
            hint = "correct it, or describe its format for strptime, as in --time-format '%d/%m/%Y %H:%M:%S.%f'"
            raise record.place.error(f"the {member} is {_shown(written)}, which {why}", hint)
        time, form = parsed
        if form != (self._time_form or form):
            reason = f"the {member} is {form}, but each earlier time in the file is {self._time_form}"
            raise record.place.error(reason, "write all times in the same format")
        self._time_form = form
        return time


def _unwrapped(fields: dict[Any, Any]) -> dict[Any, Any]:
    """Flatten a record that a logger has nested, as in {"ts": 1, "msg": {"f": …, "process": …}}. Keep any other."""
    names = [name for name, value in fields.items() if isinstance(value, dict) and {"f", "process"} <= value.keys()]
    if len(names) != 1 or any(plain_name(name) in ("f", "process") for name in fields):
        return fields
    return {name: value for name, value in fields.items() if name != names[0]} | dict(fields[names[0]])


def _question(parts: Any) -> Any:
    """Return a transaction without what it read."""
    if not isinstance(parts, list | tuple):
        return parts
    return [[*part[:2], None] if _is_read(part) else part for part in parts]


def _is_read(part: Any) -> bool:
    return isinstance(part, list | tuple) and len(part) == 3 and plain_name(part[0]) in ("r", "read")


def _refuse_misspelt(record: _Map) -> None:
    """Refuse a member such as "vclue" in place of `value`. Without its value, a read would look like a read of null."""
    for name in record.others:
        if (meant := _meant(name)) and meant not in record.known:
            raise record.place.error(f'unknown field "{name}": did you mean "{meant}"?', rename_hint([name], meant))


@lru_cache(maxsize=256)
def _meant(name: str) -> str:
    """Return "key" or "value" if a name looks like a misspelling of that member, or else ""."""
    from difflib import get_close_matches  # most files have no unknown member

    return next(iter(get_close_matches(name[:_SHOWN_CHARS_MAX], ("key", "value"), cutoff=_ALIKE)), "")


def _process(record: _Map) -> int | str:
    """Return a map's process as a number or a name. Raise HistoryError if it is missing or neither."""
    if (value := _whole(record.known.get("process"))) is None:
        raise record.lacks("process")
    if type(value) is int and 0 <= value < _INTEGER_MAX:
        return value
    if type(value) is int and value > 0:
        raise record.place.error("the process number does not fit into 64 bits", "number the clients from 0")
    if isinstance(value, Keyword | Symbol):
        return str(to_json(value))
    if isinstance(value, str):
        return int(value) if _DIGITS.fullmatch(value) else value
    raise record.place.error(f"the process is {_shown(value)}, but must be a name or a non-negative integer")


def _whole(value: Any) -> Any:
    """Return 3 for 3.0, which pandas writes if a column has a gap; any other value unchanged."""
    return int(value) if type(value) is float and value.is_integer() else value


def _name(value: Any, place: FileLine) -> str:
    """Return an operation's name or an event's type as a string, however the file writes it."""
    if type(value) is Keyword or type(value) is Symbol:
        return str(value.name)
    if type(value) is str:
        return value
    if type(value) is int:  # the number of an enumeration, for --rename
        return str(value)
    raise place.error(
        f"{_shown(value)} is not valid as an operation name or an event type: "
        "expected a keyword, a string or an integer"
    )


def _index(record: _Map) -> int | None:
    value = _whole(record.known.get("index"))
    if value is None or (type(value) is int and -_INTEGER_MAX < value < _INTEGER_MAX):
        return value
    if type(value) is str and _DIGITS.fullmatch(value):
        return int(value)
    raise record.place.error(f"the index is {_shown(value)}, but must be a 64-bit integer")


def _shown(value: Any) -> str:
    return cut(json.dumps(to_json(value), ensure_ascii=False), _SHOWN_CHARS_MAX)
