"""Drains of queues: many removals in one operation."""

from __future__ import annotations

from collections import defaultdict

from msgspec.structs import replace

from kingslayer.checkers.models.model import unreadable
from kingslayer.checkers.words import DRAIN
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import Op


def expanded(history: History, puts: str, takes: str) -> History:
    """Return a history in which each `drain` is as many removals at the same time, all by the same process.

    An ok drain returns the list of what it took out, and found the queue empty in the end, which is one removal more. A
    drain of unknown outcome may have taken out everything. The invocations of the removals have the value DRAIN.

    Args:
        history: as it was recorded. It is returned as it is if it has no drain.
        puts, takes: the names of the operations that put one value in and take one out.

    Raises:
        HistoryError: an ok drain has no list.
    """
    if DRAIN not in history.columns.fs:
        return history
    drains = {operation.invoke: operation for operation in history.operations([DRAIN])}
    removals_max = sum(1 for _ in history.operations([puts]))
    events: list[Op] = []
    pending_ends: dict[int | str, list[list[Op]]] = defaultdict(list)
    for row, event in enumerate(history.events):
        if row in drains:
            count, ends = _removals(drains[row], takes, removals_max)
            events += [replace(event, f=takes, value=DRAIN)] * count
            pending_ends[event.process].append(ends)
        elif event.f == DRAIN and pending_ends[event.process]:
            events += pending_ends[event.process].pop(0)
        else:
            events.append(event)
    return history.rewritten(events)


def _removals(drain: RecordedOperation, takes: str, removals_max: int) -> tuple[int, list[Op]]:
    """Return the number of removals of a drain, and their completions if it has one."""
    end = drain.completion
    if end is None or end.type == "info":
        return removals_max, [] if end is None else [replace(end, f=takes, value=None)] * removals_max
    if end.type == "fail":
        return 0, []
    if not isinstance(end.value, list | tuple):
        raise unreadable(end, "a list of values")
    # The final None is the removal that found the queue empty.
    ends = [replace(end, f=takes, value=value) for value in (*end.value, None)]
    return len(ends), ends
