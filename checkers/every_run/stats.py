"""The checker of successes: a run in which hardly anything succeeded proves nothing.

`history.columns` has one row for each operation: its name `f` as an index into `fs`, its outcome, and the positions of
its events `invoke` and `complete`. The process INITIAL is no client: it stands for the data from before the history.
Histories from Jepsen write names with a colon, as in ":r".
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any, Final, SupportsInt

import numpy as np

from kingslayer.checkers.imposed import imposed_on
from kingslayer.history.causes import Cause
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import FAIL, NEVER_COMPLETES, OK, History
from kingslayer.history.op import GIVES, INITIAL, freeze
from kingslayer.history.unexpected import exceptions
from kingslayer.history.verdict import OpCounts, Verdict

OK_MIN: Final = 10
"""The fewest successes for a verdict. It only rules out runs in which next to nothing worked."""
_READS: Final = ("r", "read", "get")
_WRITES: Final = ("w", "write", "append", "put", "delete", "send")
ERRORS_MAX: Final = 10_000
"""This many operations are searched for the most frequent error."""

EXPIRED: Final = "this client does not believe that it still holds it"
"""The error of a holder that left out a write because its time to live was over. The service was not asked, so with a
short time to live a run is evidence although no such write succeeded."""


def op_table(history: History) -> dict[str, OpCounts]:
    """Return how the operations of each name ended, in order of appearance."""
    columns = history.columns
    return {f: history.counts(np.flatnonzero(columns.f == code)) for code, f in enumerate(columns.fs)}


def errors_without_fault(history: History) -> tuple[str, ...]:
    """Return a sentence for each operation that got errors before the first fault, with its most frequent error.

    Such an error is an unknown outcome, which no checker holds against the server. So the user has to see it.
    """
    first_fault_ns = min((fault.inject_ns for fault in imposed_on(history)), default=NEVER_COMPLETES)
    # Exceptions in the client's code get a message of their own.
    quoted_elsewhere = {raised.error for raised in exceptions(history)}
    errors: dict[str, Counter[str | None]] = defaultdict(Counter)

    for row in np.flatnonzero(history.columns.outcome != OK).tolist():
        operation = history.operation(row)
        if operation.begin_ns >= first_fault_ns:
            break
        end = operation.events[-1]
        is_unprovoked = end.time < first_fault_ns and failure_of(end) is Failure.ERROR
        if is_unprovoked and end.error not in quoted_elsewhere:
            errors[end.f][end.error] += 1

    sentences = []
    for f, counts in errors.items():
        commonest, _ = counts.most_common(1)[0]
        how_many = "an error" if counts.total() == 1 else f"{counts.total():,} errors"
        sentences.append(f"without any fault, {f} got {how_many}: {commonest}")
    return tuple(sentences)


def unread(history: History) -> str:
    """Return why the successes of a history say nothing about the data: nobody read it. Empty if they say something."""
    columns = history.columns
    ok_rows = np.flatnonzero((columns.outcome == OK) & (columns.process != INITIAL))
    # GIVES are the operations that only write. A transaction reads unless all its parts are writes.
    write_only_codes = [code for code, f in enumerate(columns.fs) if f in GIVES]
    may_read = ok_rows[~np.isin(columns.f[ok_rows], write_only_codes)]
    latest_first = may_read[np.argsort(-columns.complete[may_read])]
    last_read = next((row for row in latest_first if not all(_writes(history, row))), None)
    if last_read is None:
        names = " and ".join(f for code, f in enumerate(columns.fs) if np.any(columns.f[ok_rows] == code))
        reason = f"only {names} operations succeeded, and none that reads: nothing checked what became of the values"
        return reason if len(ok_rows) else ""

    write_codes = [code for code, f in enumerate(columns.fs) if f in (*GIVES, "txn", "cas")]
    may_write = np.flatnonzero(
        (columns.outcome != FAIL) & np.isin(columns.f, write_codes) & (columns.process != INITIAL)
    )
    first_write = next(
        (row for row in may_write if columns.fs[columns.f[row]] != "txn" or any(_writes(history, row))), None
    )
    if first_write is not None and columns.invoke[first_write] > columns.complete[last_read]:
        return "every read had ended before the first write began: nothing checked what became of the values"
    if first_write is not None and _reads_only_other_keys(history):
        return "no key was read after a write to it: nothing checked what became of the values"
    return ""


def _reads_only_other_keys(history: History) -> bool:
    """Return whether all that succeeded is plain reads and writes, and no read can have seen a write to its key.

    Any operation of an unknown form may have read something, so it makes the answer False.
    """
    columns = history.columns
    first_write: dict[Any, int] = {}
    last_read: dict[Any, int] = {}
    for row in np.flatnonzero((columns.outcome != FAIL) & (columns.process != INITIAL)).tolist():
        invocation = history.operation(row).invocation
        is_transaction = invocation.f == "txn" and isinstance(invocation.value, list)
        parts = invocation.value if is_transaction else [[invocation.f, None]]  # each begins with [f, key]
        for part in parts:
            if not isinstance(part, list | tuple) or len(part) < 2:
                return False
            f = str(part[0]).lstrip(":")
            key = freeze([invocation.key, part[1]])
            if f in _WRITES or f in GIVES:
                first_write.setdefault(key, columns.invoke[row])
            elif f not in _READS or (invocation.key is None and part[1] is None):  # it may read any key
                return False
            elif columns.outcome[row] == OK:
                last_read[key] = max(last_read.get(key, -1), columns.complete[row])
            may_have_seen_write = first_write.get(key, math.inf) < last_read.get(key, -1)
            if may_have_seen_write:
                return False
    return True


def _writes(history: History, row: SupportsInt) -> list[bool]:
    """Return for each part of a transaction whether it only writes, as ["w", "x", 1] does.

    An operation that is no transaction gives [False].
    """
    operation = history.operation(int(row))
    invocation = operation.invocation
    parts = (operation.answer or invocation).value if invocation.f == "txn" else None
    parts = invocation.value if isinstance(parts, dict) else parts  # a key space answers with a revision
    if not isinstance(parts, list | tuple):
        return [False]
    return [isinstance(part, list | tuple) and bool(part) and str(part[0]).lstrip(":") in _WRITES for part in parts]


class Stats:
    """Enough operations succeeded for a verdict to mean anything.

    Detects: a run in which hardly anything succeeded, in which one kind of operation never did, although clients tried
    it often, or in which nothing was read or written. Such a run is unknown, whatever the other checkers say, and never
    invalid. The runner reports it as an error, with `shortfall` as the reason.

    Cannot detect: anything about the values.

    Cost: one pass over the columns.

    Why it is sound: it accuses nobody. A history without successes keeps every promise, so a pass would be wrong.

    Args:
        min_ok: this many operations must succeed.
        min_ok_ratio: this share of the invoked operations must succeed, from 0 to 1.
        often: an operation that was invoked this many times must have succeeded once.
        knows_names: whether the name of an operation tells that it reads or writes. A user's `add` may do both.
    """

    name = "stats"

    def __init__(
        self, *, min_ok: int = OK_MIN, min_ok_ratio: float = 0.01, often: int = 50, knows_names: bool = True
    ) -> None:
        self._min_ok = min_ok
        self._min_ok_ratio = min_ok_ratio
        self._often = often
        self._knows_names = knows_names

    def check(self, history: History) -> Verdict:
        """Return valid, or unknown with one reason for each shortfall."""
        if reasons := self.shortfall(history):
            return Verdict(status="unknown", reasons=reasons, cause=Cause.TOO_FEW_OPERATIONS)
        return Verdict(status="valid", situations={"successes": history.counts().ok})

    def shortfall(self, history: History) -> tuple[str, ...]:
        """Return what is too little for a verdict, as sentences; nothing if the run has enough successes."""
        table = op_table(history)
        ok = sum(counts.ok for counts in table.values())
        invoked = sum(counts.invoke for counts in table.values())
        # An operation that fails with EXPIRED was left out by its client, so it need not ever succeed.
        reasons = [
            f"none of {counts.invoke:,} {f} operations succeeded "
            f"({counts.fail:,} failed, {counts.info:,} of unknown outcome){_common_error(history, [f])}"
            for f, counts in table.items()
            if counts.invoke >= self._often and not counts.ok and not _common_error(history, [f]).endswith(EXPIRED)
        ]

        share = f"{100 * ok / invoked:.2g} %" if invoked else ""
        # The reasons above already quote their errors.
        why = "" if reasons else _common_error(history, [*table])
        if ok < self._min_ok:
            reasons.insert(0, f"only {ok} of {invoked:,} operations succeeded, and a verdict needs {self._min_ok}{why}")
        elif ok < invoked * self._min_ok_ratio:
            needed = f"{100 * self._min_ok_ratio:g} %"
            reasons.insert(0, f"only {share} of {invoked:,} operations succeeded, and a verdict needs {needed}{why}")
        if not reasons and self._knows_names:
            reason = unread(history) or _unwritten(history, table)
            if reason:
                reasons.append(reason)
        return tuple(reasons)


def _unwritten(history: History, table: Mapping[str, OpCounts]) -> str:
    """Return why the reads of a history say nothing: all else failed. Empty if anything else may have happened.

    It applies only if plain writes (GIVES) were tried, and every operation other than a read certainly failed.
    """
    changes = {f: counts for f, counts in table.items() if f != "read" and counts.invoke}
    if changes.keys().isdisjoint(GIVES) or any(counts.fail < counts.invoke for counts in changes.values()):
        return ""
    why = _common_error(history, [*changes])
    return f"every {' and '.join(changes)} operation failed, so the reads had nothing to show{why}"


def _common_error(history: History, fs: Sequence[str]) -> str:
    """Return the most frequent error of these operations, as the end of a sentence; "" if there was none."""
    completions = (operation.completion for operation in islice(history.operations(fs), ERRORS_MAX))
    errors = Counter(completion.error for completion in completions if completion is not None and completion.error)
    return f"; the most frequent error was: {errors.most_common(1)[0][0]}" if errors else ""
