"""Finds the evidence for the promises of locks, elections and leases."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from msgspec import UNSET

from kingslayer.checkers.evidence.pieces import Disconnects, EvidencePiece, is_rejected, last_before
from kingslayer.checkers.leases.lifetimes import BEGIN, LeaseHold
from kingslayer.checkers.life_cycles import by_key
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.leaders import LEADER
from kingslayer.history.op import freeze
from kingslayer.primitives import roles
from kingslayer.promises.row import Promise

QUESTIONS: Final = (*roles.HOLD_RENEWALS, *roles.HOLD_CHECKS)


class _Visit(NamedTuple):
    """The request of a rival or an observer for a key that a renewal had reserved until some time."""

    request: RecordedOperation
    renewal: RecordedOperation
    until_ns: int


class _Succession(NamedTuple):
    """Two successive holds of a key, with what may have ended the first. `renewal` is its last one."""

    hold: LeaseHold
    successor: LeaseHold
    renewal: RecordedOperation
    disconnect: RecordedOperation | None
    may_be_released: bool
    met_wrong_clock: bool  # the specification then allows a refusal for any time

    @property
    def changes_hands(self) -> bool:
        """Whether the key must have been free. A re-entrant lock need not be, for its own holder."""
        return self.successor.holder != self.hold.holder


class _Denial(NamedTuple):
    """An answer that a hold had ended, with the release or the next grant that came before, if any."""

    hold: LeaseHold
    call: RecordedOperation
    end: RecordedOperation | None


class HoldsOfRun:
    """The reading that the functions below share. A hold must have ended `late_ns` after its time to live."""

    def __init__(self, history: History, holds: Sequence[LeaseHold], late_ns: float) -> None:
        self.history = history
        self.late_ns = late_ns
        self._timeline = freedoms_of(history).timeline
        self.serving = _ServingNodes(history)
        self._disconnects = Disconnects(history)

        self._requests: dict[Any, list[RecordedOperation]] = defaultdict(list)
        self.marks_refusals = False
        for request in history.operations((*roles.EXCLUSIVE_TAKES, LEADER)):
            self._requests[freeze(request.invocation.key)].append(request)
            if _has_seen_state(request):
                self.marks_refusals = True

        self.holds: list[LeaseHold] = []
        self.denials: list[_Denial] = []
        self.observers: list[_Visit] = []
        self.rivals: list[_Visit] = []
        self.successions: list[_Succession] = []
        for of_key in by_key(holds):
            self.holds += of_key
            for hold, successor in zip_longest(of_key, of_key[1:]):
                self._add_denials(hold, successor)
                self._add_visits(hold)
                if successor:
                    self._add_succession(hold, successor)

    def _add_denials(self, hold: LeaseHold, successor: LeaseHold | None) -> None:
        """Record the renewals and checks of a hold that were rejected, or were told that the hold had ended."""
        ends = [*hold.released, successor.grant] if successor else hold.released
        denied_rows = {call.row for call in hold.gone}
        for call in hold.calls:
            if call.invocation.f not in QUESTIONS:
                continue
            if call.row in denied_rows or is_rejected(call, self.history):
                self.denials.append(_Denial(hold, call, last_before(call, ends)))

    def _add_visits(self, hold: LeaseHold) -> None:
        """Record the requests for a key that observers and rivals sent during a hold."""
        requests = self._requests[freeze(hold.key)]
        first = bisect_left(requests, hold.since_ns, key=BEGIN)
        last = bisect_left(requests, hold.until_ns, key=BEGIN)
        renewals = hold.renewals
        for request in requests[first:last]:
            renewal = last_before(request, renewals)
            if renewal is None:
                continue
            # A later answer may show that the hold lasted longer than it had to. A grant was not forbidden then.
            until_ns = min(hold.until_ns, hold.exists_until_ns(renewal))
            if request.invocation.f == LEADER:
                self.observers.append(_Visit(request, renewal, until_ns))
            elif request.who != hold.holder and request.begin_ns < until_ns:
                self.rivals.append(_Visit(request, renewal, until_ns))

    def _add_succession(self, hold: LeaseHold, successor: LeaseHold) -> None:
        """Record two successive holds of a key, with what may have ended the first one."""
        next_grant = successor.grant
        last_renewal = max([hold.grant, *(other for other in hold.renewed if other.ret < next_grant.ret)], key=BEGIN)
        disconnect = self._disconnects.between(hold.grant, next_grant)
        may_be_released = any(end.outcome != "fail" and end.invoke < next_grant.ret for end in hold.releases)
        met_wrong_clock = self._timeline.skewed_since_ns(hold.grant.begin_ns) <= next_grant.end_ns
        self.successions.append(
            _Succession(hold, successor, last_renewal, disconnect, may_be_released, met_wrong_clock)
        )


def read_backs(reading: HoldsOfRun) -> Iterator[RecordedOperation]:
    """Yield the answers that a server could not have given if it had lost a hold."""
    for evidence in (confirmations, observations, rivals_kept_out):
        yield from (piece.answer for piece in evidence(reading, None) if piece.is_read_back)


def confirmations(reading: HoldsOfRun, promise: Promise | None) -> Iterator[EvidencePiece]:
    """Yield the answers that confirmed a hold at a time when the hold had to exist."""
    for hold in reading.holds:
        questions = [call for call in (*hold.renewed, *hold.seen) if call.invocation.f not in roles.EXCLUSIVE_TAKES]
        renewals = hold.renewals
        for call in (*questions, *hold.released):
            renewal = last_before(call, renewals)
            may_be_released = any(end.row != call.row and end.invoke < call.ret for end in hold.releases)
            if renewal is None or may_be_released:
                continue
            if call.end_ns < hold.exists_until_ns(renewal):
                # A service may acknowledge the release of a hold that it does not know.
                yield EvidencePiece(promise, renewal, call, is_read_back=call.invocation.f not in roles.HOLD_ENDS)


def denials_after_end(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answers that a hold had ended, after its release or the next grant."""
    for _, call, end in reading.denials:
        if end:
            yield EvidencePiece(promise, end, call)


def denials_after_expiry(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answers that a hold had ended, when it had to have expired."""
    for hold, call, release_or_next_grant in reading.denials:
        if release_or_next_grant:
            continue
        renewal = last_before(call, hold.renewals)
        if renewal and _is_overdue(reading, hold, renewal, call):
            yield EvidencePiece(promise, renewal, call, hold.exists_until_ns(renewal))


def _is_overdue(reading: HoldsOfRun, hold: LeaseHold, renewal: RecordedOperation, call: RecordedOperation) -> bool:
    """Return whether a hold must have expired before a call, and nothing else can have ended it."""
    doubtful = (*hold.maybe_renewed, *hold.releases)
    if any(other.row < call.row and other.outcome == "info" for other in doubtful):
        return False
    # After a fault, a server may begin each time to live again.
    heals_ns = [fault.end_ns or call.begin_ns for fault in reading.history.faults if fault.inject_ns < call.begin_ns]
    ttl_ns = hold.exists_until_ns(renewal) - renewal.begin_ns
    ttl_start_ns = max([renewal.end_ns, *heals_ns])
    return call.begin_ns > ttl_start_ns + ttl_ns + reading.late_ns


def observations(reading: HoldsOfRun, promise: Promise | None) -> Iterator[EvidencePiece]:
    """Yield the answers that named a leader while it had to lead."""
    for request, renewal, until_ns in reading.observers:
        is_named = request.answer and request.answer.value
        if is_named and request.end_ns < until_ns:
            yield EvidencePiece(promise, renewal, request, is_read_back=True)


def rivals_kept_out(reading: HoldsOfRun, promise: Promise | None) -> Iterator[EvidencePiece]:
    """Yield the requests that were refused or left waiting while their key had to stay taken."""
    for request, renewal, until_ns in reading.rivals:
        end = request.events[-1]
        ended_during_hold = end.time < until_ns
        if _has_seen_state(request) and ended_during_hold:
            yield EvidencePiece(promise, renewal, request, is_read_back=True)
            continue

        can_wait = request.invocation.f in roles.WAITING_TAKES
        # A node that is down or cut off also lets requests wait or fail.
        if not reading.serving.has_served(request, by_ns=min(end.time, until_ns)):
            continue

        failure = failure_of(end)
        if ended_during_hold:
            # If the service reports what it saw when it refuses, a bare refusal counts only for a waiting request.
            is_refused = failure is Failure.REFUSED and (can_wait or not reading.marks_refusals)
            is_withheld = is_refused or (can_wait and failure is Failure.TIMEOUT)
        else:
            is_withheld = can_wait and failure in (None, Failure.REFUSED, Failure.TIMEOUT)
        if is_withheld:
            yield EvidencePiece(promise, renewal, request, is_read_back=ended_during_hold, is_wait=True)


def woken_waiters(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the grants to clients that began to wait during a hold."""
    for request, renewal, until_ns in reading.rivals:
        has_waited = request.invocation.f in roles.WAITING_TAKES and request.events[-1].time >= until_ns
        if has_waited and request.answer:
            yield EvidencePiece(promise, renewal, request)


def successive_tokens(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the grants whose token or term has a predecessor."""
    for pair in reading.successions:
        if pair.hold.token is not None and pair.successor.token is not None:
            yield EvidencePiece(promise, pair.hold.grant, pair.successor.grant)


def grants_after_disconnect(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the grants after a holder had only closed its connection."""
    for pair in reading.successions:
        if pair.disconnect and not pair.may_be_released:
            yield EvidencePiece(promise, pair.disconnect, pair.successor.grant)


def grants_after_release(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the grants that only a release explains."""
    for pair in reading.successions:
        if pair.met_wrong_clock or not (pair.changes_hands and pair.may_be_released):
            continue
        grant = pair.successor.grant
        # A later grant would have come without the release, too. That is so whatever lock delay is declared.
        if pair.hold.released and grant.end_ns < pair.hold.exists_until_ns(pair.renewal):
            yield EvidencePiece(promise, pair.hold.released[0], grant)


def grants_after_expiry(reading: HoldsOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the grants that only an expiry explains."""
    for pair in reading.successions:
        if pair.may_be_released or pair.disconnect or pair.met_wrong_clock:
            continue
        expiry_ns = pair.hold.exists_until_ns(pair.renewal)
        if pair.changes_hands and pair.successor.grant.end_ns >= expiry_ns:
            yield EvidencePiece(promise, pair.renewal, pair.successor.grant, expiry_ns)


class _ServingNodes:
    """Knows which nodes have answered since a fault last began or ended."""

    def __init__(self, history: History) -> None:
        edges_ns = (time_ns for fault in history.faults for time_ns in (fault.inject_ns, fault.active_ns, fault.end_ns))
        self._edges_ns = sorted(time_ns for time_ns in edges_ns if time_ns is not None)
        self._first_answers_ns: dict[tuple[str | None, int], int] = {}
        for operation in history.operations((*roles.EXCLUSIVE_TAKES, *QUESTIONS, *roles.HOLD_ENDS, LEADER)):
            if operation.answer or _has_seen_state(operation):
                place = (operation.invocation.node, self._period(operation))
                earlier_ns = self._first_answers_ns.get(place, operation.end_ns)
                self._first_answers_ns[place] = min(earlier_ns, operation.end_ns)

    def has_served(self, request: RecordedOperation, by_ns: int) -> bool:
        """Return whether the node of a request had answered another one by some time, under the same faults."""
        period = self._period(request)
        is_before_faults = period == 0
        return is_before_faults or self._first_answers_ns.get((request.invocation.node, period), by_ns) < by_ns

    def _period(self, request: RecordedOperation) -> int:
        """Return the number of the period between fault events in which a request began; 0 is before all faults."""
        return bisect_right(self._edges_ns, request.begin_ns)


def _has_seen_state(request: RecordedOperation) -> bool:
    """Return whether a request was refused with a report of what the service observed on its key."""
    return request.outcome == "fail" and request.events[-1].observed is not UNSET
