"""The restores from backups that a test has declared, and the eras into which they split its run."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from kingslayer.history.op import STEP, TEST, Op

RESTORING: Final = "restoring"
"""The key of the step in which the data goes back."""
BACKING_UP: Final = "backing_up"
"""The key of the step in which a backup is taken."""
BACKUP: Final = "backup"
"""The field of both steps that has the number of the backup. A restore may name none."""


class Restore(NamedTuple):
    """The events at which a restore began and was done. `done` is None if its steps have failed or never ended."""

    begun: Op
    done: Op | None


class Era(NamedTuple):
    """A part of a run in which the data does not go back. It lies between the events with these two indexes."""

    after: float
    before: float

    def has(self, events: Iterable[Op]) -> bool:
        """Return whether all these events belong to the era."""
        return all(self.after < op.index < self.before for op in events)


def restores_in(non_client_events: Iterable[Op]) -> list[Restore]:
    """Return the restores of a run. One that has failed lasts until a later one is done."""
    restores = []
    begun = None
    for op in non_client_events:
        if (op.process, op.f, op.key) != (TEST, STEP, RESTORING):
            continue
        if op.type == "invoke":
            begun = begun or op
        elif op.type == "ok" and begun:
            restores.append(Restore(begun, op))
            begun = None
    return [*restores, Restore(begun, None)] if begun else restores


def backup_of(restore: Restore, non_client_events: Iterable[Op]) -> Op | None:
    """Return the event at which the backup of a finished restore began; None if the restore names none."""
    number = restore.done.value.get(BACKUP) if restore.done else None
    begins = (
        op for op in non_client_events if (op.process, op.f, op.key, op.type) == (TEST, STEP, BACKING_UP, "invoke")
    )
    return next((op for op in begins if op.value[BACKUP] == number), None)


def eras_between(restores: Sequence[Restore]) -> list[Era]:
    """Return the eras of a run. Without a restore, the whole run is one."""
    afters = [-math.inf, *(restore.done.index for restore in restores if restore.done)]
    befores = [*(restore.begun.index for restore in restores), math.inf]
    return [Era(after, before) for after, before in zip(afters, befores, strict=False)]


def eras_in(non_client_events: Iterable[Op]) -> list[Era]:
    """Return the eras of the run with these events."""
    return eras_between(restores_in(non_client_events))
