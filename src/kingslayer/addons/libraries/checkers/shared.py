"""The checkers of locks that several workers may hold at once: semaphores and read-write locks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from kingslayer.addons.libraries.checkers.holders import HOLDS_MIN, holds_of
from kingslayer.addons.libraries.checkers.workers import name_of
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.locks.hold import Hold, conflicts
from kingslayer.checkers.words import seconds
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict

READ: Final = {"mode": "read"}
WRITE: Final = {"mode": "write"}
"""The values of `acquire` on a read-write lock."""


@dataclass(frozen=True, slots=True)
class AtMostHolders:
    """A semaphore has no more holders than permits.

    Detects: "too many holders".

    Cannot detect: grants of unknown outcome; without `checks_owner`, anything after the first late release.

    Cost: O(n log n + n k), with k holders at a time.

    Why it is sound: holds last as in OneHolder. Of some grants, one took effect last. If there are more of them than
    permits, one of the others must have ended before it returned. They are an anomaly only if no pair allows that.
    Without `checks_owner`, a late release may add a permit for good, so no hold is certain after it.

    Args:
        permits: how many workers may hold it at once.
        timeout_s, checks_owner: as in OneHolder.
    """

    permits: int
    timeout_s: float | None = None
    checks_owner: bool = False
    name = "semaphore"

    def check(self, history: History) -> Verdict:
        """Report the first grant that is one too many."""
        holds, remarks = _holds(history, self.timeout_s, self.checks_owner)
        times_full = 0
        for others, last in crowds(holds):
            if len(others) >= self.permits:
                return verdict_of(self.name, [self._finding(others[-self.permits :], last)])
            took_last_permit = len(others) + 1 == self.permits
            times_full += took_last_permit
        certain = _certain(holds)
        proved = f"In {len(certain):,} grants, no more than {self.permits} workers held the semaphore at once."
        return _passed(self.name, holds, {"grants": certain}, proved, remarks, grants_of_the_last_permit=times_full)

    def _finding(self, others: Sequence[Hold], last: Hold) -> Finding:
        names = " and ".join(name_of(hold.grant) for hold in others)
        why = f"all {self.permits} permits were taken: {names} had not given theirs back"
        why += "" if self.timeout_s is None else ", and none had expired"
        summary = f"{name_of(last.grant)} got the semaphore at {seconds(last.grant.end_ns)[0]}, but {why}"
        events = events_of(*(hold.grant for hold in (*others, last)), *filter(None, (hold.ending for hold in others)))
        return Finding("too many holders", summary, events, wrong=last.grant, why=f"But {why}.")


@dataclass(frozen=True, slots=True)
class ReadersOrWriter:
    """A writer holds a read-write lock alone.

    Detects: "writer not alone": a writer and another worker, reader or writer, hold the lock at once.

    Cannot detect: a writer that starves while readers take turns; and what AtMostHolders cannot.

    Cost: O(n log n + n k), with k readers at a time.

    Why it is sound: two holds conflict as in OneHolder, and two readers are allowed to. Without `checks_owner`, a late
    release may lower the count of readers for good, so no hold is certain after it.

    Args:
        timeout_s, checks_owner: as in OneHolder.
    """

    timeout_s: float | None = None
    checks_owner: bool = False
    name = "read-write lock"

    def check(self, history: History) -> Verdict:
        """Report the first conflict with a writer. The verdict is unknown unless readers and writers had turns."""
        holds, remarks = _holds(history, self.timeout_s, self.checks_owner)
        pairs = [*conflicts(holds)]
        if pair := next((pair for pair in pairs if not all(map(_reads, pair))), None):
            return verdict_of(self.name, [self._finding(*pair)])
        readers, writers = ([hold for hold in _certain(holds) if _reads(hold) == reads] for reads in (True, False))
        proved = f"Each of {len(writers):,} writers held the lock alone, among {len(readers):,} readers."
        return _passed(
            self.name,
            holds,
            {"grants for reading": readers, "grants for writing": writers},
            proved,
            remarks,
            overlapping_readers=len(pairs),
        )

    def _finding(self, first: Hold, second: Hold) -> Finding:
        first_at, second_at = seconds(first.grant.end_ns, second.grant.end_ns)
        first_mode, second_mode = ("reading" if _reads(hold) else "writing" for hold in (first, second))
        why = f"{name_of(first.grant)} had not given it back"
        why += "" if self.timeout_s is None else ", and it had not expired"
        summary = (
            f"{name_of(first.grant)} got the lock for {first_mode} at {first_at}, and "
            f"{name_of(second.grant)} got it for {second_mode} "
            f"at {second_at}: {why}"
        )
        events = events_of(*filter(None, (first.grant, first.ending, second.grant)))
        return Finding("writer not alone", summary, events, wrong=second.grant, why=f"But {why}.")


def crowds(holds: Sequence[Hold]) -> Iterator[tuple[Sequence[Hold], Hold]]:
    """Yield (others, hold) for each hold that began while other holds were still active."""
    # A conflict is a pair (earlier hold, later hold). Group the pairs by the later hold.
    for _, pairs in groupby(conflicts(holds), key=lambda pair: pair[1].grant.row):
        others, (last, *_) = zip(*pairs, strict=True)
        yield others, last


def _reads(hold: Hold) -> bool:
    """Return whether a hold of a read-write lock is a reader's."""
    return bool(hold.grant.invocation.value == READ)


def _holds(history: History, timeout_s: float | None, checks_owner: bool) -> tuple[list[Hold], list[str]]:
    """Return the holds and the remarks on them.

    Without `checks_owner`, no hold is certain after the first late release, and a remark says so.
    """
    holds = holds_of(history, timeout_s).get(None, [])
    late_releases = (hold.late for hold in holds if hold.late and hold.late.outcome != "fail")
    late = min(late_releases, key=lambda call: call.begin_ns, default=None)
    if checks_owner or late is None:
        return holds, []
    for hold in holds:
        hold.disturbed_ns = late.begin_ns
    return holds, [
        f"nothing was checked after {seconds(late.begin_ns)[0]}, because a release of {name_of(late)} may have come "
        "after its expiry: if that can do no harm, give checks_owner=True"
    ]


def _certain(holds: Sequence[Hold]) -> list[Hold]:
    return [hold for hold in holds if hold.grant.end_ns < hold.until_ns]


def _passed(
    checker: str,
    all_holds: Sequence[Hold],
    evidence: dict[str, list[Hold]],
    proved: str,
    remarks: Sequence[str],
    **extra_counts: int,
) -> Verdict:
    """Return the verdict without an anomaly: unknown if most grants were not checked, or too few of some sort."""
    unchecked = sum(hold.grant.end_ns > hold.disturbed_ns for hold in all_holds)
    if 2 * unchecked > len(all_holds):
        return Verdict(status="unknown", reasons=tuple(remarks), cause=Cause.TOO_FEW_OPERATIONS)
    for what, holds in evidence.items():
        if len(holds) < HOLDS_MIN or len({hold.grant.who for hold in holds}) < 2:
            reason = f"only {len(holds)} {what} could be checked, and a verdict needs {HOLDS_MIN}, to 2 workers"
            return Verdict(status="unknown", reasons=(reason, *remarks), cause=Cause.TOO_FEW_OPERATIONS)
    situations = {what.replace(" ", "_"): len(holds) for what, holds in evidence.items()} | extra_counts
    return verdict_of(checker, (), proved=proved, reasons=remarks, situations=situations)
