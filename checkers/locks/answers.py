"""The checker that holds the scripts of locks, leaderships and leases against their specification."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec import UNSET

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.key_judge import SpecifiedKey, findings_by_key, state_made_ns
from kingslayer.checkers.leases.lifetimes import LeaseHold
from kingslayer.checkers.life_cycles import by_key, is_of_cycle
from kingslayer.checkers.locks.specification import CHECK, RELEASE, RENEW, TAKE, HoldSpecification, KeyState
from kingslayer.checkers.locks.waits import Waits, asked_ttl_s
from kingslayer.checkers.premises import forbidden, premise_for
from kingslayer.checkers.races import is_of_crowd
from kingslayer.checkers.specifications import (
    NO,
    UNKNOWN,
    YES,
    AllowedDelays,
    AnsweredRequest,
    answer_to,
    explained,
    story_of,
)
from kingslayer.checkers.words import show
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.checks import Check, not_checked
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import roles
from kingslayer.primitives.election import ELECTION_OBSERVERS, ELECTION_TERMS
from kingslayer.primitives.lock import LOCK_EXPIRY, LOCK_TOKENS

_REQUESTS: Final = {
    **dict.fromkeys(roles.EXCLUSIVE_TAKES, TAKE),
    **dict.fromkeys(roles.HOLD_RENEWALS, RENEW),
    **dict.fromkeys(roles.HOLD_CHECKS, CHECK),
    **dict.fromkeys(roles.HOLD_ENDS, RELEASE),
}


@dataclass(frozen=True)
class HoldAnswers:
    """Every answer in a script is one that the specification of a hold allows.

    Detects: any answer that no order of a key's requests explains. Above all "not freed": a released key is refused
    again and again; and "late expiry": so is an abandoned one. And "waiter not woken": a request waited without an
    answer, long after the key had to be free, and a later request got the key at once.

    Cannot detect: anything in a crowd that expires together. A refusal after a request of unknown outcome, which may
    have taken the key, or after the service has shown a limit on its holds. If requests only time out for too long, the
    verdict is unknown.

    Cost: linear in the requests, and exponential in those that are open on one key at once.

    Why it is sound: every order is tried that the times allow. Only the service's own answers count, and no error. An
    early end is judged by the earliest times, and a late one by the latest, with the `AllowedDelays` that faults give.

    Args:
        holds: reads the holds of a history.
        rules: the rules for long histories. They explain an anomaly better, so a key that they accuse is left to them.
    """

    specification: HoldSpecification
    holds: Callable[[History], Iterable[LeaseHold]]
    rules: Sequence[Callable[[History], Iterable[Finding]]] = ()
    name = "specification"

    def check(self, history: History) -> Verdict:
        """Report the first unexplained answer of each kind."""
        all_holds = [*self.holds(history)]
        delays = AllowedDelays(history, (hold.grant for hold in all_holds))
        waits = Waits(self.specification, delays, all_holds)
        requests_by_key: dict[str, list[RecordedOperation]] = defaultdict(list)
        for operation in history.operations((*roles.EXCLUSIVE_TAKES, "leader")):
            if is_of_cycle(operation.invocation.key):
                requests_by_key[operation.invocation.key].append(operation)
        of_tokens = (*LOCK_TOKENS.broken_by, *ELECTION_TERMS.broken_by)  # the specification knows no tokens
        found = findings_by_key(
            finding for rule in self.rules for finding in rule(history) if finding.kind not in of_tokens
        )
        granted_ttls_s = {asked_ttl_s(hold.grant) for hold in all_holds}
        limit_reached_ns = first_full_ns(requests_by_key.values(), granted_ttls_s, delays)

        def may_exceed_limit(request: RecordedOperation) -> bool:
            """Return whether a limit on the number of holds, or on the time to live, may explain a refusal."""
            return is_refusal(request) and (
                request.end_ns >= limit_reached_ns or asked_ttl_s(request) not in granted_ttls_s
            )

        findings = []
        doubts: list[Check] = []
        answer_count = 0
        for holds in by_key(hold for hold in all_holds if is_of_cycle(hold.key)):
            if is_of_crowd(holds[0].key):  # a service may take its time with hundreds of expiries
                continue
            requests = [request for request in requests_by_key[holds[0].key] if not may_exceed_limit(request)]
            steps = [*_steps_of_holders(holds), *_steps_of_others(requests, holds)]
            steps = delays.applied_to(steps, TAKE)
            answer_count += sum(step.answer != UNKNOWN for step in steps)
            initial = KeyState(changed_ns=holds[0].since_ns)
            explain = partial(_finding, holds[0], faults=history.faults_and_restarts)
            key = SpecifiedKey(self.specification.step, initial, initial, holds, explain)
            of_rules = found[freeze(holds[0].key)]
            if finding := key.first_forbidden(history, steps, of_rules):
                findings.append(finding)
            elif of_rules:
                continue
            elif waiter := waits.forgotten_waiter(holds, requests):
                findings += forbidden(history, [waiter])
            elif not _may_stay_taken(history, holds, requests):
                doubts += [not_checked(self.name, why) for why in waits.in_vain(holds, requests)]

        if findings or doubts:
            return verdict_of(self.name, findings, one_for_each=["kind"], checks=doubts[:1])
        return explained(self.name, answer_count)


def _may_stay_taken(history: History, holds: Sequence[LeaseHold], requests: Sequence[RecordedOperation]) -> bool:
    """Return whether the contract lets a key outlast its holds, so that requests may wait for it in vain."""
    seen_ns = max((request.events[-1].time for request in requests), default=0)
    premise = premise_for("late expiry", holds[0].grant.begin_ns, seen_ns)
    return any(freedoms_of(history).permissions(LOCK_EXPIRY.name, premise))


def first_full_ns(
    requests_by_key: Iterable[Sequence[RecordedOperation]], granted_ttls_s: set[float], delays: AllowedDelays
) -> int:
    """Return when a healthy service first refused a key that nobody had used. It may limit the number of its holds.

    A time to live that it has never granted is another reason for such a refusal.
    """
    refusals_of_unused_keys = [first for first, *later in requests_by_key if not later and is_refusal(first)]
    outside_faults = [
        request for request in refusals_of_unused_keys if request.begin_ns >= delays.quiet.since_ns(request.end_ns)
    ]
    times_ns = (request.begin_ns for request in outside_faults if asked_ttl_s(request) in granted_ttls_s)
    return min(times_ns, default=NEVER_COMPLETES)


def is_refusal(request: RecordedOperation) -> bool:
    """Return whether the service itself said no, as opposed to a request that failed on its way."""
    return request.outcome == "fail" and request.events[-1].observed is not UNSET


def _steps_of_holders(holds: Sequence[LeaseHold]) -> Iterator[AnsweredRequest]:
    """Yield a step for each grant, and for each call about a grant that may have reached the service."""
    for hold in holds:
        yield AnsweredRequest(hold.grant, TAKE, YES, hold.grant.row, hold.ttl_ns, hold.exists_until_ns(hold.grant))
        for call in hold.calls:
            request = _REQUESTS.get(call.invocation.f)
            if request == CHECK and call not in hold.seen and call not in hold.gone:
                continue  # such as the read of a key that was not attached yet
            answer = answer_to(call, hold)
            if request and answer:
                yield AnsweredRequest(
                    call, request, answer, hold.grant.row, hold.ttl_ns_of(call), hold.exists_until_ns(call)
                )


def _steps_of_others(operations: Sequence[RecordedOperation], holds: Sequence[LeaseHold]) -> Iterator[AnsweredRequest]:
    """Yield the requests that got no grant, and what observers were told."""
    for operation in operations:
        if operation.invocation.f == "leader":
            yield from _observed(operation, holds)
        elif operation.outcome == "info":
            yield AnsweredRequest(operation, TAKE, UNKNOWN)
        elif is_refusal(operation):
            yield AnsweredRequest(operation, TAKE, NO)


def _observed(operation: RecordedOperation, holds: Sequence[LeaseHold]) -> Iterator[AnsweredRequest]:
    """Yield the answer of `leader` as a check of the leadership that it names, or else of the latest one.

    Only leaderships that were granted before the question count. Without one, there is nothing to check.
    """
    earlier = [hold for hold in holds if hold.grant.ret < operation.invoke]
    if operation.answer is None or not earlier:
        return
    leader = (operation.answer.value or {}).get("id")
    if named := [hold for hold in earlier if hold.candidate == leader]:
        yield AnsweredRequest(operation, CHECK, YES, named[0].grant.row)
    else:
        yield AnsweredRequest(operation, CHECK, NO, earlier[-1].grant.row)


def _finding(
    first_hold: LeaseHold, steps: Sequence[AnsweredRequest], wrong: AnsweredRequest, faults: Sequence[FaultWindow]
) -> Finding:
    """Return the anomaly for an answer that no order explains. The request and its answer decide the kind."""
    story, evidence = story_of(steps, wrong, faults)
    summary = f"on {first_hold.noun} {show(first_hold.key)}, {story}"
    promise = None
    if wrong.request != TAKE:
        kind = "revived" if wrong.answer == YES else "lost early"
        if wrong.operation.invocation.f == "leader":
            promise = ELECTION_OBSERVERS
    elif wrong.answer == YES:
        kind = "two leaders at once" if first_hold.candidate else "double grant"
    else:
        summary += ". It had to be free by then; if the service delays the next grant, say how long as lock_delay_s"
        kind = "not freed" if _is_released(steps, wrong) else "late expiry"
        # For locks, this kind usually means that an expired lock was extended, so the broken promise is named here.
        # Only a leadership has a `candidate`.
        if kind == "late expiry" and not first_hold.candidate:
            promise = LOCK_EXPIRY
    premise = premise_for(kind, state_made_ns(steps, wrong), wrong.end_ns)
    return Finding(
        kind, summary, events_of(*evidence), first_hold.key, wrong=wrong.operation, promise=promise, premise=premise
    )


def _is_released(steps: Sequence[AnsweredRequest], refusal: AnsweredRequest) -> bool:
    """Return whether the last grant before a refusal had been released."""
    accepted = [step for step in steps if step.answer == YES and step.operation.row < refusal.operation.row]
    last_grant = max((step.grant for step in accepted), default=None)
    return any(step.request == RELEASE and step.grant == last_grant for step in accepted)
