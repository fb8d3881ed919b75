"""Reads the lines of history.jsonl. Most events are decoded only when a checker asks for them."""

from __future__ import annotations

import contextlib
import gc
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, overload

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer._kernels import scan, tokens
from kingslayer.api.errors import HistoryError
from kingslayer.history.columns import Columns, Numbers, renumbered
from kingslayer.history.op import Op

_DECODER: Final = msgspec.json.Decoder(Op)
_MALFORMED: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_CHUNK_BYTES: Final = 1 << 18  # decode_lines is four times slower on a whole large file at once
_CHUNK_LINES: Final = 2_000
_KEPT_LINES: Final = 1 << 19  # about 150 MB of events
_SINGLE_DECODE_COST: Final = 4  # decoding a line on its own is this many times slower than decoding it in bulk
_UNPARSED_DIVISOR: Final = 16  # decode all events if objects and long lists make up more than 1/16 of a file
_WORDS: Final = {tokens.NULL: None, tokens.FALSE: False, tokens.TRUE: True}


class LazyEvents(Sequence[Op]):
    """Events that are decoded on access. After many accesses, all events are decoded and kept.

    Args:
        count: number of events.
        others: int64[k], the places of the events that are not of clients.
    """

    def __init__(self, count: int, others: NDArray[np.int64]) -> None:
        self._count = count
        self._others = others
        self._asked = 0
        self._kept: list[Op] | None = None

    def decode(self, at: int) -> Op:
        """Return the event at a place, from 0 on."""
        raise NotImplementedError

    def decode_all(self) -> Iterator[Op]:
        """Yield all events, in order."""
        return map(self.decode, range(self._count))

    def __len__(self) -> int:
        return self._count

    @overload
    def __getitem__(self, at: int) -> Op: ...

    @overload
    def __getitem__(self, at: slice) -> list[Op]: ...

    def __getitem__(self, at: int | slice) -> Op | list[Op]:
        if self._kept is not None:
            return self._kept[at]
        if isinstance(at, slice):
            return [self[index] for index in range(*at.indices(len(self)))]
        if not -len(self) <= at < len(self):
            raise IndexError(at)
        at %= len(self)
        self._asked += 1
        if self._asked * _SINGLE_DECODE_COST > len(self) and len(self) <= _KEPT_LINES:
            self.keep()
        return self.decode(at)

    def __iter__(self) -> Iterator[Op]:
        kept = self.for_most()
        return self.decode_all() if kept is self else iter(kept)

    def for_most(self) -> Sequence[Op]:
        """Return the events in the form that is fastest for reading most of them: a list, unless there are too many."""
        if len(self) <= _KEPT_LINES:
            self.keep()
        return self if self._kept is None else self._kept

    def keep(self) -> None:
        """Decode all events now, and keep them."""
        if self._kept is None:
            with without_collections():
                self._kept = list(self.decode_all())

    def __eq__(self, other: object) -> bool:
        return list(self) == list(other) if isinstance(other, Sequence) else NotImplemented

    __hash__ = None  # type: ignore[assignment]  # as of any list

    def non_client_events(self) -> Iterator[Op]:
        """Yield the events of the nemesis, of the nodes and of the run itself, in order."""
        return map(self.decode, self._others.tolist())


def events_at(events: Sequence[Op], places: NDArray[np.int64]) -> list[Op]:
    """Return the events at many places of a history."""
    found = events.for_most() if isinstance(events, LazyEvents) else events
    return [*map(found.__getitem__, places.tolist())]


class Lines(LazyEvents):
    """The events of history.jsonl.

    Args:
        data: complete lines, each a valid event.
        starts: int64[n + 1], where each line begins, and where the last one ends.
        others: int64[k], the lines that are not of clients.
    """

    def __init__(self, data: bytes, starts: NDArray[np.int64], others: NDArray[np.int64]) -> None:
        super().__init__(len(starts) - 1, others)
        self._data = data
        self._starts = starts

    def longest(self) -> int:
        """Return the length of the longest line in bytes."""
        return int(np.diff(self._starts).max(initial=0))

    def decode(self, at: int) -> Op:
        """Return the event of one line."""
        return _DECODER.decode(self._data[self._starts[at] : self._starts[at + 1]])

    def decode_all(self) -> Iterator[Op]:
        """Yield all events, decoded in chunks.

        Raises:
            msgspec.DecodeError, UnicodeDecodeError, RecursionError: a line is not an event.
        """
        bounds = [*self._starts[:-1:_CHUNK_LINES].tolist(), int(self._starts[-1])]
        for begin, end in pairwise(bounds):
            yield from _DECODER.decode_lines(self._data[begin:end])


class _Values(Sequence[Any]):
    """The values that a scan numbered, in the order of their numbers."""

    def __init__(self, data: bytes, ids: Any) -> None:
        self._data = data
        self._kinds = np.array(ids.kinds[: ids.count], np.int8)
        self._ones = np.array(ids.ones[: ids.count], np.int64)
        self._twos = np.array(ids.twos[: ids.count], np.int64)
        self._unparsed = np.flatnonzero(self._kinds == tokens.OTHER)

    def spelled_bytes(self) -> int:
        """Return the total size of the values that the scan skipped without parsing them."""
        return int((self._twos[self._unparsed] - self._ones[self._unparsed]).sum())

    @cached_property
    def others(self) -> dict[int, Any]:
        """The values that the scan skipped without parsing them, decoded as one JSON list.

        The list is valid exactly if all values are: the brackets and quotes of each value are closed, and a value
        without brackets has no comma.

        Raises:
            msgspec.DecodeError, UnicodeDecodeError, RecursionError: a value is not JSON.
        """
        values: list[Any] = []
        total_bytes = np.cumsum(self._twos[self._unparsed] - self._ones[self._unparsed])
        chunk_starts = np.flatnonzero(np.diff(total_bytes // _CHUNK_BYTES)) + 1
        for rows in np.split(self._unparsed, chunk_starts):
            values += msgspec.json.decode(_listed(self._data, self._ones[rows], self._twos[rows]))
        return dict(zip(self._unparsed.tolist(), values, strict=True))

    def __len__(self) -> int:
        return len(self._kinds)

    def __iter__(self) -> Iterator[Any]:
        numbers = zip(self._kinds.tolist(), self._ones.tolist(), strict=True)
        return (payload if kind == tokens.INTEGER else self[at] for at, (kind, payload) in enumerate(numbers))

    def __getitem__(self, at: Any) -> Any:
        """Decode a value. Its two numbers hold an integer, the offsets of a text, or the ids of a pair's elements."""
        if isinstance(at, slice):
            return [self[index] for index in range(*at.indices(len(self)))]
        kind = int(self._kinds[at])
        first = int(self._ones[at])
        second = int(self._twos[at])
        if kind == tokens.INTEGER:
            return first
        if kind == tokens.TEXT:
            return self._data[first:second].decode("ascii")
        if kind == tokens.OTHER:
            return self.others[at]
        return [self[first], self[second]] if kind == tokens.PAIR else _WORDS[kind]


def _listed(data: bytes, begin: NDArray[np.int64], end: NDArray[np.int64]) -> bytes:
    """Return a JSON list of the values at these places. Each value has at least one more byte behind it."""
    # Copy each value with the byte after it, and then overwrite that byte with a comma.
    length = end - begin + 1
    ends = np.cumsum(length)
    places = np.arange(length.sum()) + np.repeat(begin - ends + length, length)
    text = np.frombuffer(data, np.uint8)[places]
    text[ends - 1] = ord(",")
    return b"[%s]" % text[:-1].tobytes()


def scanned(data: bytes, size: int, kernel: Any = scan) -> tuple[Lines, Columns] | None:
    """Read lines into columns, without decoding every event.

    If much of the file is objects and long lists, all events are decoded nevertheless: checkers of such values need
    them, and decoding the values twice would take longer.

    Args:
        data: the file.
        size: its first `size` bytes are complete lines.
        kernel: the compiled or the plain form of kingslayer._kernels.scan.

    Returns:
        None if the scan does not know a line, or if the events do not pair.
    """
    scanning = kernel.Scan(data, size)
    columns = scanning.read(data.count(b"\n", 0, size))
    if columns is None:
        return None
    lines = Lines(
        data, columns.pop("starts")[: scanning.events + 1], columns.pop("non_clients")[: scanning.non_client_count]
    )
    doubtful = columns.pop("doubtful")[: scanning.doubts]
    values = _Values(data, scanning.values)

    # Decode what the scan has not validated, so that a malformed line shows now.
    try:
        if any(type(op.process) is int for op in lines.non_client_events()):
            return None
        for at in doubtful.tolist():
            lines.decode(at)
        if values.spelled_bytes() * _UNPARSED_DIVISOR > size and len(lines) <= _KEPT_LINES:
            lines.keep()
        else:
            _ = values.others
    except _MALFORMED:
        return None

    columns = {name: column[: scanning.rows] for name, column in columns.items()}
    value_columns = {name: columns.pop(name) for name in ("value", "result", "observed", "old", "new")}

    def number() -> Numbers:
        numbers = Numbers(**value_columns, values=values)
        return renumbered(numbers) if values.others else numbers

    keys = _Values(data, scanning.keys)
    fs = tuple(_Values(data, scanning.fs))
    return lines, Columns(**columns, fs=fs, keys=keys, number=number)


@contextlib.contextmanager
def without_collections() -> Iterator[None]:
    """Switch the garbage collector off for a while. It would visit millions of new objects, none of them garbage."""
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()


def decoded(data: bytes, path: Path) -> list[Op]:
    """Return the events of complete lines.

    Raises:
        HistoryError: a line is malformed; the message names it.
    """
    events: list[Op] = []
    start = 0
    while start < len(data):
        stop = data.find(b"\n", start + _CHUNK_BYTES)
        stop = len(data) if stop < 0 else stop
        try:
            events += _DECODER.decode_lines(data[start:stop])
        except _MALFORMED:
            _raise_malformed(data, start, path)
        start = stop + 1
    return events


def is_event(line: bytes) -> bool:
    """Return whether a line is a complete event."""
    try:
        _DECODER.decode(line)
    except _MALFORMED:
        return False
    return True


def is_complete(line: bytes) -> bool:
    """Return whether a line without its newline is blank or a whole JSON value, which need not be an event."""
    try:
        return not line.strip() or msgspec.json.decode(line, type=msgspec.Raw) is not None
    except _MALFORMED:
        return False


def _raise_malformed(data: bytes, start: int, path: Path) -> None:
    """Raise HistoryError for the first malformed line from the offset `start` on."""
    first = data.count(b"\n", 0, start) + 1
    for number, line in enumerate(data[start:].split(b"\n"), first):
        try:
            if line.strip(b" \t\r"):  # the blanks of JSON; a form feed is none
                _DECODER.decode(line)
        except _MALFORMED as error:
            message = f"{path}:{number}: this line is not a valid history event: {error}"
            raise HistoryError(
                message, "`kingslayer docs events` shows the format; all earlier lines are intact"
            ) from error
    raise AssertionError("a chunk of the history failed to decode, although each of its lines decodes on its own")
