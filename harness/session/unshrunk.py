"""Chooses the bugs of a session that still need a regression case. Pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import force_setattr, replace

from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.sightings import BugSighting, SightedBug, grouped

CASES: Final = "cases"
"""The folder for new cases, within that of a session."""


class Tried(msgspec.Struct, frozen=True, kw_only=True):
    """The result of shrinking one group of findings.

    Attributes:
        kinds: the kinds of its anomalies. The regression test is for the first kind.
        message, place: the log message and function of the first anomaly; see Bug.
        faults: the faults left after shrinking, such as "pause (the leader)"; empty if none or unknown.
        store: the folder of the run that was repeated.
        rates: sentences that say how often the anomaly was reproduced, or why that is unknown.
        test: the file of the regression test; "" if there is none.
        bug: the bug, with the faults that shrinking has left.
    """

    kinds: tuple[str, ...]
    message: str = ""
    place: str = ""
    faults: tuple[str, ...] = ()
    store: str
    rates: tuple[str, ...]
    test: str = ""
    bug: Bug = Bug()

    def __post_init__(self) -> None:
        if self.bug == Bug():  # a stored result may have only the kinds
            force_setattr(self, "bug", Bug(kinds=self.kinds))

    @classmethod
    def of(cls, group: SightedBug, rates: Sequence[str], test: str = "", faults: Sequence[str] = ()) -> Tried:
        """Build the shrinking result for a group of findings."""
        bug = group.bug
        return cls(
            kinds=bug.kinds,
            message=bug.cause or bug.message,
            place=bug.place,
            faults=tuple(faults),
            store=group.example.summary.store or "",
            rates=tuple(rates),
            test=test,
            bug=bug,
        )

    @property
    def title(self) -> str:
        """A one-line title, such as "stale read after pause, with lost update"."""
        others = f", with {', '.join(self.kinds[1:])}" if self.kinds[1:] else ""
        return f"{self.bug}{others}"

    def covers(self, sighting: BugSighting) -> bool:
        """Return whether an anomaly needs no shrinking of its own."""
        # The shrunk case may need other faults than those that seemed guilty in the run from which it came.
        is_origin = sighting.summary.store == self.store
        return (replace(self.bug, faults=(), requests=()) if is_origin else self.bug).explains(sighting.traits)


def groups(sightings: Sequence[BugSighting], tried: Sequence[Tried] = ()) -> list[SightedBug]:
    """Return the new bugs that have not been shrunk yet, the most frequent first."""
    new = [sighting for sighting in sightings if not sighting.known]
    return grouped([sighting for sighting in new if not any(result.covers(sighting) for result in tried)])
