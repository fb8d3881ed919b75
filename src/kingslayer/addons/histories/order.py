"""Puts the events of another tool's file in order: by index, by time or by line."""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.records import INVOKE, Records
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
    by_index = lines if np.all(np.diff(records.number) > 0) else np.argsort(records.number, kind="stable")
    if np.all(records.number != MISSING) and np.all(np.diff(records.number[by_index]) > 0):
        order = by_index
        strict_order = by_index
        sorted_by = "index"
        if timed:
            order = _loosened(records, by_index, remarks)
    elif timed:
        strict_order = np.argsort(records.time, kind="stable")
        sorted_by = "time"
        shared = _shares_time(records, strict_order)
        tied = _ties(records) & ~shared
        # Where equal times leave the order open, invocations go first, so that the operations overlap.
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
        strict_order = lines
        sorted_by = ""
        remarks.append("the file has no times: the order of its lines counts")

    if sorted_by and np.any(strict_order != lines):
        remarks.append(f"the lines of the file were not in order, so the events were sorted by {sorted_by}")
    place = np.empty(count, np.int64)
    place[strict_order] = lines
    return order, place


def sort_by_start(records: Records, is_span: NDArray[np.bool_]) -> None:
    """Sort whole-operation records by start and then by end, which orders events with equal times correctly.

    Args:
        is_span: for each row, whether it comes from such a record. A completion directly follows its invocation.
    """
    rows = np.flatnonzero(is_span)
    is_call = records.type[rows] == INVOKE
    calls = np.flatnonzero(is_call)
    operation_of_row = np.cumsum(is_call) - 1
    start = records.time[rows[calls]]
    last_events = np.append(calls[1:], len(rows)) - 1
    end = records.time[rows[last_events]]
    process = records.process[rows[calls]]

    by_process = np.argsort(process, kind="stable")
    goes_back = (start[by_process][1:] < start[by_process][:-1]) & (np.diff(process[by_process]) == 0)
    is_newest_first = start[0] > start[-1] and np.all(start[1:] <= start[:-1])
    records.is_reordered = bool(is_newest_first or np.any(goes_back))

    order = np.append(np.flatnonzero(~is_span), rows[np.lexsort((end[operation_of_row], start[operation_of_row]))])
    if np.any(np.diff(order) < 0):
        records.select(order)


def _shares_time(records: Records, by_time: Rows) -> NDArray[np.bool_]:
    """Return for each row whether an event of another process has the same time. Its order is unknown then."""
    time = records.time[by_time]
    process = records.process[by_time]
    group_starts = np.flatnonzero(np.append(True, time[1:] != time[:-1]))
    has_one_process = np.minimum.reduceat(process, group_starts) == np.maximum.reduceat(process, group_starts)
    shares = np.empty(len(records), bool)
    shares[by_time] = np.repeat(~has_one_process, np.diff(np.append(group_starts, len(records))))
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
    is_call = (records.type[by_number] == INVOKE) & (process >= 0)
    latest_end = np.maximum.accumulate(np.where(is_call | (process < 0), MISSING, time))
    if not np.any(is_call & (latest_end > time)):
        return by_number

    place = np.arange(len(by_number))
    by_process = np.lexsort((place, process))
    has_previous = np.append(False, process[by_process][1:] == process[by_process][:-1])
    previous_place = np.full(len(place), -1)  # place of the last event of the same process
    previous_place[by_process[has_previous]] = by_process[np.flatnonzero(has_previous) - 1]

    # An invocation moves before the first completion with a later time, but never past an event of its own process.
    earliest_place = np.maximum(np.searchsorted(latest_end, time, side="right"), previous_place + 1)
    moved = is_call & (earliest_place < place)
    if np.any(moved):
        remarks.append(
            f"index and time disagree on the order of {np.count_nonzero(moved)} operations, "
            "so these count as simultaneous with the others"
        )
    order: Rows = by_number[np.lexsort((place, ~moved, np.where(moved, earliest_place, place)))]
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
    latest_start = np.maximum.accumulate(records.time[calls][by_end])
    ended_before = np.searchsorted(place[answers][by_end], place[calls])  # a count for each operation
    # Among the operations that precede this one by order, none may have begun after this one's end by time.
    contradicted = np.flatnonzero(
        (ended_before > 0) & (latest_start[np.maximum(ended_before, 1) - 1] > records.time[answers])
    )
    backwards = np.flatnonzero(records.time[calls] > records.time[answers])

    if len(backwards):
        row = int(answers[backwards[0]])
        reason = (
            f"this completion has an earlier time than its invocation in line {records.line(int(calls[backwards[0]]))}"
        )
        raise records.place(row).error(reason, "all times must come from the same clock: correct them or remove them")
    if len(contradicted):
        second = int(contradicted[0])
        latest_rank = np.argmax(records.time[calls][by_end[: ended_before[second]]])
        first = int(by_end[: ended_before[second]][latest_rank])
        reason = (
            f"the indexes say that this operation began after the one in line {records.line(int(calls[first]))} ended, "
            "but the times say that it ended before that one began"
        )
        raise records.place(int(calls[second])).error(reason, "remove the indexes or the times, whichever are wrong")
