"""Bugs in the log."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.messages import LogEntry


class TailKept(RaftLog):
    """Reported for mofa (pull request 1151)."""

    def replace(self, entries: Sequence[LogEntry]) -> None:
        # The bug: old entries after the replaced ones stay in the log.
        self._entries[entries[0].index - 1 : entries[-1].index] = entries
        self.last = self.base + len(self._entries)


class AppendTruncates(RaftLog):
    """Reported for raftos (issue 26)."""

    def merge(self, entries: Sequence[LogEntry]) -> Sequence[LogEntry]:
        # The bug: matching entries are replaced too, so a delayed append cuts off newer entries.
        if entries:
            self.replace(entries)
        return entries
