"""The log of one node, in memory."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from kingslayer.coordinator.raft.messages import LogEntry, Snapshot


class RaftLog:
    """The entries from some index on. Those before it are committed, and part of a snapshot.

    Args:
        entries: what was on the disk.
        base, base_term: the index and the term of the entry before the first one.

    Attributes:
        last: the index of the last entry; `base` if there is none.
    """

    def __init__(self, entries: Iterable[LogEntry] = (), base: int = 0, base_term: int = 0) -> None:
        self._entries = list(entries)
        self.base = base
        self._base_term = base_term
        self.last = base + len(self._entries)

    def term(self, index: int) -> int | None:
        """Return the term of an entry; 0 for index 0, and None if the entry was dropped or does not exist."""
        if self.base < index <= self.last:
            return self._entries[index - self.base - 1].term
        if index == self.base:
            return self._base_term
        if index == 0:
            return 0
        return None

    def matches(self, index: int, term: int) -> bool:
        """Say whether a leader's entry is in this log. What was dropped is committed, so every leader has it."""
        return index < self.base or self.term(index) == term

    def lacks(self, snapshot: Snapshot) -> bool:
        """Say whether entries of a leader's snapshot are missing in this log.

        If none is, the snapshot came late. Newer entries may follow in this log, and others count on them.
        """
        return not self.matches(snapshot.index, snapshot.term)

    @property
    def last_term(self) -> int:
        """The term of the last entry; 0 if there is none."""
        return self._entries[-1].term if self._entries else self._base_term

    def between(self, after: int, last: int) -> Sequence[LogEntry]:
        """Return the entries with `after` < index <= `last`, as far as they exist."""
        base = self.base
        return self._entries[after - base if after > base else 0 : last - base if last > base else 0]

    def add(self, entry: LogEntry) -> None:
        """Add an entry of this node as the leader."""
        self._entries.append(entry)
        self.last += 1

    def merge(self, entries: Sequence[LogEntry]) -> Sequence[LogEntry]:
        """Take over the leader's entries, whose predecessor matches; return those that are new (§3.5).

        An entry that is there already changes nothing: the message may be late, and newer entries may follow.
        """
        for position, entry in enumerate(entries):
            if entry.index > self.last or not self.matches(entry.index, entry.term):
                self.replace(entries[position:])
                return entries[position:]
        return ()

    def replace(self, entries: Sequence[LogEntry]) -> None:
        """Remove everything from the first of these entries on, and add them."""
        self._entries[entries[0].index - self.base - 1 :] = entries
        self.last = self.base + len(self._entries)

    def drop(self, index: int) -> None:
        """Drop the entries up to this one, which are committed."""
        term = self.term(index)
        assert term is not None, "this entry was dropped before"
        self._entries = self._entries[index - self.base :]
        self.base = index
        self._base_term = term

    def restart(self, base: int, base_term: int) -> None:
        """Drop everything, and go on after this entry."""
        self._entries = []
        self.base = base
        self._base_term = base_term
        self.last = base

    def last_before(self, index: int, term: int) -> int:
        """Return the last index up to `index` whose entry has at most this term; at least `base`.

        Two logs that differ after some entry can only match before it, so this skips whole terms (§3.5).
        """
        index = min(index, self.last)
        while index > self.base and self._entries[index - self.base - 1].term > term:
            index -= 1
        return index
