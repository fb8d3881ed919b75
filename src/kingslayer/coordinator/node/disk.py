"""The node's file: votes and entries, one after the other. recovery.py describes it."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.coordinator.node import system
from kingslayer.coordinator.node.records import ENTRY, FILE, FLUSHED, SNAPSHOT, VOTE, encode
from kingslayer.coordinator.node.recovery import (
    BLOCK,
    FLUSHED_AT,
    RECORDS_AT,
    DamagedError,
    Recovered,
    identity,
    recover,
)
from kingslayer.coordinator.raft.contract import Vote
from kingslayer.coordinator.raft.messages import LogEntry, Snapshot
from kingslayer.coordinator.raft.versions import FORMAT, require_known

SPACE_BYTES: Final = 8 << 20
"""The file grows by this much at once: a flush is slower if it also has to store a new length."""


class DiskWrite(NamedTuple):
    """What is to be written; see raft.contract.Effects."""

    vote: Vote | None
    entries: Sequence[LogEntry]
    snapshot: Snapshot | None = None


class WrongFileError(Exception):
    """The file belongs to another node or another cluster."""


class NodeFile:
    """The file of one node.

    Args:
        folder: where it is; it is created. No other process can use it meanwhile.
        cluster: the name of the cluster.
        node: the node's number.

    Attributes:
        recovered: what was in the file.

    Raises:
        OSError: the file cannot be used.
        DamagedError: it is damaged.
        WrongFileError: it is somebody else's.
        NewerError: a later release wrote it.
    """

    def __init__(self, folder: Path, cluster: str, node: int) -> None:
        self._folder = _own(folder)
        self.path = folder / "log"
        self._whose = encode(FILE, FORMAT, node, cluster.encode())
        if not self.path.exists():
            self._create(b"")
        self._file = system.open_file(self.path)
        buffer = self.path.read_bytes()
        self._require_own(buffer, cluster, node)
        found = recover(buffer)
        self.recovered = found
        self.check(found)
        if found.torn:
            os.ftruncate(self._file, found.end)  # else torn data could reappear after new records
            system.flush(self._file)
        self._space = os.fstat(self._file).st_size
        # After a failed flush, the page cache may have records that the disk lacks. So the records beyond the flushed
        # length are written again.
        self._end = min(found.flushed, found.end)
        self._append(buffer[self._end : found.end])

    @staticmethod
    def check(found: Recovered) -> None:
        """Require that all that was flushed is still there.

        Raises:
            DamagedError: it is not.
        """
        if found.end < found.flushed:
            raise DamagedError(
                f"the record at byte {found.end} of the log cannot be read, although it had been fsynced"
            )

    def write(self, batch: Sequence[DiskWrite]) -> None:
        """Write votes, entries and snapshots, and return when they are on the disk.

        Raises:
            OSError: they may not be. The node must end: what it believes to have stored may be wrong from now on.
        """
        # The last snapshot replaces all writes before it.
        for last in reversed(range(len(batch))):
            if batch[last].snapshot is not None:
                self._begin_anew(batch[last])
                batch = batch[last + 1 :]
                break
        if batch:
            self._append(_records(batch, self._end))

    def _begin_anew(self, write: DiskWrite) -> None:
        """Put a new file in the place of the old one, with a snapshot and what follows it."""
        records = _records([write], RECORDS_AT)
        try:
            os.close(self._file)  # Windows cannot replace an open file
            try:
                self._create(records)
            finally:
                self._file = system.open_file(self.path)
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(self.path)) from None
        self._end = RECORDS_AT + len(records)
        self._space = self._end

    def _append(self, data: bytes | bytearray) -> None:
        """Append data and fsync it. Then record the flushed length in the file's header."""
        end = self._end + len(data)
        try:
            if end > self._space:
                self._space = end + SPACE_BYTES
                system.reserve(self._file, self._end, self._space)
            self._put(data, self._end)
            self.flush(self._file)
            self._put(encode(FLUSHED, end, 0, place=FLUSHED_AT), FLUSHED_AT)
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(self.path)) from None
        self._end = end

    @staticmethod
    def flush(file: int) -> None:
        """Return when everything that was written is on the disk."""
        system.flush(file, data_only=True)

    def _put(self, data: bytes | bytearray, offset: int) -> None:
        """Write all of `data` at an offset, continuing after short writes."""
        written = system.write_at(self._file, data, offset)
        while written < len(data):
            written += system.write_at(self._file, memoryview(data)[written:], offset + written)

    def _create(self, records: bytes | bytearray) -> None:
        """Create the file in one step, so that it exists as a whole or not at all."""
        new = self.path.with_suffix(".new")
        with new.open("wb") as file:
            file.write(self._whose.ljust(BLOCK, b"\0"))
            file.write(encode(FLUSHED, RECORDS_AT + len(records), 0, place=FLUSHED_AT).ljust(BLOCK, b"\0"))
            file.write(records)
            file.flush()
            system.flush(file.fileno())
        new.replace(self.path)
        system.flush_names(self.path.parent)

    def _require_own(self, buffer: bytes, cluster: str, node: int) -> None:
        """Raise an error unless the file has a known format, and belongs to this node and cluster."""
        version, owner, name = identity(buffer)
        require_known(version, str(self.path))
        if (owner, name) != (node, cluster.encode()):
            raise WrongFileError(
                f"{self.path} belongs to node {owner} of the cluster {name.decode(errors='replace')!r}; "
                f"this is node {node} of {cluster!r}"
            )


def owner(folder: Path) -> int | None:
    """Return the number of the node whose file is in a folder; None if there is no file.

    Raises:
        OSError: it cannot be read.
        DamagedError: it is damaged.
    """
    path = folder / "log"
    if not path.exists():
        return None
    with path.open("rb") as file:
        _, node, _ = identity(file.read(BLOCK))
    return node


def _records(batch: Sequence[DiskWrite], place: int) -> bytearray:
    """Encode a batch as the records to write at the file offset `place`."""
    data = bytearray()
    for vote, entries, snapshot in batch:
        if snapshot is not None:
            data += encode(SNAPSHOT, *snapshot, place=place + len(data))
        if vote is not None:
            data += encode(VOTE, vote.term, vote.voted_for or 0, place=place + len(data))
        for entry in entries:
            data += encode(ENTRY, *entry, place=place + len(data))
    return data


def _own(folder: Path) -> int | None:
    """Create a folder where it is missing, and return the descriptor that locks it."""
    for missing in reversed([place for place in (folder, *folder.parents) if not place.exists()]):
        missing.mkdir(exist_ok=True)
        system.flush_names(missing.parent)
    return system.lock(folder)


__all__ = ["DamagedError", "DiskWrite", "NodeFile", "WrongFileError", "owner"]
