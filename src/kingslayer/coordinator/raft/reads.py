"""Linearizable reads without an entry in the log: ReadIndex (§6.4)."""

from __future__ import annotations

from typing import NamedTuple

Read = tuple[int, int]
"""The node that asks, and the number of its question."""


class _Round(NamedTuple):
    number: int
    index: int  # type: ignore[assignment]  # it hides a method of tuples that nobody needs
    reads: list[Read]


class UnconfirmedReads:
    """The reads that wait until their leader knows that it still leads.

    One round of heartbeats confirms all reads that came before it began. Reads that come meanwhile wait for the next.
    """

    def __init__(self) -> None:
        self.round = 0
        self._new: list[Read] = []
        self._rounds: list[_Round] = []

    def add(self, read: Read) -> None:
        """Add a read."""
        self._new.append(read)

    @property
    def needs_round(self) -> bool:
        """Whether to send heartbeats now: for new reads, when no other round is under way."""
        return bool(self._new) and not self._rounds

    @property
    def are_waiting(self) -> bool:
        """Whether reads wait for the answers to a round."""
        return bool(self._rounds)

    def start_round(self, commit: int | None) -> int:
        """Begin a round of heartbeats, and return its number.

        Args:
            commit: the leader's commit index. The new reads must see everything up to it. None: the leader may not know
                all committed entries yet, so the reads wait.
        """
        self.round += 1
        if self._new and commit is not None:
            self._rounds.append(_Round(self.round, commit, self._new))
            self._new = []
        return self.round

    def confirmed(self, answered: int) -> list[tuple[Read, int]]:
        """Return the reads that can be answered, each with the index that its node must have applied.

        Args:
            answered: the newest round that a majority has answered.
        """
        found = []
        while self._rounds and self._rounds[0].number <= answered:
            _, index, reads = self._rounds.pop(0)
            found += [(read, index) for read in reads]
        return found
