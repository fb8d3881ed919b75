"""The events in a file of another tool, as columns. reading.py interprets them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Final, NamedTuple

import numpy as np
from msgspec import UNSET
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.api.errors import HistoryError
from kingslayer.formats.times import NUMBER
from kingslayer.history.columns import ABSENT, FAIL, INFO, NEVER, OK, Numbering
from kingslayer.history.op import is_no_client
from kingslayer.options.limits import cut
from kingslayer.text.quoting import command_line

HINT: Final = "`kingslayer docs history-files` shows what each format looks like"

INVOKE: Final = 3
"""The type of an invocation, beside OK, FAIL and INFO."""

TYPES: Final = {"ok": OK, "fail": FAIL, "info": INFO, "invoke": INVOKE}


class FileLine(NamedTuple):
    """A line of a file, for error messages."""

    path: str
    line: int

    def error(self, reason: str, hint: str = HINT) -> HistoryError:
        """Return an error that names the file, the line and the reason."""
        return HistoryError(f"{self.path}:{self.line}: {reason}", hint)


class ExtraFields(NamedTuple):
    """What an event had in the file besides its columns.

    Attributes:
        has_value: it had the member `value`, even if that was null.
        others: its unknown members that are not null, by name.
        marks: those of names.MARKS that are true.
    """

    has_value: bool
    others: Mapping[str, Any]
    marks: tuple[str, ...] = ()


class DistinctValues:
    """The distinct values in a file. A value's number is its place in `items`; number 0 is null.

    Args:
        items: the values, as JSON.
        first, second: int32[n], the numbers of both elements if a value is a list of two; otherwise ABSENT.
    """

    def __init__(self, items: list[Any], first: NDArray[np.int32], second: NDArray[np.int32]) -> None:
        self.items = items
        self.first = first
        self.second = second

    @classmethod
    def of(cls, numbering: Numbering) -> DistinctValues:
        """Return the values that `numbering` has numbered."""
        first = np.full(len(numbering.given), ABSENT, np.int32)
        second = first.copy()
        if numbering.pairs:
            ones, twos = zip(*numbering.pairs, strict=True)
            numbers = list(numbering.pairs.values())
            first[numbers] = ones
            second[numbers] = twos
        return cls(numbering.given, first, second)

    def add(self, items: Sequence[Any]) -> NDArray[np.int32]:
        """Add new values, and return their numbers."""
        start = len(self.items)
        self.items += items
        self.first = np.append(self.first, np.full(len(items), ABSENT, np.int32))
        self.second = np.append(self.second, np.full(len(items), ABSENT, np.int32))
        return np.arange(start, start + len(items), dtype=np.int32)

    def numbers_of(self, items: Iterable[Any]) -> dict[Any, int]:
        """Return the numbers of integers and strings, and add those that are new."""
        known = {item: number for number, item in enumerate(self.items) if type(item) in (int, str)}
        fresh = [item for item in dict.fromkeys(items) if item not in known]
        return known | dict(zip(fresh, self.add(fresh).tolist(), strict=True))


@dataclass(slots=True)
class Records:
    """The events of a file, one row for each, in the order of the file.

    Attributes:
        path: the path of the file, for error messages.
        process: int64[n], the number of a client, or -1 - k for the process `names[k]`.
        type: int8[n], OK, FAIL, INFO or INVOKE.
        f: int32[n], index into `fs`.
        value: int32[n], a number of `values`; 0 for an event without a value.
        key, observed, error: int32[n], a number of `values`; ABSENT for an event without this member.
        number, time: int64[n], index and time in ns; MISSING for an event without this member.
        names: the names of the processes that are not clients.
        fs: names of the operations.
        values: the distinct values.
        line: returns the line of a row, counted from 1.
        triple: the first row with a cas of the form [key old new], which `value` has as [key [old new]]; -1 if none.
        initial: how many of the last rows are not events of the file, but stand for initial values.
        members: returns the further members of a row.
        node: returns the node of a row; None if the event names none.
        has_spans: each operation was one record, with its start and its end.
        is_reordered: the operations of a file with spans were not listed in the order in which they happened.
        has_instants: each operation had one timestamp, which stands for its start and its end.
        has_types: the file states the type of each event. Otherwise an operation that ended counts as ok.
        outputs: by row, the answers of writes and of cas, whose `value` is their argument.
        value_names: what the file calls the argument and the answer of an operation.
        renamed: the fields that the user has renamed or excluded.
        fields: those that some record has, even as null.
        clients: by number, the names of the clients that have one.
        has_assumed_clients: a record named no process, so its file or its prefix stands for one.
        time_form: how the file writes times; see times.py.
        time_format: the value of --time-format.
        unit_ns: the factor by which its numbers were multiplied; 0 if their unit is unknown.
        has_durations: a field such as `ttl_s` is compared with the times, so their unit matters.
        has_fractions: a time has a fraction, which is all that suggests their unit.
        origin_ns: from when its dates count, since 1970.
        path_of: returns the file of a row, if there are several.
    """

    path: str
    process: NDArray[np.int64]
    type: NDArray[np.int8]
    f: NDArray[np.int32]
    value: NDArray[np.int32]
    key: NDArray[np.int32]
    observed: NDArray[np.int32]
    error: NDArray[np.int32]
    number: NDArray[np.int64]
    time: NDArray[np.int64]
    names: Sequence[str]
    fs: Sequence[str]
    values: DistinctValues
    line: Callable[[int], int]
    triple: int = -1
    initial: int = 0
    members: Callable[[int], ExtraFields] = lambda _: ExtraFields(has_value=True, others={})
    node: Callable[[int], str | None] = lambda _: None
    has_spans: bool = False
    is_reordered: bool = False
    has_instants: bool = False
    has_types: bool = True
    outputs: Mapping[int, Any] = field(default_factory=dict)
    value_names: tuple[str, str] = ("value", "value")
    renamed: Collection[str] = ()
    fields: Collection[str] = ()
    clients: Mapping[int, str] = field(default_factory=dict)
    has_assumed_clients: bool = False
    time_form: str = NUMBER
    time_format: str = ""
    unit_ns: int = 0
    has_durations: bool = False
    has_fractions: bool = False
    origin_ns: int = 0
    path_of: Callable[[int], str] = lambda _: ""

    def __len__(self) -> int:
        return len(self.process)

    def are_timed(self) -> bool:
        """Return whether the file has times: each event has one. Three or more single events must not all share it."""
        if np.any(self.time == MISSING):
            return False
        return self.has_spans or len(self) < 3 or bool(np.any(self.time != self.time[0]))

    def named(self, rows: NDArray[np.int64], *names: str) -> NDArray[np.bool_]:
        """Return which of some events are of an operation with one of these names."""
        chosen: NDArray[np.bool_] = np.array([f in names for f in self.fs] or [False])[self.f[rows]]
        return chosen

    def are_ok(self, completed: NDArray[np.int64]) -> NDArray[np.bool_]:
        """Return which operations succeeded, given the rows of their completions or NEVER."""
        ok: NDArray[np.bool_] = (completed != NEVER) & (self.type[completed] == OK)
        return ok

    def select(self, source: NDArray[np.int64]) -> None:
        """Replace the rows by the rows `source`, in which a row may come several times."""
        for name in ("process", "type", "f", "value", "key", "observed", "error", "number", "time"):
            setattr(self, name, getattr(self, name)[source])
        line = self.line
        members = self.members
        node = self.node
        old_row = source.item
        self.line = lambda row: line(old_row(row))
        self.members = lambda row: members(old_row(row))
        self.node = lambda row: node(old_row(row))
        if self.triple >= 0:
            self.triple = int(np.argmax(source == self.triple))
        if self.outputs:
            self.outputs = {row: self.outputs[was] for row, was in enumerate(source.tolist()) if was in self.outputs}

    def place(self, row: int) -> FileLine:
        """Return the place of a row in the file."""
        return FileLine(self.path_of(int(row)) or self.path, self.line(int(row)))


def nanoseconds(seconds: NDArray[Any], given: NDArray[np.bool_]) -> tuple[NDArray[np.int64], int]:
    """Return times with a fraction in ns, and their unit. They are seconds, or ms or µs if they are too large.

    Args:
        given: whether each event has a time.
    """
    largest = float(np.abs(seconds[given]).max())
    # Take the largest unit with which the times fit into the column.
    unit = next((unit for unit in (1e9, 1e6, 1e3) if largest * unit < -MISSING), 1.0)
    return np.where(given, np.round(np.where(given, seconds, 0.0) * unit), MISSING).astype(np.int64), int(unit)


class Collector:
    """Collects the events of a file one by one.

    Args:
        path: the path of the file, for messages.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._rows: list[tuple[int, int, int, int, int, int, int, int, int, int]] = []
        self._fractions: dict[int, float] = {}
        self._named: dict[str, list[int]] = {}
        self._triple = -1
        self._fs = Numbering()
        self._names = Numbering()
        self._values = Numbering(None)

    def add(
        self,
        line: int,
        process: int | str,
        kind: str,
        f: str,
        value: Any,
        *,
        key: Any = UNSET,
        observed: Any = UNSET,
        error: Any = None,
        number: int | None = None,
        time: int | float | None = None,
    ) -> None:
        """Add one event.

        Args:
            line: the line number of the event, counted from 1.
            process: its number or its name.
            kind: invoke, ok, fail or info.
            f: name of the operation; "" if there is none.
            value, key, observed, error: as JSON. UNSET if there is no such member; None for `error`.
            number: index of the event.
            time: the time of the event. If any time of the file has a fraction, all are in seconds, otherwise in ns.

        Raises:
            HistoryError: the type is unknown, or an operation has no name.
        """
        place = FileLine(self._path, line)
        if kind not in TYPES:
            rename = command_line(["--rename", f"{cut(kind)}=TYPE"])
            hint = f"say which of these it means with {rename}, where TYPE is one of the four"
            raise place.error(f"the event type {kind} is not invoke, ok, fail or info", hint)
        if isinstance(process, str) and is_no_client(process, f):
            process = -1 - self._names.number(process)
        elif not f:
            raise place.error("the operation has no name (:f)")
        elif isinstance(process, str):
            self._named.setdefault(process, []).append(len(self._rows))
            process = -1  # it gets its number when all others are known
        if f == "cas" and type(value) is list and len(value) == 3:
            value = [value[0], value[1:]]  # some tests write [key old new]
            self._triple = len(self._rows) if self._triple < 0 else self._triple
        if type(time) is float:
            self._fractions[len(self._rows)] = time
        value_of = self._values.number
        self._rows.append(
            (
                line,
                process,
                TYPES[kind],
                self._fs.number(f),
                value_of(value),
                ABSENT if key is UNSET else value_of(key),
                ABSENT if observed is UNSET else value_of(observed),
                ABSENT if error is None else value_of(error),
                MISSING if number is None else number,
                MISSING if type(time) is not int else time,
            )
        )

    def records(self) -> Records:
        """Return all events."""
        line, process, kind, f, value, key, observed, error, number, time = (
            np.array(self._rows, np.int64).reshape(-1, 10).T
        )
        unit_ns = 0
        if self._fractions:
            seconds = time.astype(float)
            seconds[[*self._fractions]] = [*self._fractions.values()]
            time, unit_ns = nanoseconds(seconds, seconds != MISSING)

        # Clients with a name get the lowest process numbers that are still free.
        taken = {*process.tolist()} if self._named else set()
        clients = dict(zip((number for number in count() if number not in taken), self._named, strict=False))
        for client, name in clients.items():
            process[self._named[name]] = client
        return Records(
            path=self._path,
            process=process,
            type=kind.astype(np.int8),
            f=f.astype(np.int32),
            value=value.astype(np.int32),
            key=key.astype(np.int32),
            observed=observed.astype(np.int32),
            error=error.astype(np.int32),
            number=number,
            time=time,
            names=self._names.given,
            fs=self._fs.given,
            values=DistinctValues.of(self._values),
            line=lambda row: int(line[row]),
            triple=self._triple,
            clients=clients,
            unit_ns=unit_ns,
            has_fractions=bool(self._fractions),
        )
