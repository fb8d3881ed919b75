"""What scripts may ask of a queue, and the lines that they share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from kingslayer.primitives import tasks as promises
from kingslayer.promises.row import Promised

CLAIMS_MEANWHILE: Final = "any: claim meanwhile"
OBSERVE: Final = f"wait until settled | {CLAIMS_MEANWHILE}"
"""Shows whether the task has wrongly become free."""
COMES_BACK: Final = "any: claim until granted"


def claim(actor: str, arguments: str = "") -> str:
    """Return the line in which an actor gets the task."""
    return " ".join(filter(None, (f"{actor}: claim", arguments, "until granted")))


@dataclass(frozen=True)
class TaskOperations:
    """What a queue offers.

    Attributes:
        expires: an abandoned task comes back soon enough for a run to wait.
        repeatable: the reports that a worker may send about a claim that it has ended.
    """

    reports: list[str]
    promised: Promised
    expires: bool
    repeatable: list[str]

    @property
    def status(self) -> str:
        """The line that asks for the task's state; an empty one if the queue cannot tell."""
        return "any: status" if promises.STATUS in self.promised else ""

    @property
    def retries(self) -> bool:
        """Whether a failed task is tried again."""
        return promises.RETRY in self.promised

    @property
    def fenced(self) -> list[str]:
        """The reports that change nothing if a former worker sends them."""
        return [f for f in self.reports if self.promised.covers(promises.FENCED_REPORTS, f)]

    def each_report(self, actor: str, words: str = "") -> list[str]:
        """Return a line for each report of an actor. The heartbeat is first, because it ends no claim."""
        return [f"{actor}: {f} {words}".strip() for f in reversed(self.reports)]
