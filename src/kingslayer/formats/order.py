"""Puts the events of another tool's file in order: by index, by time or by line."""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from kingslayer._kernels.edn_scan import MISSING
from kingslayer.formats.records import INVOKE, Records
from kingslayer.history.columns import NEVER

Rows = NDArray[np.int64]

_MANY: Final = 10  # if more than one event in this many has the same time as another one, the result says so
_JOINED: Final = "if the file was joined from several logs, each event needs a time"


def ordered(records: Records, remarks: list[str]) -> tuple[Rows, Rows]:
    """Return the rows in the order of the events, and for each row its place among the events of its process.

    The order follows the index if each event has one of its own, otherwise the time, otherwise the line. Where it is
    not certain that one operation ended before another began, both overlap. That can hide an anomaly but never create
    one. So in the first result a process may begin an operation before its last one ended.

    Args:
        remarks: receives a sentence about anything that the file left open.

    Raises:
        HistoryError: an index comes twice, and there are no times.
    """
    count = len(records)
    lines = np.arange(count)
    timed = records.are_timed()
    by_number = lines if np.all(np.diff(records.number) > 0) else np.argsort(records.number, kind="stable")
    if np.all(records.number != MISSING) and np.all(np.diff(records.number[by_number]) > 0):
        order = by_number
        rank = by_number
        by = "index"
        if timed:
            order = _loosened(records, by_number, remarks)
    elif timed:
        rank = np.argsort(records.time, kind="stable")
        by = "time"
        shared = _shares_time(records, rank)
        tied = _ties(records) & ~shared
        order = np.lexsort((lines, (records.type != INVOKE) & (shared | tied), records.time))
        if np.any(tied):
            remarks.append("the lines are not in order, so operations of one process at the same time overlap")
        if _MANY * np.count_nonzero(shared) > count:
            remarks.append(
                f"{np.count_nonzero(shared)} events have the same time as an event of another process, so these count "
                "as simultaneous; with an index or a finer clock, more can be found"
            )
    else:
        if np.all(records.number != MISSING):
            _refuse_repeated_index(records)
        _refuse_some_times(records)
        order = lines
        rank = lines
        by = ""
        remarks.append("the file has no times: the order of its lines counts")
    if by and np.any(rank != lines):
        remarks.append(f"the lines of the file were not in order, so the events were sorted by {by}")
    place = np.empty(count, np.int64)
    place[rank] = lines
    return order, place


def sort_by_start(records: Records, is_span: NDArray[np.bool_]) -> None:
    """Sort the operations that were one record each by their start and end, which orders equal times correctly.

    Args:
        is_span: for each row, whether it is of such an operation. Its completion, if it has one, is the next row.
    """
    rows = np.flatnonzero(is_span)
    is_call = records.type[rows] == INVOKE
    calls = np.flatnonzero(is_call)
    operation = np.cumsum(is_call) - 1
    start = records.time[rows[calls]]
    end = records.time[rows[np.append(calls[1:], len(rows)) - 1]]
    process = records.process[rows[calls]]
    by_process = np.argsort(process, kind="stable")
    goes_back = (start[by_process][1:] < start[by_process][:-1]) & (np.diff(process[by_process]) == 0)
    is_newest_first = start[0] > start[-1] and np.all(start[1:] <= start[:-1])
    records.is_reordered = bool(is_newest_first or np.any(goes_back))
    order = np.append(np.flatnonzero(~is_span), rows[np.lexsort((end[operation], start[operation]))])
    if np.any(np.diff(order) < 0):
        records.select(order)


def _shares_time(records: Records, by_time: Rows) -> NDArray[np.bool_]:
    """Return for each row whether an event of another process has the same time. Its order is unknown then."""
    time = records.time[by_time]
    process = records.process[by_time]
    starts = np.flatnonzero(np.append(True, time[1:] != time[:-1]))
    alone = np.minimum.reduceat(process, starts) == np.maximum.reduceat(process, starts)
    shares = np.empty(len(records), bool)
    shares[by_time] = np.repeat(~alone, np.diff(np.append(starts, len(records))))
    return shares


def _ties(records: Records) -> NDArray[np.bool_]:
    """Return for each row whether several operations begin and end at its time, and the lines do not order them.

    A file that was sorted newest first may have such operations in either order, depending on the tool that sorted it.
    """
    tied = np.full(len(records), records.is_reordered)
    if records.is_reordered:
        for events in (records.type == INVOKE, records.type != INVOKE):
            times, counts = np.unique(records.time[events], return_counts=True)
            tied &= np.isin(records.time, times[counts > 1])
    return tied


def _loosened(records: Records, by_number: Rows, remarks: list[str]) -> Rows:
    """Return the order by index, but with each invocation before all completions that are later by their times.

    Some tools number both events of an operation when it ends. Then the times show that it overlaps others.
    """
    process = records.process[by_number]
    time = records.time[by_number]
    calls = (records.type[by_number] == INVOKE) & (process >= 0)
    latest = np.maximum.accumulate(np.where(calls | (process < 0), MISSING, time))  # end of an operation so far
    if not np.any(calls & (latest > time)):
        return by_number
    place = np.arange(len(by_number))
    by_process = np.lexsort((place, process))
    follows = np.append(False, process[by_process][1:] == process[by_process][:-1])
    before = np.full(len(place), -1)  # place of the last event of the same process
    before[by_process[follows]] = by_process[np.flatnonzero(follows) - 1]
    earliest = np.maximum(np.searchsorted(latest, time, side="right"), before + 1)
    moved = calls & (earliest < place)
    if np.any(moved):
        remarks.append(
            f"index and time disagree on the order of {np.count_nonzero(moved)} operations, "
            "so these count as simultaneous with the others"
        )
    order: Rows = by_number[np.lexsort((place, ~moved, np.where(moved, earliest, place)))]
    return order


def _refuse_repeated_index(records: Records) -> None:
    order = np.argsort(records.number, kind="stable")
    again = np.flatnonzero(np.diff(records.number[order]) == 0)
    first = order[again[0]]
    second = order[again[0] + 1]
    reason = f"this event has the same index, {records.number[second]}, as the event in line {records.line(int(first))}"
    raise records.place(second).error(reason, _JOINED)


def _refuse_some_times(records: Records) -> None:
    """Raise an error if only some events have times, and these contradict the order of the lines."""
    timed = records.time != MISSING
    times = records.time[timed & (records.process >= 0)]
    if np.any(times[1:] < times[:-1]):
        reason = (
            "the events cannot be ordered: this event has no time, and the events that have one are not in time order"
        )
        raise records.place(int(np.argmin(timed))).error(reason, _JOINED)


def refuse_contradiction(records: Records, place: Rows, invoked: Rows, completed: Rows) -> None:
    """Check that the order of events agrees with their times.

    Args:
        place: the position of each row in the order of the events.
        invoked, completed: rows of the operations; `completed` is NEVER for an operation without a completion.

    Raises:
        HistoryError: one operation ended before another began by their order, but it began after its end by the times.
    """
    ended = completed != NEVER
    if np.any(records.time == MISSING) or not np.any(ended):
        return
    calls = invoked[ended]
    answers = completed[ended]
    by_end = np.argsort(place[answers])
    latest = np.maximum.accumulate(records.time[calls][by_end])
    earlier = np.searchsorted(place[answers][by_end], place[calls])  # how many operations had ended before each
    bad = np.flatnonzero((earlier > 0) & (latest[np.maximum(earlier, 1) - 1] > records.time[answers]))
    back = np.flatnonzero(records.time[calls] > records.time[answers])
    if len(back):
        row = int(answers[back[0]])
        reason = f"this completion has an earlier time than its invocation in line {records.line(int(calls[back[0]]))}"
        raise records.place(row).error(reason, "all times must come from the same clock: correct them or remove them")
    if len(bad):
        second = int(bad[0])
        first = int(by_end[: earlier[second]][np.argmax(records.time[calls][by_end[: earlier[second]]])])
        reason = (
            f"the indexes say that this operation began after the one in line {records.line(int(calls[first]))} ended, "
            "but the times say that it ended before that one began"
        )
        raise records.place(int(calls[second])).error(reason, "remove the indexes or the times, whichever are wrong")
