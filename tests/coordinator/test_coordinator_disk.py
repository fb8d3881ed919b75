"""The coordinator's file: it keeps what was flushed through power cuts, and damage is never taken for a power cut."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.coordinator.bugs import BUGS
from kingslayer.coordinator.node import disk
from kingslayer.coordinator.node.disk import DamagedError, DiskWrite, NodeFile, WrongFileError
from kingslayer.coordinator.node.recovery import BLOCK, RECORDS_AT, identity, recover
from kingslayer.coordinator.raft.contract import Vote
from kingslayer.coordinator.raft.messages import LogEntry, Snapshot
from tests.seeds import examples

SECTOR = 512
"""Disks write a sector as a whole or not at all."""

Batch = Sequence[tuple[Vote | None, Sequence[LogEntry]]]
Known = tuple[Vote, list[LogEntry]]

BATCHES: Sequence[Batch] = (
    [(Vote(1, 2), ())],
    [(None, [LogEntry(1, 1, b""), LogEntry(1, 2, b"a" * 700)]), (None, [LogEntry(1, 3, b"b")])],
    [(None, [LogEntry(1, 4, b"c" * 37)])],
    [(Vote(2, None), [LogEntry(2, 3, b"d" * 500)]), (Vote(3, 1), ())],
    [(None, [LogEntry(3, 4, b"e" * 1500), LogEntry(3, 5, b"f" * 11)])],
)
"""Entries that cross sectors, begin in the middle of one, and replace others."""


def known(batches: Sequence[Batch]) -> Known:
    """Return what a node knows after these batches."""
    vote, entries = Vote(), list[LogEntry]()
    for new_vote, new_entries in (turn for batch in batches for turn in batch):
        vote = new_vote or vote
        for entry in new_entries:
            entries[entry.index - 1 :] = [entry]
    return vote, entries


def steps(batches: Sequence[Batch], before: Sequence[Batch] = ()) -> list[Known]:
    """Return what a node may know after a part of these batches, record by record."""
    records: list[Batch] = []
    for vote, entries in (turn for batch in batches for turn in batch):
        records += [[(vote, ())]] if vote else []
        records += [[(None, [entry])] for entry in entries]
    return [known([*before, *records[:count]]) for count in range(len(records) + 1)]


@pytest.fixture(scope="module", autouse=True)
def quick() -> Iterator[None]:
    """Let the file grow by a few blocks at once, and do not wait for the disk: no test cuts the real power."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(disk, "SPACE_BYTES", 4096)
        for name in ("fsync", "fdatasync"):
            patch.setattr(os, name, lambda file: None)
        yield


def opened(folder: Path, node: int = 1, kind: type[NodeFile] = NodeFile) -> NodeFile:
    return kind(folder, "test", node)


def release(one: NodeFile) -> None:
    """Close the files, as the end of the process does."""
    os.close(one._file)
    os.close(one._folder)


def reopened(folder: Path, kind: type[NodeFile] = NodeFile) -> Known:
    """Start with what is in a folder, and return what the node knows."""
    one = opened(folder, kind=kind)
    release(one)
    return one.recovered.saved.vote, list(one.recovered.saved.entries)


class Stored(NamedTuple):
    """A file as it was at each flush, and at last."""

    flushes: list[bytes]
    last: bytes


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Stored:
    """A file with all batches."""
    folder = tmp_path_factory.mktemp("stored")
    one = opened(folder)
    flushes = [one.path.read_bytes()]
    flush = os.fdatasync

    def noting(file: int) -> None:
        flush(file)
        flushes.append(one.path.read_bytes())

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fdatasync", noting)
        for batch in BATCHES:
            one.write([DiskWrite(*turn) for turn in batch])
    release(one)
    return Stored(flushes, one.path.read_bytes())


def put(folder: Path, data: bytes) -> Path:
    """Make a node's folder with this file."""
    folder.mkdir(exist_ok=True)
    (folder / "log").write_bytes(data)
    return folder


entry_lists = st.lists(st.binary(max_size=1200), max_size=4)
batch_lists = st.lists(
    st.lists(st.tuples(st.none() | st.integers(1, 5), entry_lists), min_size=1, max_size=3), max_size=5
)


@settings(max_examples=examples(50))
@given(batch_lists)
def test_everything_is_read_back(tmp_path_factory: pytest.TempPathFactory, drawn: list[Any]) -> None:
    """Votes and entries survive a restart, also several batches and restarts in between."""
    folder = tmp_path_factory.mktemp("disk")
    batches: list[Batch] = []
    for term, turns in enumerate(drawn, 1):
        batch, last = [], len(known(batches)[1])
        for voted_for, texts in turns:
            batch.append((Vote(term, voted_for), [LogEntry(term, last + at, text) for at, text in enumerate(texts, 1)]))
            last += len(texts)
        one = opened(folder)
        assert (one.recovered.saved.vote, one.recovered.saved.entries) == known(batches)
        one.write([DiskWrite(*turn) for turn in batch])
        release(one)
        batches.append(batch)
    assert reopened(folder) == known(batches)


def after_power_cut(stored: Stored, flushed: int, kept: int) -> bytes:
    """Return the file after so many flushes and a power cut during the next one.

    Args:
        kept: a bit for each sector: whether what was written to it later is there.
    """
    after = [*stored.flushes, stored.last][flushed + 1]
    before = stored.flushes[flushed].ljust(len(after), b"\0")
    places = range(0, len(after), SECTOR)
    return b"".join((after if kept >> at & 1 else before)[place : place + SECTOR] for at, place in enumerate(places))


def require_all_flushed(stored: Stored, flushed: int, kept: int) -> None:
    """Check that a node starts after a power cut, with all that was flushed and perhaps the first records after it."""
    found = recover(after_power_cut(stored, flushed, kept))
    NodeFile.check(found)
    assert (found.saved.vote, found.saved.entries) in steps(BATCHES[flushed : flushed + 1], BATCHES[:flushed])


def test_a_power_cut_takes_only_what_was_not_flushed(stored: Stored) -> None:
    """All that was flushed is there, whether one sector is lost, or all others, or all before it or after it."""
    for flushed, content in enumerate(stored.flushes):
        for at in range(len(content) // SECTOR + 1):
            for kept in (1 << at, ~(1 << at), (1 << at) - 1, -1 << at):
                require_all_flushed(stored, flushed, kept)


@given(st.integers(0, len(BATCHES)), st.integers(0))
def test_a_power_cut_may_keep_any_sectors(stored: Stored, flushed: int, kept: int) -> None:
    require_all_flushed(stored, flushed, kept)


def test_after_a_power_cut_a_node_goes_on(stored: Stored, tmp_path: Path) -> None:
    """What was torn does not come back, neither behind new records nor after another power cut."""
    for flushed in range(len(stored.flushes)):
        folder = put(tmp_path / str(flushed), after_power_cut(stored, flushed, int("10" * 50, 2)))
        one = opened(folder)
        found = one.recovered
        new = LogEntry(9, len(found.saved.entries) + 1, b"new")
        one.write([DiskWrite(Vote(9, 9), [new])])
        release(one)
        assert reopened(folder) == (Vote(9, 9), [*found.saved.entries, new])


def is_harmless(damaged: bytes) -> bool:
    """Say whether a damaged file is refused, or read as if it were whole."""
    try:
        identity(damaged)
        found = recover(damaged)
        NodeFile.check(found)
    except DamagedError:
        return True
    return (found.saved.vote, found.saved.entries) == known(BATCHES)


def test_a_flipped_bit_is_noticed_or_does_no_harm(stored: Stored) -> None:
    """A bit in any byte that was written, and in the first ones after it."""
    end = len(stored.last.rstrip(b"\0")) + 64
    for at in (*range(64), *range(BLOCK, BLOCK + 64), *range(RECORDS_AT, end)):
        damaged = bytearray(stored.last)
        damaged[at] ^= 1 << at % 8
        assert is_harmless(bytes(damaged)), at


def test_a_lost_or_misplaced_block_is_noticed(stored: Stored) -> None:
    """A block of any size has zeros, or an older content, or that of another place."""
    whole = stored.last
    blocks = {size: [whole[at : at + size] for at in range(0, len(whole), size)] for size in (SECTOR, BLOCK)}
    for size, contents in blocks.items():
        for at in range(0, len(whole), size):
            older = [version.ljust(len(whole), b"\0")[at : at + size] for version in stored.flushes]
            for other in {bytes(size), *contents, *older}:
                damaged = whole[:at] + other + whole[at + size :]
                assert is_harmless(damaged[: len(whole)]), (size, at)


def test_a_shortened_file_is_noticed(stored: Stored) -> None:
    """A file of any length: the node starts only if all that was written is still there."""
    for length in range(0, len(stored.last.rstrip(b"\0")) + 64, 8):
        assert is_harmless(stored.last[:length]), length


def test_the_bug_takes_damage_for_the_end(stored: Stored, tmp_path: Path, wording) -> None:
    """With `damage-taken-for-the-end`, a node starts and has forgotten votes and entries. A correct one refuses."""
    damaged = bytearray(stored.last)
    damaged[RECORDS_AT + 100] ^= 1
    with wording.raises(DamagedError):
        opened(put(tmp_path / "correct", bytes(damaged)))
    assert reopened(put(tmp_path / "wrong", bytes(damaged)), BUGS["damage-taken-for-the-end"].parts.disk) == (
        Vote(1, 2),
        [LogEntry(1, 1, b"")],
    )


def test_what_a_failed_flush_left_is_flushed_before_it_counts(
    stored: Stored, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a failed flush the memory may have what the disk lacks. A restart writes and flushes it again."""
    one = opened(put(tmp_path, stored.last))

    def fail(file: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    new = LogEntry(4, 6, b"never flushed")
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", fail)
        with pytest.raises(OSError, match=f"Input/output error: '{one.path}'"):
            one.write([DiskWrite(None, [new])])
    release(one)
    written: list[bytes] = []
    real = os.pwrite

    def noting(file: int, data: bytes, at: int) -> int:
        written.append(bytes(data))
        return real(file, data, at)

    monkeypatch.setattr(os, "pwrite", noting)
    again = opened(tmp_path)
    assert again.recovered.saved.entries[-1] == new
    assert b"never flushed" in written[0]
    release(again)


def test_a_full_disk_takes_nothing(stored: Stored, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A write that finds no space fails with the name of the file, and everything before it is still there."""
    one = opened(put(tmp_path, stored.last))

    def full(*_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "posix_fallocate", full)
    with pytest.raises(OSError, match=f"No space left on device: '{one.path}'"):
        one.write([DiskWrite(None, [LogEntry(4, 6, bytes(100_000))])])
    release(one)
    assert reopened(tmp_path) == known(BATCHES)


def test_a_folder_serves_one_process_of_one_node(tmp_path: Path, wording) -> None:
    """A second process is refused while the first one runs, and so are other nodes and other clusters."""
    one = opened(tmp_path / "new" / "folder")
    with wording.raises(OSError, "folder"):
        opened(tmp_path / "new" / "folder")
    release(one)
    with wording.raises(WrongFileError, "node 1", "test", "node 2"):
        opened(tmp_path / "new" / "folder", node=2)


def test_a_snapshot_replaces_everything_before_it(stored: Stored, tmp_path: Path) -> None:
    """The new file has the snapshot, the vote, and the entries after it."""
    one = opened(put(tmp_path / "node", stored.last))
    snapshot, kept = Snapshot(3, 1000, b"the state"), [LogEntry(3, 1001, b"kept")]
    more = [LogEntry(3, 1002, b"more")]
    one.write(
        [DiskWrite(Vote(2, 1), [LogEntry(2, 6, b"old")]), DiskWrite(Vote(3, 2), kept, snapshot), DiskWrite(None, more)]
    )
    one.write([DiskWrite(None, [LogEntry(4, 1002, b"another")])])
    release(one)
    again = opened(tmp_path / "node")
    release(again)
    assert again.recovered.saved == (Vote(3, 2), [*kept, LogEntry(4, 1002, b"another")], snapshot)


def test_a_crash_while_a_snapshot_is_written_loses_nothing(
    stored: Stored, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until the new file takes the place of the old one, the old one counts."""
    one = opened(put(tmp_path, stored.last))

    def crash(*_: object) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", crash)
        with pytest.raises(OSError, match="Input/output error"):
            one.write([DiskWrite(Vote(9, 1), [], Snapshot(9, 9, b""))])
    release(one)
    assert reopened(tmp_path) == known(BATCHES)
