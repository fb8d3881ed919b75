"""Reads a file that has only completions, as Elle's examples have.

Nobody knows when its operations began. So each invocation is put as early as possible: right after the completion
before it in its process.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.records import INVOKE, Records
from kingslayer.history.columns import ABSENT

_HINT: Final = (
    "record the invocations too, "
    "or give each operation a `start` and an `end` (use --rename if they have other names). "
    "For transactions, you can choose a level that ignores real-time order, such as --consistency serializable"
)

Rows = NDArray[np.int64]


def has_only_completions(records: Records) -> bool:
    """Return whether clients complete operations, but never invoke one."""
    of_clients = records.type[records.process >= 0]
    return bool(len(of_clients)) and not np.any(of_clients == INVOKE)


def add_invocations(
    records: Records, place: Rows, needs_real_time: bool, remarks: list[str]
) -> tuple[Rows, Rows, Rows]:
    """Append an invocation for each completion.

    Args:
        place: the position of each row in the order of the events.
        needs_real_time: the check asks which operations overlap.
        remarks: receives a sentence.

    Returns:
        All rows in order, the rows of the invocations, and those of their completions.

    Raises:
        HistoryError: the check needs real time.
    """
    order = np.argsort(place)
    completed = order[records.process[order] >= 0]
    if needs_real_time:
        reason = "the file has no invocations, but this check must know when each operation began"
        unknown_fields = ", ".join(f'"{name}"' for name in records.members(int(completed[0])).others)
        raise records.place(completed[0]).error(
            reason + (unknown_fields and f"; its unknown fields are {unknown_fields}"), _HINT
        )

    remarks.append("the file has only completions: invocations were added, and the events were numbered again")
    count = len(records)
    added = len(completed)
    records.select(np.append(np.arange(count), completed))
    records.type[count:] = INVOKE
    records.observed[count:] = ABSENT
    records.error[count:] = ABSENT
    records.time[:] = MISSING
    records.number[:] = MISSING

    by_process = completed[np.argsort(records.process[completed], kind="stable")]
    with_successor = np.flatnonzero(records.process[by_process][1:] == records.process[by_process][:-1])
    previous_place = np.full(count, -1)  # by completion: the place of the one before it in its process
    previous_place[by_process[with_successor + 1]] = place[by_process[with_successor]]
    # Existing events get the even places. An invocation gets the odd place after its process's previous completion.
    order = np.argsort(np.append(2 * place, 2 * previous_place[completed] + 1), kind="stable")
    return order, np.arange(count, count + added), completed
