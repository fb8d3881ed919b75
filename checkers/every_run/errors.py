"""The checker of the optional promise that a healthy service answers without errors."""

from __future__ import annotations

from typing import Final

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.lifetimes import new_terms
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.stalls import stalls
from kingslayer.history.timeline import RECOVERY_NS
from kingslayer.history.unexpected import mistakes
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

KIND: Final = "error without a fault"
AFTER_FAULT_NS: Final = 10 * SECOND_NS
"""For so long after a heal, a request is still near the fault."""


class NoErrors:
    """Until the first fault, each request that gets an answer gets a yes or a no.

    Detects: "error without a fault": an answer such as status 500, an exception of a library, or a broken connection.

    Cannot detect: timeouts; errors that the description lists under `fail`; errors after the first fault, because a
    server's pool may keep a broken connection for any time.

    Cost: the number of operations times that of the disturbances.

    Why it is sound: the service has made this promise. The node had answered before, and no stall or election was near.
    """

    name = "errors"

    def check(self, history: History) -> Verdict:
        """Return the first error of each operation."""
        first_fault_ns = min((fault.inject_ns for fault in history.faults_and_restarts), default=NEVER_COMPLETES)
        disturbed = disturbed_rows(history)
        is_clients_mistake = mistakes(history)
        serving = set()
        answers = 0
        findings: dict[str, Finding] = {}
        for operation in history.operations():
            end = operation.events[-1]
            if operation.answer:
                serving.add(end.node)
            if end.time >= first_fault_ns or operation.row in disturbed or end.node not in serving:
                continue

            if operation.answer:
                answers += 1
            elif failure_of(end) is Failure.ERROR and not is_clients_mistake(end.error or ""):
                summary = f"`{end.f}` of {operation.who} got an error at {seconds(end.time)[0]}: {end.error}"
                findings.setdefault(end.f, Finding(KIND, summary, events_of(operation), end.key, wrong=operation))

        if findings:
            return verdict_of(self.name, [*findings.values()])
        if not answers:
            return verdict_of(self.name, (), checks=[checks.gap(self.name, "no answer came in an undisturbed time")])
        return verdict_of(self.name, (), checks=[checks.passed(self.name, undisturbed_answers=answers)])


def disturbed_periods(history: History) -> list[tuple[int, int]]:
    """Return when each fault, stall or election began, and when its effects were over."""
    periods = [
        (fault.inject_ns, (fault.end_ns or NEVER_COMPLETES) + AFTER_FAULT_NS) for fault in history.faults_and_restarts
    ]
    periods += [(stall.begin_ns, stall.end_ns + RECOVERY_NS) for stall in stalls(history)]
    periods += [(time_ns - RECOVERY_NS, time_ns + RECOVERY_NS) for time_ns in new_terms(history)]
    if history.faults_and_restarts:  # a scenario pauses the leader just before the history begins
        periods.append((0, RECOVERY_NS))
    return periods


def disturbed_rows(history: History) -> set[int]:
    """Return the operations that a fault, a stall or an election may have disturbed."""
    periods = disturbed_periods(history)
    rows = set()
    last_sent_ns: dict[str, int] = {}
    for operation in history.operations() if periods else ():
        # A client notices only at its next request that its idle connection has broken.
        since_ns = last_sent_ns.get(operation.who, operation.begin_ns)
        last_sent_ns[operation.who] = operation.begin_ns
        end_ns = operation.events[-1].time
        if any(begin_ns <= end_ns and since_ns <= over_ns for begin_ns, over_ns in periods):
            rows.add(operation.row)
    return rows
