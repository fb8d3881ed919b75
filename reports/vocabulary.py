"""The words for what was tested: a system on nodes, or a library or a job queue with its workers."""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.history.history import History
from kingslayer.history.op import FIND_LEADER, JOBS, RUN, WORKERS


class Vocabulary(NamedTuple):
    """The nouns of a report.

    Attributes:
        subject: what makes the promises.
        place: what the `node` of an event names.
        of_workers: whether a place is the caller itself, so that the numbers of processes tell a reader nothing.
        key: what the `key` of an event names.
    """

    subject: str
    place: str
    of_workers: bool
    key: str = "key"


OF_SYSTEM: Final = Vocabulary("system", "node", of_workers=False)
OF_LIBRARY: Final = Vocabulary("library", "worker", of_workers=True)
OF_JOBS: Final = Vocabulary("job queue", "worker", of_workers=True, key="job")


def vocabulary(history: History) -> Vocabulary:
    """Return the words for a history."""
    workers_event = next((op for op in history.non_client_events if (op.process, op.f) == (RUN, WORKERS)), None)
    if workers_event is None:
        return OF_SYSTEM
    if workers_event.value == JOBS:
        return OF_JOBS
    return OF_LIBRARY


def has_only_polls(history: History) -> bool:
    """Return whether the clients have done nothing but ask the nodes whether they lead."""
    names = (operation.invocation.f for operation in history.operations())
    return next(names, None) == FIND_LEADER and all(name == FIND_LEADER for name in names)
