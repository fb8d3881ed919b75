"""Counts the answers that a wrong server would have given differently. Checkers report them in their verdicts."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import accumulate
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.history.columns import OK, Columns
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import FINAL_READ, GIVES, freeze

READS_AFTER_A_WRITE: Final = "reads_after_a_write"
_ONLY_READ: Final = ("read", "get", FINAL_READ)
_ONLY_WRITE: Final = (*GIVES, "transfer")


def reads_after_writes(history: History) -> dict[str, int]:
    """Count the answers that tell something about a key, to operations that began after a change of that key.

    An operation such as `cas` or `dequeue` both reads and changes.
    """
    columns = history.columns
    reads = (columns.outcome == OK) & ~named(columns, _ONLY_WRITE)
    changes = (columns.outcome == OK) & ~named(columns, _ONLY_READ)
    return {READS_AFTER_A_WRITE: count_after(columns.key, columns.invoke, columns.complete, reads, changes)}


def count_after(
    key: NDArray[Any], invoke: NDArray[Any], complete: NDArray[Any], reads: NDArray[Any], changes: NDArray[Any]
) -> int:
    """Count the `reads` that were invoked after one of the `changes` of their key had completed. Both are masks."""
    first_change = np.full(int(key.max(initial=0)) + 1, NEVER_COMPLETES)
    np.minimum.at(first_change, key[changes], complete[changes])
    return int(np.count_nonzero(invoke[reads] > first_change[key[reads]]))


def named(columns: Columns, fs: Collection[str]) -> NDArray[np.bool_]:
    """Return the mask of the operations that have one of these names."""
    return np.array([f in fs for f in columns.fs], dtype=np.bool_)[columns.f]


def was_sent(request: RecordedOperation) -> bool:
    """Return False if a client reported that a request never left it, such as one for a lock that it holds."""
    return failure_of(request.events[-1]) is not Failure.NOT_SENT


def _was_answered_or_waited(request: RecordedOperation) -> bool:
    """Return False for an error that says nothing about the key, such as a follower's status 503."""
    return failure_of(request.events[-1]) in (None, Failure.REFUSED, Failure.TIMEOUT)


def contended(
    requests: Iterable[RecordedOperation], held: Iterable[tuple[Any, int, int]], *, by_key: bool = True
) -> int:
    """Count the requests that a server without exclusion would have granted while another client had their key.

    Such a request was open during a hold, and was refused, timed out or waited for the hold's end. A request that the
    network lost looks the same, so this count may be too high under faults.

    Args:
        held: (key, begin_ns, end_ns) of each certain hold.
        by_key: False if a request may get anything that is held, as a claim may get any task.
    """
    spans: dict[Any, list[tuple[int, int]]] = defaultdict(list)
    for key, begin_ns, end_ns in sorted(held, key=lambda span: span[1]):
        if begin_ns < end_ns:
            spans[freeze(key) if by_key else None].append((begin_ns, end_ns))

    # A request overlaps a hold if, of the holds that began before its end, the latest end is after its beginning.
    begins = {key: [begin_ns for begin_ns, _ in key_spans] for key, key_spans in spans.items()}
    latest_ends = {key: [*accumulate((end_ns for _, end_ns in key_spans), max)] for key, key_spans in spans.items()}
    count = 0
    for request in filter(_was_answered_or_waited, requests):
        key = freeze(request.invocation.key) if by_key else None
        begun = bisect_left(begins.get(key, ()), request.events[-1].time)
        if begun and latest_ends[key][begun - 1] > request.begin_ns:
            count += 1
    return count
