"""How much of a node's log is on its disk."""

from __future__ import annotations


class Stored:
    """What the disk has stored, and what is being written.

    Args:
        last: the last entry that is on the disk.
    """

    def __init__(self, last: int) -> None:
        self.last = last
        self._writing: list[int] = []  # for each write that is not on the disk yet, its last entry that is still valid

    def writes(self, last: int) -> None:
        """Note that entries up to this one are being written."""
        self._writing.append(last)

    def written(self) -> None:
        """Note that the oldest write is on the disk."""
        if (last := self._writing.pop(0)) > self.last:
            self.last = last

    def replaced_from(self, index: int) -> None:
        """Note that this entry and all after it are not on the disk any more, nor in what is being written."""
        if self.last >= index:
            self.last = index - 1
        if self._writing:
            self._writing = [min(last, index - 1) for last in self._writing]
