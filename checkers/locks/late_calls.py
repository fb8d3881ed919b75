"""What the late calls of former holders may do on a service that cannot tell its clients apart.

On such a service, a call that gives back a lock or a task too late ends the hold of whoever has it now. The call
*disturbs* that hold.

A disturbed hold no longer conflicts with later grants. Such a case is reported as a symptom, not as a bug.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Sequence
from itertools import accumulate

from kingslayer.checkers.excuses import Symptom, SymptomKind
from kingslayer.checkers.locks.hold import Hold, conflicts
from kingslayer.checkers.words import seconds
from kingslayer.history.history import NEVER_COMPLETES, RecordedOperation


class HoldDisturbance:
    """Sets `disturbed_ns` of each hold: the earliest time at which a former holder's late call may have ended it.

    Args:
        holds: the holds of one resource, in the order of their grants' invocations.
        fs: the operations that can disturb a hold, if not all can.
    """

    def __init__(self, holds: Sequence[Hold], fs: Collection[str] | None = None) -> None:
        self._holds = holds
        self._fs = fs
        self._begins = [hold.grant.begin_ns for hold in holds]
        # The running maximum is sorted, so a bisection finds the first hold that a call can reach.
        self._ends = [*accumulate(map(self._end_ns, holds), max)]

    @staticmethod
    def _end_ns(hold: Hold) -> int:
        """Return the time after which no late call matters to a hold."""
        # A completed task must never be granted again, but a late call may put it back at any time.
        if hold.completion:
            return NEVER_COMPLETES
        return min(hold.expiry_ns, hold.ending.end_ns if hold.ending else NEVER_COMPLETES)

    def symptoms(self, name_of: Callable[[RecordedOperation], str]) -> list[Symptom]:
        """Disturb the holds. Return a symptom for each conflict that only a call of unknown outcome explains."""
        calls = [call for hold in self._holds for call in (hold.late, *hold.retries) if call and self._disturbs(call)]
        symptoms = []
        for call in calls:
            if call.outcome != "info":
                self._disturb(call.begin_ns, call.end_ns)

        # A call of unknown outcome may take effect at any later time, but only once. Spend each on the first conflict.
        for call in sorted((call for call in calls if call.outcome == "info"), key=lambda call: call.begin_ns):
            pair = next(conflicts(self._holds), None)
            if pair is None:
                break
            first, second = pair
            end_ns = second.grant.end_ns
            if end_ns < call.begin_ns:  # neither this call nor a later one can explain the conflict
                break

            self._disturb(call.begin_ns, end_ns)
            seen = (
                f"{name_of(second.grant)} got what {name_of(first.grant)} had at {seconds(end_ns)[0]}, after a "
                f"{call.invocation.f} of unknown outcome"
            )
            symptoms.append(Symptom(seen, kinds=(SymptomKind.LATE_RELEASE,)))
        return symptoms

    def _disturbs(self, call: RecordedOperation) -> bool:
        return self._fs is None or call.invocation.f in self._fs

    def _disturb(self, begin_ns: int, end_ns: int) -> None:
        """Mark the holds that a late call between these times may have ended.

        The release of such a hold may thereby become late itself, and disturb further holds.
        """
        spans = [(begin_ns, end_ns)]
        while spans:
            begin_ns, end_ns = spans.pop()
            for hold in self._holds[bisect_left(self._ends, begin_ns) : bisect_right(self._begins, end_ns)]:
                was_late = hold.late
                hold.disturbed_ns = min(hold.disturbed_ns, begin_ns)
                if hold.late and not was_late and self._disturbs(hold.late):
                    spans.append((hold.late.begin_ns, hold.late.end_ns))
