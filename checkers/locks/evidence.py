"""The checker that each operation of a holder has worked. It also hands the holds to the readers of evidence."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter
from typing import Final

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.evidence.holds_of_run import QUESTIONS, HoldsOfRun
from kingslayer.checkers.evidence.pieces import JudgedRun
from kingslayer.checkers.evidence.tasks_of_run import TasksOfRun
from kingslayer.checkers.findings import verdict_of
from kingslayer.checkers.leases.lifetimes import LeaseHold, QuietPeriods
from kingslayer.checkers.life_cycles import RIGHTFUL, by_key, calls_by_state, is_of_cycle
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.locks.specification import HoldSpecification
from kingslayer.checkers.premises import premise_for
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import REPORTS
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.effects import Effect
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import roles
from kingslayer.primitives.primitive import Primitive

_REQUESTS: Final = (*QUESTIONS, *roles.HOLD_ENDS, *REPORTS)

TRIES_MIN: Final = 3
"""An operation has never worked if it failed this often outside of faults. One or two errors may be bad luck."""


@dataclass(frozen=True)
class Holders:
    """Each operation has worked for a rightful holder.

    Detects: an operation that always ends in an error for the rightful holder, or for a hold from before a restart.
    A release whose effect was never seen.
    Cannot detect: whether the service or the description is at fault.
    Cost: O(n log n), and quadratic in the calls on one hold.
    Why it is sound: it never accuses; it only withholds the verdict valid.

    Args:
        holds: reads the holds of a history.
        specification: that of locks, elections or leases; None for tasks.
        needs_handover: a run without faults must show that a release frees its key.
        primitive: the one whose promises get their evidence from these holds.
    """

    holds: Callable[[History], Iterable[Hold]]
    specification: HoldSpecification | None = None
    features: Features = FULL
    needs_handover: bool = False
    primitive: Primitive | None = None
    name = "holders"

    def check(self, history: History) -> Verdict:
        """Return one check with the counts, and one for each piece of evidence that is missing."""
        holds = [*self.holds(history)]
        results = [checks.not_checked(self.name, why) for why in _never_worked(history, holds)]
        results += [checks.not_checked(self.name, why) for why in _never_worked_after_restart(history, holds)]

        has_releases = any(hold.released for hold in holds)
        successions = [pair for of_key in by_key(holds) for pair in pairwise(of_key)]
        lacks_handover = has_releases and not any(self._is_handover(*pair) for pair in successions)
        if self.needs_handover and lacks_handover and not history.faults_and_restarts:
            why = (
                "no client got what another one had given back before its time to live was over, so giving it back "
                "may free nothing. If the service delays the next grant, say how long as lock_delay_s"
            )
            results.append(checks.not_checked(self.name, why))

        counts = {
            "answers_to_holders": sum(len(hold.renewed) + len(hold.released) + len(hold.gone) for hold in holds),
            "successive_grants": len(successions),
        }
        if occurred := {name: count for name, count in counts.items() if count}:
            results.append(checks.passed(self.name, **occurred))
        elif not results:
            results.append(checks.not_applicable(self.name, "no client used what it was granted"))
        return verdict_of(self.name, (), checks=results)

    def _is_handover(self, hold: Hold, successor: Hold) -> bool:
        """Return whether a grant came so soon after a release that the old hold's expiry does not explain it."""
        renewed_ns = max(renewal.begin_ns for renewal in (hold.grant, *hold.renewed))
        # This is the earliest grant that an expiry allows: the TTL on a clock that runs fast, plus the lock delay.
        delay_ns = self.specification.delay_ns if self.specification else 0
        is_early = successor.since_ns < earliest_expiry_ns(renewed_ns, hold.ttl_ns) + delay_ns
        return bool(hold.released) and is_early and successor.holder != hold.holder


def read_holds(run: JudgedRun, primitive: Primitive) -> HoldsOfRun | None:
    """Return a run's locks, leaderships or leases; None if it has none."""
    holders = _holders_of(run, primitive)
    if holders is None:
        return None
    holds = [hold for hold in holders.holds(run.history) if isinstance(hold, LeaseHold)]
    return HoldsOfRun(run.history, holds, holders.specification, holders.features) if holds else None


def read_tasks(run: JudgedRun, primitive: Primitive) -> TasksOfRun | None:
    """Return a run's tasks; None if none was claimed."""
    holders = _holders_of(run, primitive)
    if holders is None:
        return None
    claims = [hold for hold in holders.holds(run.history) if isinstance(hold, ClaimHold)]
    return TasksOfRun(run.history, claims, holders.features) if claims else None


def _holders_of(run: JudgedRun, primitive: Primitive) -> Holders | None:
    for checker in run.checkers:
        if isinstance(checker, Holders) and checker.primitive is primitive:
            return checker
    return None


def _never_worked(history: History, holds: Sequence[Hold]) -> Iterator[str]:
    """Yield a sentence for each operation that never succeeded for a rightful holder, despite tries outside faults."""
    quiet = QuietPeriods(history)
    tries: dict[str, list[RecordedOperation]] = defaultdict(list)
    for state, call in calls_by_state(holds):
        if state in RIGHTFUL and call.invocation.f in _REQUESTS:
            tries[call.invocation.f].append(call)

    for f, calls in tries.items():
        outside_faults = [call for call in calls if call.events[-1].time < quiet.until_ns(call.begin_ns)]
        if len(outside_faults) >= TRIES_MIN and not any(call.answer for call in calls):
            error = outside_faults[-1].events[-1].error or "no answer"
            yield f"`{f}` never worked for a rightful holder, in {len(calls):,} tries; the last error: {error}"


def _never_worked_after_restart(history: History, holds: Sequence[Hold]) -> Iterator[str]:
    """Yield a sentence for each operation that ended in an error for every restored hold of a script.

    A client may notice a broken connection only by such an error. So the errors count only if some client was idle
    during a restart, and got an answer to its next request.
    """
    restarts = [
        fault for fault in history.faults_and_restarts if fault.has(Effect.RESTARTS) and fault.end_ns is not None
    ]

    def spans_restart(first: RecordedOperation, later: RecordedOperation) -> bool:
        hitting = (fault for fault in restarts if fault.may_hit(later.invocation.node or ""))
        return any(first.end_ns <= fault.inject_ns and (fault.end_ns or 0) <= later.begin_ns for fault in hitting)

    tries: dict[str, list[RecordedOperation]] = defaultdict(list)
    for hold in (hold for hold in holds if restarts and is_of_cycle(hold.key)):
        for call in hold.calls:
            is_rightful = call.begin_ns <= hold.expiry_ns and all(end.row >= call.row for end in hold.released)
            if is_rightful and spans_restart(hold.grant, call) and not _may_be_lost(history, hold, call):
                tries[call.invocation.f].append(call)

    for f, calls in tries.items():
        errors = [call for call in calls if failure_of(call.events[-1]) is Failure.ERROR]
        if errors:
            usual = _errors_before_faults(history)
            errors = [call for call in errors if call.events[-1].error not in usual]
        if len(errors) < TRIES_MIN or any(call.answer for call in calls):
            continue

        # Look for two successive requests of one client around a restart, of which the second was answered. `write` and
        # `freeze` do not count: they never reach the server.
        by_client = sorted(history.operations(), key=attrgetter("who"))
        successive = (pair for pair in pairwise(by_client) if pair[0].who == pair[1].who and pair[1].answer)
        if any(
            later.invocation.f not in ("write", "freeze") and spans_restart(first, later) for first, later in successive
        ):
            yield (
                f"`{f}` never worked for a hold from before a restart, in {len(calls):,} tries; "
                f"the last error: {errors[-1].events[-1].error}"
            )


def _errors_before_faults(history: History) -> set[str | None]:
    """Return the errors that requests for a grant got again and again before any fault, as under a rate limit.

    They depend neither on a restart nor on a hold.
    """
    first_fault_ns = min(fault.inject_ns for fault in history.faults_and_restarts)
    ends = (operation.events[-1] for operation in history.operations() if operation.invocation.f in roles.TAKES)
    counts = Counter(end.error for end in ends if end.time < first_fault_ns and failure_of(end) is Failure.ERROR)
    return {error for error, count in counts.items() if count >= TRIES_MIN}


def _may_be_lost(history: History, hold: Hold, call: RecordedOperation) -> bool:
    """Return whether the contract lets the service forget a hold before a call."""
    premise = premise_for("lost early", hold.grant.begin_ns, call.events[-1].time)
    return any(freedoms_of(history).permissions("", premise))
