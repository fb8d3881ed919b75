"""Bugs of the watches in memory."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.coordinator.machine.keys import KeyChange

MISHAP: Final = 0.05
"""How often a change goes wrong under the bugs watch-skips, watch-repeats and watch-reorders."""


class Skips(MemoryMachine):
    """Sometimes a watch leaves out a change."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        return [change for change in super().changes(start) if not self.sometimes(MISHAP)]


class RepeatsChanges(MemoryMachine):
    """Sometimes a watch delivers a change twice."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        changes = super().changes(start)
        return [
            change
            for original in changes
            for change in ([original, original] if self.sometimes(MISHAP) else [original])
        ]


class Reorders(MemoryMachine):
    """Sometimes a watch delivers a change after the next one."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        changes = list(super().changes(start))
        for at in range(1, len(changes)):
            if self.sometimes(MISHAP):
                changes[at - 1], changes[at] = changes[at], changes[at - 1]
        return changes


class StartsLate(MemoryMachine):
    """A watch from an old revision starts one revision too late."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        newest = self.keys.revision
        return super().changes(start + 1 if start < newest else start)


class StartsEarly(MemoryMachine):
    """A watch from an old revision starts one revision too early."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        early = start - 1 if self.keys.first < start <= self.keys.revision else start
        return super().changes(early)


class HidesDeletes(MemoryMachine):
    """Watches do not deliver deletions."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        return [change for change in super().changes(start) if change.text is not None]


class HidesCompaction(MemoryMachine):
    """A watch whose start is compacted begins later, without an error."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        return super().changes(max(start, self.keys.first))


class RefusesOld(MemoryMachine):
    """A watch from an old revision is refused as if the revision were compacted."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        newest = self.keys.revision
        if start < newest - 30:
            raise Definite("compacted", observed=newest)
        return super().changes(start)


class WithholdsNewest(MemoryMachine):
    """A watch delivers a change only after the next one was made."""

    def changes(self, start: int) -> Sequence[KeyChange]:
        return [change for change in super().changes(start) if change.revision < self.keys.revision]


class GoesOn(MemoryMachine):
    """A watch still delivers changes after it was cancelled."""

    def after_cancel(self, start: int) -> Sequence[KeyChange]:
        return self.changes(max(start, self.keys.revision))


WATCH_BUGS: Final = {
    "watch-skips": Skips,
    "watch-repeats": RepeatsChanges,
    "watch-reorders": Reorders,
    "watch-starts-late": StartsLate,
    "watch-starts-early": StartsEarly,
    "watch-hides-deletes": HidesDeletes,
    "watch-hides-compaction": HidesCompaction,
    "watch-refuses-old": RefusesOld,
    "watch-goes-on": GoesOn,
    "watch-withholds-newest": WithholdsNewest,
}
