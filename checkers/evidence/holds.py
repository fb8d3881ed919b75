"""The promises of locks, elections and leases, each as a plain reading of its sentence."""

from __future__ import annotations

from collections.abc import Iterator

from kingslayer.checkers.evidence.holds_of_run import QUESTIONS, HoldsOfRun, Succession, Visit
from kingslayer.checkers.evidence.pieces import Agrees, Allowance, Contradicts, Reading, is_rejected, last_before
from kingslayer.checkers.leases.lifetimes import LeaseHold, longest_life_ns
from kingslayer.checkers.locks.answers import is_refusal
from kingslayer.checkers.races import is_of_crowd
from kingslayer.checkers.specifications import GRACE_NS, REFUSALS_MAX
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.history.history import RecordedOperation
from kingslayer.primitives import roles


def read_backs(holds: HoldsOfRun) -> Iterator[RecordedOperation]:
    """Yield the answers that a server could not have given if it had lost a hold."""
    for reading in (*lasts(holds), *observers(holds), *exclusion(holds)):
        if isinstance(reading, Agrees) and reading.is_read_back:
            yield reading.answer


def exclusion(holds: HoldsOfRun) -> Iterator[Reading]:
    """One client at a time holds a lock."""
    for visit in holds.rivals:
        hold, request, renewal, until_ns = visit
        ended_during_hold = request.events[-1].time < until_ns
        if ended_during_hold and request.answer:
            yield Contradicts(hold.key, hold.grant, request)
        elif ended_during_hold and is_refusal(request):
            yield Agrees(renewal, request, is_read_back=True)
        elif holds.was_left_waiting(visit):
            yield Agrees(renewal, request, is_read_back=ended_during_hold, is_wait=True)

    for pair in holds.successions:
        if _has_ended_with_fault(holds, pair):
            yield Contradicts(pair.hold.key, pair.hold.grant, pair.successor.grant, Allowance.CONNECTION)


def _has_ended_with_fault(holds: HoldsOfRun, pair: Succession) -> bool:
    """Return whether a key changed hands within the time to live, after a fault may have broken a connection."""
    hold = pair.hold
    if pair.may_be_released or pair.disconnect or not holds.features.needs_connection:
        return False
    granted_ns = pair.successor.since_ns
    is_early = hold.connected_ns <= granted_ns < earliest_expiry_ns(pair.renewal.begin_ns, hold.ttl_ns)
    return is_early and bool(holds.timeline.between(hold.grant.begin_ns, granted_ns))


def lasts(holds: HoldsOfRun) -> Iterator[Reading]:
    """A holder keeps its lock for as long as it was promised."""
    for hold in holds.holds:
        confirmations = [call for call in (*hold.renewed, *hold.seen) if call.invocation.f not in roles.EXCLUSIVE_TAKES]
        for call in (*confirmations, *hold.released):
            if renewal := _promised_by(hold, call):
                # A service may acknowledge the release of a hold that it does not know, and may refuse a longer time.
                is_read_back = call.invocation.f not in roles.HOLD_ENDS
                may_be_refused = hold.ttl_ns_of(call) > hold.ttl_ns_of(renewal) or holds.may_be_cut_off(hold, call)
                may_be_unattached = call.invocation.f == "read" and not last_before(call, hold.seen)
                is_of_sentence = not (may_be_refused or may_be_unattached)
                yield Agrees(renewal, call, is_read_back=is_read_back, is_of_sentence=is_of_sentence)
        for call in hold.gone:
            if _promised_by(hold, call):
                yield Contradicts(hold.key, hold.grant, call)
        for call in holds.denied_elsewhere(hold):
            if _promised_by(hold, call):
                yield Contradicts(hold.key, hold.grant, call, Allowance.ELSEWHERE)


def _promised_by(hold: LeaseHold, call: RecordedOperation) -> RecordedOperation | None:
    """Return the grant or the renewal by which a hold had to exist during a whole call; None if it need not have."""
    renewal = last_before(call, (hold.grant, *hold.renewed))
    may_be_released = any(end.row != call.row and end.begin_ns <= call.end_ns for end in hold.releases)
    if renewal is None or may_be_released:
        return None
    # A renewal that is under way may have replaced a long time to live by a shorter one.
    under_way = (other for other in (*hold.renewed, *hold.maybe_renewed) if other.invoke < call.ret <= other.ret)
    return renewal if call.end_ns < min(map(hold.exists_until_ns, (renewal, *under_way))) else None


def stays_ended(holds: HoldsOfRun) -> Iterator[Reading]:
    """A former holder cannot renew or confirm its lock."""
    for hold in holds.holds:
        ends = holds.ends_of(hold)
        for call in hold.calls if ends else ():
            end = last_before(call, ends) if call.invocation.f in QUESTIONS else None
            if end and _is_confirmed(hold, call):
                yield Contradicts(hold.key, hold.grant, call)
            elif end and _is_denied(holds, hold, call):
                yield Agrees(end, call)


def final_expiry(holds: HoldsOfRun) -> Iterator[Reading]:
    """An expired lock cannot be extended, once the time by which a server may be late is over."""
    for hold in holds.holds:
        for call in hold.calls:
            if call.begin_ns < hold.since_ns + hold.ttl_ns or call.invocation.f not in QUESTIONS:
                continue
            renewal = last_before(call, (hold.grant, *hold.renewed))
            if renewal is None or last_before(call, holds.ends_of(hold)) or _may_have_changed(hold, call):
                continue

            life_ns = longest_life_ns(hold.ttl_ns_of(renewal), holds.specification.late_ns)
            if call.begin_ns <= renewal.end_ns + life_ns:
                continue
            has_begun_again = call.begin_ns <= holds.delays.quiet.since_ns(call.begin_ns) + life_ns
            if _is_confirmed(hold, call):
                yield Contradicts(hold.key, renewal, call, Allowance.BEGUN_AGAIN if has_begun_again else None)
            elif _is_denied(holds, hold, call) and not has_begun_again:
                yield Agrees(renewal, call, hold.exists_until_ns(renewal))


def _may_have_changed(hold: LeaseHold, call: RecordedOperation) -> bool:
    """Return whether a renewal or a release was under way during a call, or had an unknown outcome."""
    changes = (*hold.renewed, *hold.maybe_renewed, *hold.releases)
    return any(other.row < call.row and call.invoke < other.ret for other in changes)


def _is_confirmed(hold: LeaseHold, call: RecordedOperation) -> bool:
    return any(other is call for other in (*hold.renewed, *hold.seen))


def _is_denied(holds: HoldsOfRun, hold: LeaseHold, call: RecordedOperation) -> bool:
    return any(other is call for other in hold.gone) or is_rejected(call, holds.history)


def observers(holds: HoldsOfRun) -> Iterator[Reading]:
    """Observers are told the leader while its leadership is valid."""
    for hold, request, renewal, until_ns in holds.observers:
        if request.answer is None or request.begin_ns <= hold.since_ns or request.end_ns >= until_ns:
            continue
        told = request.answer.value or {}
        if (told.get("id"), told.get("term")) == (hold.candidate, hold.token):
            yield Agrees(renewal, request, is_read_back=True)
        else:
            yield Contradicts(hold.key, hold.grant, request)


def tokens(holds: HoldsOfRun) -> Iterator[Reading]:
    """Fencing tokens grow."""
    for hold, successor, *_ in holds.successions:
        if hold.token is None or successor.token is None or not successor.follows(hold):
            continue
        if hold.token < successor.token:
            yield Agrees(hold.grant, successor.grant)
        else:
            allowance = Allowance.SAME_CLAIM if successor.may_reenter(hold) else None
            yield Contradicts(hold.key, hold.grant, successor.grant, allowance, rests_on_exclusion=True)


def release(holds: HoldsOfRun) -> Iterator[Reading]:
    """A released lock can be taken, after GRACE_NS and REFUSALS_MAX refusals at most."""
    for pair in holds.successions:
        if pair.met_wrong_clock or not (pair.changes_hands and pair.may_be_released):
            continue
        grant = pair.successor.grant
        # A later grant would have come without the release, too. That is so whatever lock delay is declared.
        if pair.hold.released and grant.end_ns < pair.hold.exists_until_ns(pair.renewal):
            yield Agrees(pair.hold.released[0], grant)

    for hold in holds.holds:
        if hold.released and _promised_by(hold, hold.released[0]):
            yield from _refused_when_free(holds, hold, hold.released[0], holds.specification.delay_ns + GRACE_NS)


def expiry(holds: HoldsOfRun) -> Iterator[Reading]:
    """An abandoned lock can be taken, within the time that the specification allows."""
    for pair in holds.successions:
        if pair.may_be_released or pair.disconnect or pair.met_wrong_clock:
            continue
        expiry_ns = pair.hold.exists_until_ns(pair.renewal)
        if pair.changes_hands and pair.successor.grant.end_ns >= expiry_ns:
            yield Agrees(pair.renewal, pair.successor.grant, expiry_ns)

    for hold in holds.holds:
        if not (hold.releases or is_of_crowd(hold.key)):
            renewals = hold.renewals
            limit_ns = holds.specification.granted_after_ns(max(map(hold.ttl_ns_of, renewals)))
            yield from _refused_when_free(holds, hold, renewals[-1], limit_ns)


def _refused_when_free(holds: HoldsOfRun, hold: LeaseHold, last: RecordedOperation, limit_ns: int) -> Iterator[Reading]:
    """Yield the refusals that came more than `limit_ns` after a holder's last request, beyond those that may."""
    refusals = holds.refusals_after(hold, last.end_ns + limit_ns)
    overdue = [refusal for refusal in refusals if refusal.begin_ns > holds.calm_since_ns(hold, refusal) + limit_ns]
    unlimited = [refusal for refusal in overdue if not holds.may_exceed_limit(refusal)]
    if len(unlimited) > REFUSALS_MAX:
        line = "if the service delays the next grant, say how long as lock_delay_s"
        yield Contradicts(hold.key, hold.grant, unlimited[REFUSALS_MAX], line=line)
    elif len(overdue) > REFUSALS_MAX:
        yield Contradicts(hold.key, hold.grant, overdue[REFUSALS_MAX], Allowance.QUOTA)
    elif len(refusals) > REFUSALS_MAX:
        yield Contradicts(hold.key, hold.grant, refusals[REFUSALS_MAX], Allowance.BEGUN_AGAIN)


def disconnect(holds: HoldsOfRun) -> Iterator[Reading]:
    """A lock can be taken after its holder has disconnected. The sentence has no limit that an answer could break."""
    for pair in holds.successions:
        if pair.disconnect and not pair.may_be_released:
            yield Agrees(pair.disconnect, pair.successor.grant)


def waiter(holds: HoldsOfRun) -> Iterator[Reading]:
    """A waiter gets a free lock. Only a missing answer can break that."""
    for visit in holds.rivals:
        if _has_waited(visit) and visit.request.answer:
            yield Agrees(visit.renewal, visit.request)


def _has_waited(visit: Visit) -> bool:
    return visit.request.invocation.f in roles.WAITING_TAKES and visit.request.events[-1].time >= visit.until_ns
