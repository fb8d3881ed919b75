"""The checkers of periodic jobs: each period fires once, however many schedulers there are.

One `submit` registers the job, and each `run` is a firing. If the job tells for which time it was due, the name of the
run is that of the job, DUE and that time in seconds.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple

from kingslayer.addons.libraries.job_checkers.repeats import JOBS_MIN
from kingslayer.addons.libraries.job_checkers.runs import SUBMIT, runs_of
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.words import seconds
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import ENDED, WATCHED
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Verdict

DUE: Final = "@"
SPARE: Final = 3
"""This many firings may come beyond the whole periods: one at once, one on the boundary, and one a little early."""


class Firing(NamedTuple):
    """One run of the job, and the time for which it was due if it has told that."""

    operation: RecordedOperation
    worker: str
    due_s: float | None

    @property
    def at_ns(self) -> int:
        """When it began, at the latest."""
        return self.operation.begin_ns


@dataclass(frozen=True, slots=True)
class OncePerPeriod:
    """No period fires twice.

    Detects: "period fired twice": two firings were due within half a period. If the job does not tell when it was due:
    it has fired more often than there have been periods since its registration.

    Cannot detect: without due times, SPARE extra firings, and as many more as there were periods that did not fire.

    Cost: O(n log n).

    Why it is sound: due times come from the scheduler itself, so no delay matters. The count relies only on a job not
    running much before it is due. So schedulers may fire late, and may catch up on the periods of an outage.

    Args:
        period_s: the time from one firing to the next.
    """

    period_s: float
    name = "at most once"

    def check(self, history: History) -> Verdict:
        """Report the first period that fired twice. The verdict is unknown if the job hardly fired."""
        firings = _firings(history)
        if dated := _by_due(firings):
            findings = self._repeats(dated)
            proved = f"None of {len(dated):,} periods fired twice."
        else:
            submission = next(iter(history.operations([SUBMIT])), None)
            findings = self._surplus(firings, submission)
            proved = f"The job fired {len(firings):,} times, and never over {SPARE} times more than there were periods."
        first = min(findings, key=lambda finding: finding.seen_ns, default=None)
        return _judged(self.name, first, firings, proved)

    def _repeats(self, dated: Sequence[tuple[float, Firing]]) -> Iterator[Finding]:
        """Yield a finding for each two successive firings that were due within half a period."""
        for (due_s, earlier), (next_due_s, later) in pairwise(dated):
            if next_due_s - due_s < self.period_s / 2:
                first, second = sorted((earlier, later), key=lambda firing: firing.at_ns)
                at, again = seconds(first.at_ns, second.at_ns)
                summary = (
                    f"the job was due once at {due_s:.3f}, but {first.worker} began it at {at}, and {second.worker} "
                    f"began it again at {again}"
                )
                events = events_of(first.operation, second.operation)
                why = "But this period had already fired."
                yield Finding("period fired twice", summary, events, wrong=second.operation, why=why)

    def _surplus(self, firings: Sequence[Firing], submission: RecordedOperation | None) -> Iterator[Finding]:
        """Yield a finding for the first firing that exceeds the number of elapsed periods by more than SPARE."""
        for count, firing in enumerate(firings, 1):
            length_ns = firing.at_ns - (submission.begin_ns if submission else 0)
            periods = math.floor(length_ns / 1e9 * (1 + CLOCKS_AGREE) / self.period_s)
            if count > periods + SPARE:
                why = f"only {periods} whole periods of {self.period_s:g} s had passed since it was registered"
                summary = f"the job had fired {count} times by {seconds(firing.at_ns)[0]}, but {why}"
                recent = (firing.operation for firing in firings[max(0, count - 2 * SPARE) : count])
                events = events_of(*filter(None, [submission]), *recent)
                yield Finding("period fired twice", summary, events, wrong=firing.operation, why=f"But {why}.")
                return


@dataclass(frozen=True, slots=True)
class EveryPeriod:
    """Each period fires, as long as there is no fault.

    Detects: "missed period": in a time without faults, the job fired less often than periods passed, or a due time is
    missing between two others.

    Cannot detect: periods that are missed during a fault or within `wait_s` after it, which many schedulers skip on
    purpose. Without due times, fewer missed periods than fit into `wait_s`, and one more.

    Cost: O(n log n), and one pass over the firings for each fault.

    Why it is sound: only times without a fault, a stall or the end of a worker count, from the first firing on. A
    firing may be `wait_s` late, and a scheduler may need as long to take over. So a due time is missing only if all was
    calm from `wait_s` before the previous firing until `wait_s` after the next one.

    Args:
        period_s: the time from one firing to the next.
        wait_s: how late a firing may be, and how long a failover may take.
    """

    period_s: float
    wait_s: float
    name = "at least once"

    def check(self, history: History) -> Verdict:
        """Report the first missed period. The verdict is unknown unless the job fired after the last heal."""
        firings = _firings(history)
        calm_intervals = [*_calm(history, firings)]
        findings = [
            finding for begin_ns, end_ns in calm_intervals for finding in self._missed(firings, begin_ns, end_ns)
        ]
        healed_ns = max((fault.end_ns or NEVER_COMPLETES for fault in history.faults), default=0)
        if not findings and firings and firings[-1].at_ns < healed_ns:
            return Verdict(status="unknown", reasons=("the run ended before the job had fired after the last fault",))
        proved = f"The job fired {len(firings):,} times, and kept its pace whenever there was no fault."
        return _judged(self.name, findings[0] if findings else None, firings, proved)

    def _missed(self, firings: Sequence[Firing], begin_ns: int, end_ns: int) -> Iterator[Finding]:
        """Yield the findings of one fault-free interval: skipped due times, and then too few firings."""
        wait_ns = self.wait_s * 1e9
        inside = [firing for firing in firings if begin_ns < firing.at_ns <= end_ns]
        # Unless the interval begins with the first firing, a scheduler may need `wait_s` to take over.
        settled_ns = begin_ns if begin_ns == firings[0].at_ns else begin_ns + wait_ns
        for (due_s, earlier), (next_due_s, later) in pairwise(_by_due(firings)):
            is_calm = (
                settled_ns <= min(earlier.at_ns, later.at_ns) and max(earlier.at_ns, later.at_ns) <= end_ns - wait_ns
            )
            skips_a_period = next_due_s - due_s > 1.5 * self.period_s
            if is_calm and skips_a_period:
                why = f"the job that was due at {due_s + self.period_s:.3f} never began, although there was no fault"
                summary = f"the jobs that were due at {due_s:.3f} and {next_due_s:.3f} ran, but {why}"
                events = events_of(earlier.operation, later.operation)
                yield Finding("missed period", summary, events, wrong=later.operation, why=f"But {why}.")

        period_ns = self.period_s * 1e9 / (1 - CLOCKS_AGREE)
        times = [begin_ns, *(firing.at_ns for firing in inside), end_ns]
        start = 0  # the position in `times` since which the job has fallen furthest behind
        for end in range(1, len(times)):
            # Each whole period between the two times must have fired, except for one and those within `wait_s`.
            if (fired := end - start - 1) < (times[end] - times[start] - wait_ns) // period_ns - 1:
                yield self._behind(firings, times[start], times[end], fired)
                return
            is_ahead = times[end] - times[start] < (end - start) * period_ns
            start = end if is_ahead else start

    def _behind(self, firings: Sequence[Firing], begin_ns: int, end_ns: int, fired: int) -> Finding:
        """Return the anomaly of an interval in which the job fired too few times."""
        begin, end = seconds(begin_ns, end_ns)
        periods = int((end_ns - begin_ns) / 1e9 / self.period_s)
        why = f"from {begin} to {end}, without any fault, {periods} periods passed and the job fired {fired} times"
        before = [firing.operation for firing in firings if firing.at_ns <= begin_ns][-1:]
        after = [firing.operation for firing in firings if firing.at_ns >= end_ns][:1]
        return Finding("missed period", why, events_of(*before, *after), why=f"But {why}.", wrong=[*before, *after][-1])


def _firings(history: History) -> list[Firing]:
    """Return the firings in the order of their beginnings.

    Raises:
        HistoryError: a run is malformed.
    """
    firings = []
    for name, runs in runs_of(history).items():
        try:
            due_s = float(name.partition(DUE)[2]) if DUE in name else None
        except ValueError:
            raise history.malformed(
                runs[0].operation.invocation,
                f"in the key, {DUE} must be followed by the time at which the job is due, in seconds",
            ) from None
        firings += [Firing(run.operation, run.worker, due_s) for run in runs]
    return sorted(firings, key=lambda firing: firing.at_ns)


def _by_due(firings: Sequence[Firing]) -> list[tuple[float, Firing]]:
    """Return (due time, firing) for the firings that have a due time, sorted by that time."""
    return sorted(((firing.due_s, firing) for firing in firings if firing.due_s is not None), key=lambda pair: pair[0])


def _calm(history: History, firings: Sequence[Firing]) -> Iterator[tuple[int, int]]:
    """Yield the intervals without a fault, a stall or a worker's exit, from the first firing to the end of watching."""
    if not firings:
        return
    events = history.non_client_events
    end_ns = next((op.time for op in events if op.f == WATCHED), firings[-1].at_ns)
    troubles = [(fault.inject_ns, fault.end_ns or NEVER_COMPLETES) for fault in history.faults]
    troubles += [(stall.begin_ns, stall.end_ns) for stall in stalls(history)]
    troubles += [(op.time, op.time) for op in events if op.f == ENDED]
    since_ns = firings[0].at_ns
    for begin_ns, over_ns in [*sorted(troubles), (end_ns, end_ns)]:
        if since_ns < min(begin_ns, end_ns):
            yield since_ns, min(begin_ns, end_ns)
        since_ns = max(since_ns, over_ns)


def _judged(checker: str, finding: Finding | None, firings: Sequence[Firing], proved: str) -> Verdict:
    """Return the verdict. Without a finding, it is unknown if the job fired too few times."""
    if finding is None and len(firings) < JOBS_MIN:
        reason = f"the job fired only {len(firings)} times, and a verdict needs {JOBS_MIN}"
        return Verdict(status="unknown", reasons=(reason,), cause=Cause.TOO_FEW_OPERATIONS)
    return verdict_of(checker, filter(None, [finding]), proved=proved, situations={"firings": len(firings)})
