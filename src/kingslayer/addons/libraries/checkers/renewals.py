"""The checker of leases that renew themselves: a holder that no fault hit keeps what it has."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.addons.libraries.checkers.holders import GRANTS, holds_of
from kingslayer.addons.libraries.checkers.workers import name_of
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.locks.hold import Hold, conflicts
from kingslayer.checkers.locks.late_calls import HoldDisturbance
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Verdict

LONG_TIMEOUTS: Final = 4
"""A hold that lasts this many timeouts shows that its lease is renewed repeatedly."""
CALM_TIMEOUTS: Final = 2
"""For this many timeouts after a heal, a library may still be connecting again."""
LAPSES_MIN: Final = 2


@dataclass(frozen=True, slots=True)
class Renewal:
    """A worker keeps its lock or its task beyond the timeout, for as long as there is no fault.

    Detects: "not renewed": other workers got what a healthy holder still had, at least twice, and more often than
    holders kept it for LONG_TIMEOUTS.

    Cannot detect: a renewal that stops after a fault during the same hold, or after more than LONG_TIMEOUTS; one that
    fails only now and then, which is undecided.

    Cost: O(n log n), and one pass over the faults for each hold.

    Why it is sound: holds conflict as in OneHolder, except that a hold does not expire until the next fault or stall
    begins. Every fault counts, since a paused worker may block a database for all. A busy machine can starve one
    renewal without a stall of the harness, so a single lapse accuses nobody.

    Args:
        timeout_s: how long a hold lasts at least without a renewal.
        checks_owner: as in OneHolder.
    """

    timeout_s: float
    checks_owner: bool = False
    name = "renewal"

    def check(self, history: History) -> Verdict:
        """Report the first lapse. The verdict is unknown unless long holds were kept."""
        troubles = self._troubles(history)
        long_ns = LONG_TIMEOUTS * self.timeout_s * 1e9
        lapses: dict[int, Finding] = {}
        long_holds = 0
        for task, holds in holds_of(history, self.timeout_s).items():
            long_holds += sum(_is_kept(hold, holds, long_ns) for hold in holds)

            # A lease that renews itself does not expire before the next fault or stall.
            unrenewed_expiry_ns = {hold.grant.row: hold.expiry_ns for hold in holds}
            for hold in holds:
                trouble_begins_ns = (begin_ns for begin_ns, end_ns in troubles if end_ns >= hold.grant.begin_ns)
                hold.expiry_ns = max(hold.expiry_ns, min(trouble_begins_ns, default=NEVER_COMPLETES))
            if not self.checks_owner:
                # Called only for its side effect: it shortens the holds that late calls may have ended.
                HoldDisturbance(holds).symptoms(name_of)

            for first, second in conflicts(holds):
                if second.grant.end_ns >= unrenewed_expiry_ns[first.grant.row] and not first.completion_before(second):
                    lapses.setdefault(first.grant.row, self._finding(task, first, second))

        findings = sorted(lapses.values(), key=lambda finding: finding.seen_ns)
        if len(findings) >= LAPSES_MIN and len(findings) > long_holds:
            return verdict_of(self.name, findings[:1])

        doubt = "a busy machine can starve a single renewal"
        symptoms = [Symptom(finding.summary, doubt=doubt, cause=Cause.TOO_SLOW) for finding in findings]
        proved = f"{long_holds} holds were kept for {LONG_TIMEOUTS} timeouts."
        if not (long_holds or findings):
            reason = f"no hold was kept for {LONG_TIMEOUTS} timeouts, so renewals are not proved"
            return Verdict(status="unknown", reasons=(reason,), cause=Cause.TOO_FEW_OPERATIONS)
        return judged(self.name, history, symptoms, {"long_holds": long_holds}, proved=proved)

    def _troubles(self, history: History) -> list[tuple[int, int]]:
        """Return the times in which a renewal may fail."""
        calm_ns = int(CALM_TIMEOUTS * self.timeout_s * 1e9)
        faults = [(fault.inject_ns, (fault.end_ns or NEVER_COMPLETES) + calm_ns) for fault in history.faults]
        return faults + [(stall.begin_ns, stall.end_ns) for stall in stalls(history)]

    def _finding(self, task: str | None, first: Hold, second: Hold) -> Finding:
        """Return the anomaly of a hold that another worker took over, although its lease had to be renewed."""
        first_at, second_at = seconds(first.grant.end_ns, second.grant.end_ns)
        holder = name_of(first.grant)
        why = f"{holder} still had it, and there was no fault, so its lease of {self.timeout_s:g} s had to be renewed"
        noun_template = GRANTS[first.grant.invocation.f][1]
        what = noun_template.format(task)
        summary = f"{holder} got {what} at {first_at}, and {name_of(second.grant)} got it at {second_at}: {why}"
        events = events_of(*filter(None, (first.grant, first.ending, second.grant)))
        return Finding("not renewed", summary, events, task, wrong=second.grant, why=f"But {why}.")


def _is_kept(hold: Hold, holds: Sequence[Hold], long_ns: float) -> bool:
    """Return whether a worker had something for this long, and nobody else got it meanwhile."""
    begin_ns = hold.grant.end_ns
    end_ns = hold.ending.begin_ns if hold.ending else 0
    return end_ns - begin_ns >= long_ns and not any(begin_ns < other.grant.end_ns < end_ns for other in holds)
