"""The words for what was tested: a system on nodes, or a library with its workers."""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.history import History
from kingslayer.op import RUN, WORKERS


class Vocabulary(NamedTuple):
    """The nouns of a report.

    Attributes:
        subject: what makes the promises.
        place: what the `node` of an event names.
        of_workers: whether a place is the caller itself, so that the numbers of processes tell a reader nothing.
    """

    subject: str
    place: str
    of_workers: bool


OF_SYSTEM: Final = Vocabulary("system", "node", of_workers=False)
OF_LIBRARY: Final = Vocabulary("library", "worker", of_workers=True)


def vocabulary(history: History) -> Vocabulary:
    """Return the words for a history."""
    return OF_LIBRARY if any((op.process, op.f) == (RUN, WORKERS) for op in history.non_client_events) else OF_SYSTEM
