"""What a node knows after a start: its file, read from the beginning.

The file begins with two records, each in a block of its own. They say whose it is, and up to where it was flushed. All
others follow one after the other. When the node has a new snapshot, a new file replaces the old one.

A power cut can tear what was written after the last flush. Nobody was promised anything about that, so it is dropped. A
bad record where the file was flushed is damage, and may have been promised: then the node must not start.

The length that was flushed is written after each flush, and reaches the disk with the next one. So one case looks like
a torn write: the power is cut right after a flush, and what this flush wrote is damaged as well.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.coordinator.node.records import ENTRY, FILE, FLUSHED, NO_RECORD, SNAPSHOT, VOTE, decode
from kingslayer.coordinator.raft.contract import Saved, Vote
from kingslayer.coordinator.raft.messages import LogEntry, Snapshot
from kingslayer.coordinator.raft.versions import NewerError

BLOCK: Final = 4096
FLUSHED_AT: Final = BLOCK
RECORDS_AT: Final = 2 * BLOCK


class DamagedError(Exception):
    """Something that was on the disk cannot be read any more."""


class Recovered(NamedTuple):
    """What was in a file.

    Attributes:
        saved: for Raft.
        end: the length of the file up to the first bad record.
        flushed: the length that was on the disk for certain.
        torn: how many bytes follow after `end`, without the zeros that end the file.
    """

    saved: Saved
    end: int
    flushed: int
    torn: int


def identity(buffer: bytes) -> tuple[int, int, bytes]:
    """Return whose file this is: the version of its format, the number of the node, and the name of the cluster.

    Raises:
        DamagedError: it is damaged.
    """
    return _single(buffer, 0, FILE)


def recover(buffer: bytes) -> Recovered:
    """Read a file up to the first bad record.

    Raises:
        DamagedError: its beginning is damaged.
        NewerError: it has a kind of record that this release does not know.
    """
    flushed, _, _ = _single(buffer, FLUSHED_AT, FLUSHED)
    vote = Vote()
    entries = list[LogEntry]()
    offset = RECORDS_AT
    snapshot: Snapshot | None = None
    while (found := decode(buffer, offset, place=offset)) is not NO_RECORD:
        kind, first, second, data, offset = found
        if kind == ENTRY:
            base = 0 if snapshot is None else snapshot.index
            # The numbers are the term and the index. The entry replaces all entries from its index on.
            entries[second - base - 1 :] = [LogEntry(first, second, data)]
        elif kind == VOTE:
            vote = Vote(first, second or None)
        elif kind == SNAPSHOT:
            snapshot = Snapshot(first, second, data)
        elif kind > SNAPSHOT:
            raise NewerError(f"the log file has a record of the unknown kind {kind}")
    return Recovered(Saved(vote, entries, snapshot), offset, flushed, max(0, _used(buffer) - offset))


def _used(buffer: bytes) -> int:
    """Return the length without the zeros at the end. There are megabytes of them, and `rstrip` alone is slow."""
    end = len(buffer)
    zeros = bytes(1 << 16)
    while buffer.endswith(zeros, 0, end):
        end -= len(zeros)
    return len(buffer[:end].rstrip(b"\0"))


def _single(buffer: bytes, place: int, kind: int) -> tuple[int, int, bytes]:
    """Return the two numbers and the data of the header record at `place`, which must have this kind."""
    found, first, second, data, _ = decode(buffer, place, place=place)
    if found != kind:
        raise DamagedError("the header of the log file is damaged")
    return first, second, data
