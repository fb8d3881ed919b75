"""The kind of an anomaly in which a client saw an old value of a register, although a newer one was there.

Several stories explain it, and the simplest one counts: the one that blames the fewest operations.

- *Stale read*: each read of the old value was wrong.
- *Lost update*: each write since the old one was lost. That needs fewer lost writes than wrong reads, and nobody may
  have seen one of these writes. A cas that replaces the old value is always a lost update: a cas changes the data.
- *Resurrected value*: the newer value was read before its write had succeeded. Afterwards only the old one was seen.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.linearizability.operations import Interval
from kingslayer.history.columns import ABSENT, FAIL, OK
from kingslayer.history.history import NEVER_COMPLETES, History

STALE: Final = "stale read"
LOST: Final = "lost update"
UNDONE: Final = "resurrected value"


class _Operations(NamedTuple):
    """The operations on one register that succeeded, or that saw a value.

    Attributes:
        wrote, saw: numbers of values in History.columns. ABSENT if there is none.
        invoke, ret: rows of events.
    """

    wrote: NDArray[Any]
    saw: NDArray[Any]
    invoke: NDArray[np.int64]
    ret: NDArray[np.int64]


def kind_of_old_value(history: History, newer: Interval, after: Interval) -> tuple[str, list[int]]:
    """Return the kind of an anomaly. If writes were lost, return also the invocations of all reads that prove it.

    Args:
        newer: the operation that wrote or saw the newer value.
        after: the operation that saw the old value, and began after `newer` had returned.
    """
    if after.op.f == "cas":
        return LOST, []

    ops = _on_key_of(history, after.row)
    reader_at, newer_at = (int(np.flatnonzero(ops.invoke == item.invoke)[0]) for item in (after, newer))
    old = ops.saw[reader_at]
    new = ops.saw[newer_at] if ops.wrote[newer_at] == ABSENT else ops.wrote[newer_at]
    saw_other = (ops.saw != old) & (ops.saw != ABSENT)
    is_new_acknowledged = np.any((ops.wrote == new) & (ops.ret < after.invoke))
    if not is_new_acknowledged:
        is_other_seen_later = np.any(saw_other & (ops.ret > after.complete))
        return STALE if is_other_seen_later else UNDONE, []

    # Compare the two explanations: the reads that would be stale, and the writes that would be lost.
    old_since = _origin(ops, old, newer.invoke)
    changed = (saw_other | (ops.wrote == old)) & (ops.invoke > newer.complete)
    old_until = ops.ret[changed].min(initial=NEVER_COMPLETES)
    stale_reads = (ops.saw == old) & (ops.invoke > newer.complete) & (ops.invoke < old_until)
    lost_writes = (ops.wrote != ABSENT) & (ops.wrote != old) & (ops.invoke > old_since)
    lost_writes &= ops.ret < ops.invoke[stale_reads].max(initial=-1)
    was_seen = np.any(np.isin(ops.saw, ops.wrote[lost_writes]) & (ops.ret > old_since))
    if was_seen or np.count_nonzero(stale_reads) <= np.count_nonzero(lost_writes):
        return STALE, []
    return LOST, ops.invoke[stale_reads].tolist()


def _origin(ops: _Operations, old: int, before: int) -> int:
    """Return the event row from which the register held `old`; -1 if no event before the row `before` shows it.

    That is the return of the last write of `old`, or else of the first operation that saw it.
    """
    written = ops.ret[(ops.wrote == old) & (ops.ret < before)]
    seen = ops.ret[(ops.saw == old) & (ops.ret < before)]
    if len(written):
        return int(written.max())
    return int(seen.min(initial=before)) if len(seen) else -1


def _on_key_of(history: History, row: int) -> _Operations:
    """Return the operations that succeeded or saw a value, on the key of the operation in this row."""
    columns = history.columns
    # Give each operation a code: 0 for a read, 1 for a write, 2 for a cas.
    f = np.array([{"write": 1, "cas": 2}.get(name, 0) for name in columns.fs], np.int8)[columns.f]
    known = (columns.outcome == OK) | ((columns.outcome == FAIL) & (columns.observed != ABSENT))
    rows = np.flatnonzero((columns.key == columns.key[row]) & known)
    f = f[rows]
    succeeded = columns.outcome[rows] == OK
    wrote = np.where(f == 1, columns.value[rows], np.where(f == 2, columns.new[rows], ABSENT))
    saw = np.where(f == 0, columns.result[rows], np.where(f == 2, columns.old[rows], ABSENT))
    return _Operations(
        np.where(succeeded, wrote, ABSENT),
        np.where(succeeded, saw, columns.observed[rows]),
        columns.invoke[rows],
        columns.complete[rows],
    )
