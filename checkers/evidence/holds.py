"""Finds the evidence for the promises of locks, elections and leases."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise, zip_longest
from typing import Any, Final, NamedTuple

from msgspec import UNSET

from kingslayer.checkers.evidence.pieces import Disconnects, EvidencePiece, is_rejected, last_before
from kingslayer.checkers.leases.lifetimes import BEGIN, LeaseHold
from kingslayer.checkers.life_cycles import by_key
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import History, Operation
from kingslayer.history.leaders import LEADER
from kingslayer.history.op import freeze
from kingslayer.primitives import roles
from kingslayer.primitives.election import (
    ELECTION_EXCLUSION,
    ELECTION_EXPIRY,
    ELECTION_LASTS,
    ELECTION_OBSERVERS,
    ELECTION_RELEASE,
    ELECTION_STAYS_ENDED,
    ELECTION_TERMS,
    ELECTION_WAITER,
)
from kingslayer.primitives.leases import LEASE_FINAL_EXPIRY, LEASE_LASTS, LEASE_STAYS_ENDED
from kingslayer.primitives.lock import (
    LOCK_DISCONNECT,
    LOCK_EXCLUSION,
    LOCK_EXPIRY,
    LOCK_FINAL_EXPIRY,
    LOCK_LASTS,
    LOCK_RELEASE,
    LOCK_STAYS_ENDED,
    LOCK_TOKENS,
    LOCK_WAITER,
)
from kingslayer.promises.row import Promise

QUESTIONS: Final = (*roles.HOLD_RENEWALS, *roles.HOLD_CHECKS)


class _Rows(NamedTuple):
    """The promises of one primitive, by what they are about."""

    lasts: Promise
    stays_ended: Promise
    final_expiry: Promise | None = None
    exclusion: Promise | None = None
    release: Promise | None = None
    expiry: Promise | None = None
    disconnect: Promise | None = None
    tokens: Promise | None = None
    waiter: Promise | None = None


_ROWS: Final = {
    "lock": _Rows(
        lasts=LOCK_LASTS,
        stays_ended=LOCK_STAYS_ENDED,
        final_expiry=LOCK_FINAL_EXPIRY,
        exclusion=LOCK_EXCLUSION,
        release=LOCK_RELEASE,
        expiry=LOCK_EXPIRY,
        disconnect=LOCK_DISCONNECT,
        tokens=LOCK_TOKENS,
        waiter=LOCK_WAITER,
    ),
    "election": _Rows(
        lasts=ELECTION_LASTS,
        stays_ended=ELECTION_STAYS_ENDED,
        exclusion=ELECTION_EXCLUSION,
        release=ELECTION_RELEASE,
        expiry=ELECTION_EXPIRY,
        tokens=ELECTION_TERMS,
        waiter=ELECTION_WAITER,
    ),
    "lease": _Rows(
        lasts=LEASE_LASTS,
        stays_ended=LEASE_STAYS_ENDED,
        final_expiry=LEASE_FINAL_EXPIRY,
    ),
}


def of_holds(history: History, holds: Sequence[LeaseHold], late_ns: float) -> Iterator[EvidencePiece]:
    """Yield the evidence about the holds of one primitive. A hold must have ended `late_ns` after its time to live."""
    if not holds:
        return
    reader = _Reader(history, _ROWS[holds[0].noun], late_ns)
    for of_key in by_key(holds):
        for hold, successor in zip_longest(of_key, of_key[1:]):
            yield from reader.confirmations(hold)
            yield from reader.denials(hold, successor)
            yield from reader.answers_to_others(hold)
        for hold, successor in pairwise(of_key):
            yield from reader.succession(hold, successor)


class _Reader:
    """Finds the evidence about single holds."""

    def __init__(self, history: History, rows: _Rows, late_ns: float) -> None:
        self._history = history
        self._rows = rows
        self._late_ns = late_ns
        self._serving = _ServingNodes(history)
        self._disconnects = Disconnects(history)

        self._requests: dict[Any, list[Operation]] = defaultdict(list)
        self._marks_refusals = False
        for request in history.operations((*roles.EXCLUSIVE_TAKES, LEADER)):
            self._requests[freeze(request.invocation.key)].append(request)
            if _has_seen_state(request):
                self._marks_refusals = True

    def confirmations(self, hold: LeaseHold) -> Iterator[EvidencePiece]:
        """Yield the answers that a hold existed, while it had to."""
        questions = [call for call in (*hold.renewed, *hold.seen) if call.invocation.f not in roles.EXCLUSIVE_TAKES]
        renewals = hold.renewals
        for call in (*questions, *hold.released):
            renewal = last_before(call, renewals)
            may_be_released = any(end.row != call.row and end.invoke < call.ret for end in hold.releases)
            if renewal is None or may_be_released:
                continue
            if call.end_ns < hold.exists_until_ns(renewal):
                # A service may acknowledge the release of a hold that it does not know.
                yield EvidencePiece(
                    self._rows.lasts, renewal, call, is_read_back=call.invocation.f not in roles.HOLD_ENDS
                )

    def denials(self, hold: LeaseHold, successor: LeaseHold | None) -> Iterator[EvidencePiece]:
        """Yield the answers that a hold had ended, when it had to."""
        ends = [*hold.released, successor.grant] if successor else hold.released
        gone = {call.row for call in hold.gone}
        for call in hold.calls:
            is_denied = call.row in gone or is_rejected(call, self._history)
            if call.invocation.f not in QUESTIONS or not is_denied:
                continue
            if end := last_before(call, ends):
                yield EvidencePiece(self._rows.stays_ended, end, call)
                continue
            renewal = last_before(call, hold.renewals)
            if renewal and self._is_overdue(hold, renewal, call):
                yield EvidencePiece(self._rows.final_expiry, renewal, call, hold.exists_until_ns(renewal))

    def _is_overdue(self, hold: LeaseHold, renewal: Operation, call: Operation) -> bool:
        """Return whether only its expiry can have ended a hold before a call, and had to."""
        doubtful = (*hold.maybe_renewed, *hold.releases)
        if any(other.row < call.row and other.outcome == "info" for other in doubtful):
            return False
        # After a fault, a server may begin each time to live again.
        heals_ns = [fault.end_ns or call.begin_ns for fault in self._history.faults if fault.inject_ns < call.begin_ns]
        ttl_ns = hold.exists_until_ns(renewal) - renewal.begin_ns
        return call.begin_ns > max([renewal.end_ns, *heals_ns]) + ttl_ns + self._late_ns

    def answers_to_others(self, hold: LeaseHold) -> Iterator[EvidencePiece]:
        """Yield what rivals and observers were told who asked during a hold."""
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
                is_named = request.answer and request.answer.value
                if is_named and request.end_ns < until_ns:
                    yield EvidencePiece(ELECTION_OBSERVERS, renewal, request, is_read_back=True)
            elif request.who != hold.holder and request.begin_ns < until_ns:
                yield from self._answer_to_rival(request, renewal, until_ns)

    def _answer_to_rival(self, request: Operation, renewal: Operation, until_ns: int) -> Iterator[EvidencePiece]:
        """Yield the evidence of a request for a key that had to stay taken until a time."""
        end = request.events[-1]
        is_within = end.time < until_ns
        if _has_seen_state(request) and is_within:
            yield EvidencePiece(self._rows.exclusion, renewal, request, is_read_back=True)
            return

        can_wait = request.invocation.f in roles.WAITING_TAKES
        if can_wait and request.answer and not is_within:
            yield EvidencePiece(self._rows.waiter, renewal, request)

        # A node that is down or cut off also lets requests wait or fail.
        if not self._serving.has_served(request, by_ns=min(end.time, until_ns)):
            return
        failure = failure_of(end)
        if is_within:
            is_refused = failure is Failure.REFUSED and (can_wait or not self._marks_refusals)
            is_withheld = is_refused or (can_wait and failure is Failure.TIMEOUT)
        else:
            is_withheld = can_wait and failure in (None, Failure.REFUSED, Failure.TIMEOUT)
        if is_withheld:
            yield EvidencePiece(self._rows.exclusion, renewal, request, is_read_back=is_within, is_wait=True)

    def succession(self, hold: LeaseHold, successor: LeaseHold) -> Iterator[EvidencePiece]:
        """Yield what the next grant of a key shows."""
        grant = successor.grant
        if hold.token is not None and successor.token is not None:
            yield EvidencePiece(self._rows.tokens, hold.grant, grant)
        disconnect = self._disconnects.between(hold.grant, grant)
        releases = [end for end in hold.releases if end.outcome != "fail" and end.invoke < grant.ret]
        if disconnect and not releases:
            yield EvidencePiece(self._rows.disconnect, disconnect, grant)
        if successor.holder == hold.holder:  # a re-entrant lock need not have been free
            return

        renewal = max([hold.grant, *(other for other in hold.renewed if other.ret < grant.ret)], key=BEGIN)
        expiry_ns = hold.exists_until_ns(renewal)
        if releases:
            # A later grant would have come without the release, too. That is so whatever lock delay is declared.
            if hold.released and grant.end_ns < expiry_ns:
                yield EvidencePiece(self._rows.release, hold.released[0], grant)
        elif not disconnect and grant.end_ns >= expiry_ns:
            yield EvidencePiece(self._rows.expiry, renewal, grant, expiry_ns)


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

    def has_served(self, request: Operation, by_ns: int) -> bool:
        """Return whether the node of a request had answered another one by some time, under the same faults."""
        period = self._period(request)
        return period == 0 or self._first_answers_ns.get((request.invocation.node, period), by_ns) < by_ns

    def _period(self, request: Operation) -> int:
        return bisect_right(self._edges_ns, request.begin_ns)


def _has_seen_state(request: Operation) -> bool:
    """Return whether the service itself has looked at a key, and refused it."""
    return request.outcome == "fail" and request.events[-1].observed is not UNSET
