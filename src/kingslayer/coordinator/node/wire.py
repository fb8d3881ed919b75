"""Messages between nodes as bytes: a length, the kind, the numbers of its fields, and its data if it has any."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple, final

from kingslayer.coordinator.node.messages import (
    Farewell,
    ForwardedWrites,
    Greeting,
    ReadReply,
    ReadRequest,
    Refusal,
    RequestMessage,
)
from kingslayer.coordinator.node.records import ENTRY, decode, encode
from kingslayer.coordinator.raft.messages import (
    AppendEntries,
    AppendReply,
    Install,
    LogEntry,
    Message,
    TakeOver,
    VoteReply,
    VoteRequest,
)

PeerMessage = Message | RequestMessage


@final
class SnapshotPiece(NamedTuple):
    """A part of a snapshot. The last part comes in the Install that follows on the same connection."""

    data: bytes


PIECE_BYTES: Final = 1 << 16
FRAME_BYTES_MAX: Final = 1 << 30
"""What is longer is not a message. One entry holds all requests that came during a flush, so it can be long."""
ENTRIES_BYTES_MAX: Final = 8 << 20
"""An AppendEntries ends with the entry that crosses this size. The leader notices, and sends the others."""

_HEAD: Final = struct.Struct("<IB")
"""The number of bytes after the length, and the kind."""
_LENGTH_BYTES: Final = 4
_KINDS: Final[tuple[type[PeerMessage | SnapshotPiece], ...]] = (
    VoteRequest, VoteReply, AppendEntries, AppendReply, Install, TakeOver, ForwardedWrites, Refusal, ReadRequest,
    ReadReply, Greeting, Farewell, SnapshotPiece,
)  # fmt: skip
_WITH_DATA: Final = (AppendEntries, ForwardedWrites, Install, SnapshotPiece)
_FIELDS: Final = {kind: f"{len(kind._fields) - (kind in _WITH_DATA)}Q" for kind in _KINDS}
_READERS: Final = [(kind, struct.Struct(f"<{_HEAD.size}x{_FIELDS[kind]}"), kind in _WITH_DATA) for kind in _KINDS]
_WRITERS: Final = {
    kind: (struct.Struct(_HEAD.format + _FIELDS[kind]).pack, numbers.size - _LENGTH_BYTES, number, has_data)
    for number, (kind, numbers, has_data) in enumerate(_READERS)
}


class MalformedError(Exception):
    """These bytes are not a message."""


def frame(message: PeerMessage | SnapshotPiece) -> bytes:
    """Return a message with its length before it."""
    pack, size, kind, has_data = _WRITERS[type(message)]
    if not has_data:
        return pack(size, kind, *message)
    last_field: Any = message[-1]
    data: bytes = last_field
    if type(message) is AppendEntries:
        data = _encoded(last_field) if last_field else b""
    return pack(size + len(data), kind, *message[:-1]) + data


def pieces(snapshot: Install) -> Iterator[bytes]:
    """Yield the frames of a snapshot, each with at most PIECE_BYTES of it (§5.1)."""
    # The last piece travels in the Install message itself, which an empty snapshot needs too.
    *starts, last = range(0, len(snapshot.data) or 1, PIECE_BYTES)
    for start in starts:
        yield frame(SnapshotPiece(snapshot.data[start : start + PIECE_BYTES]))
    yield frame(snapshot._replace(data=snapshot.data[last:]))


def take_message(received: bytearray) -> PeerMessage | SnapshotPiece | None:
    """Take the first frame from these bytes, and return its message; None if it is not complete yet.

    Raises:
        MalformedError: it is not a message.
    """
    if len(received) < _HEAD.size:
        return None
    kind_number: int
    length, kind_number = _HEAD.unpack_from(received)
    end = _LENGTH_BYTES + length
    # The frame must have a known kind, and be long enough for the header of that kind.
    if length > FRAME_BYTES_MAX or kind_number >= len(_READERS) or end < _READERS[kind_number][1].size:
        raise MalformedError("the peer sent data that is not a valid Raft message")
    if len(received) < end:
        return None

    kind, header, has_data = _READERS[kind_number]
    fields = header.unpack_from(received)
    if kind is AppendEntries:
        # The third field is the index of the entry that precedes these entries.
        fields += (_entries(bytes(received[header.size : end]), first=fields[2] + 1) if end > header.size else (),)
    elif has_data:
        fields += (bytes(received[header.size : end]),)
    del received[:end]  # a bytearray moves no data for this
    return tuple.__new__(kind, fields)  # twice as fast as kind(*fields)


def _encoded(entries: Sequence[LogEntry]) -> bytes:
    """Encode entries as records, and stop once their total size exceeds ENTRIES_BYTES_MAX."""
    if len(entries) == 1:
        return _record(entries[0])
    records = []
    size = 0
    for entry in entries:
        records.append(record := _record(entry))
        if (size := size + len(record)) > ENTRIES_BYTES_MAX:
            break
    return b"".join(records)


@lru_cache(maxsize=1)  # a leader sends its newest entry to each follower
def _record(entry: LogEntry) -> bytes:
    return encode(ENTRY, *entry)


def _entries(data: bytes, first: int) -> tuple[LogEntry, ...]:
    """Return the entries in these records. Their indexes must count up from `first`."""
    entries: list[LogEntry] = []
    offset = 0
    while offset < len(data):
        kind, term, index, text, offset = decode(data, offset)
        if kind != ENTRY or index != first + len(entries):
            raise MalformedError("the peer sent a damaged log entry")
        entries.append(LogEntry(term, index, text))
    return tuple(entries)
