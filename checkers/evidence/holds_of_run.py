"""What the readings of holds.py share: the holds of each key, and the requests of others around them."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import accumulate, pairwise
from typing import Any, Final, NamedTuple

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.evidence.pieces import Disconnects, last_before
from kingslayer.checkers.leases.connections import ClientConnections
from kingslayer.checkers.leases.lifetimes import BEGIN, LeaseHold
from kingslayer.checkers.life_cycles import by_key, is_of_cycle
from kingslayer.checkers.locks.answers import first_full_ns, is_refusal
from kingslayer.checkers.locks.specification import HoldSpecification
from kingslayer.checkers.locks.waits import asked_ttl_s
from kingslayer.checkers.specifications import AllowedDelays
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.leaders import LEADER
from kingslayer.history.op import freeze
from kingslayer.primitives import roles

QUESTIONS: Final = (*roles.HOLD_RENEWALS, *roles.HOLD_CHECKS)


class Visit(NamedTuple):
    """The request of a rival or an observer for a key that a renewal had reserved until some time."""

    hold: LeaseHold
    request: RecordedOperation
    renewal: RecordedOperation
    until_ns: int


class Succession(NamedTuple):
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


class HoldsOfRun:
    """The locks, leaderships or leases of one run. Only the readings of time limits need the specification."""

    def __init__(
        self,
        history: History,
        holds: Sequence[LeaseHold],
        specification: HoldSpecification | None = None,
        features: Features = FULL,
    ) -> None:
        self.history = history
        self.features = features
        self.timeline = freedoms_of(history).timeline
        self._specification = specification
        self._serving = _ServingNodes(history)
        self._disconnects = Disconnects(history)

        self._requests: dict[Any, list[RecordedOperation]] = defaultdict(list)
        self._marks_refusals = False
        for request in history.operations((*roles.EXCLUSIVE_TAKES, LEADER)):
            self._requests[freeze(request.invocation.key)].append(request)
            if is_refusal(request):
                self._marks_refusals = True

        self.holds: list[LeaseHold] = []
        self.observers: list[Visit] = []
        self.rivals: list[Visit] = []
        self.successions: list[Succession] = []
        self._by_key: dict[Any, Sequence[LeaseHold]] = {}
        self._next: dict[int, Succession] = {}
        self._takes: dict[Any, _Takes] = {}
        for of_key in by_key(holds):
            self.holds += of_key
            self._by_key[freeze(of_key[0].key)] = of_key
            for hold in of_key:
                self._add_visits(hold)
            for hold, successor in pairwise(of_key):
                self._add_succession(hold, successor)

    @property
    def specification(self) -> HoldSpecification:
        """The limits within which a hold must end."""
        assert self._specification
        return self._specification

    @cached_property
    def delays(self) -> AllowedDelays:
        """The delays that the run's faults allow."""
        return AllowedDelays(self.history, (hold.grant for hold in self.holds))

    def holds_of(self, key: Any) -> Sequence[LeaseHold]:
        """Return the holds of a key."""
        return self._by_key.get(freeze(key), ())

    def ends_of(self, hold: LeaseHold) -> Sequence[RecordedOperation]:
        """Return what has certainly ended a hold: its release, and the next grant unless that was a double grant."""
        pair = self._next.get(hold.grant.row)
        if pair is None or not pair.successor.follows(hold):
            return hold.released
        may_have_ended = pair.may_be_released or hold.exists_until_ns(pair.renewal) <= pair.successor.since_ns
        return [*hold.released, pair.successor.grant] if may_have_ended else hold.released

    def may_be_cut_off(self, hold: LeaseHold, call: RecordedOperation) -> bool:
        """Return whether a hold may have ended with its connection since it was last confirmed before a call."""
        if not self.features.needs_connection:
            return False
        own = (answer for answer in (*hold.renewed, *hold.seen) if answer.who == hold.holder)
        return self._connections.open_until_ns(last_before(call, own) or hold.grant) <= call.end_ns

    @cached_property
    def _connections(self) -> ClientConnections:
        return ClientConnections(self.history)

    def denied_elsewhere(self, hold: LeaseHold) -> Iterator[RecordedOperation]:
        """Yield the denials that the rules do not judge, because a twin or another node got them."""
        for call in hold.calls:
            recorded = self.history.completion(call.row) if call.outcome == "info" else None
            if recorded and recorded.type == "ok" and not recorded.value["held"]:
                yield self.history.operation(call.row)

    def was_left_waiting(self, visit: Visit) -> bool:
        """Return whether a rival got no grant during a hold, although its node served others."""
        request = visit.request
        end = request.events[-1]
        # A node that is down or cut off also lets requests wait or fail.
        if not self._serving.has_served(request, by_ns=min(end.time, visit.until_ns)):
            return False

        can_wait = request.invocation.f in roles.WAITING_TAKES
        failure = failure_of(end)
        if visit.until_ns <= end.time:
            return can_wait and failure in (None, Failure.REFUSED, Failure.TIMEOUT)
        # If the service reports what it saw when it refuses, a bare refusal counts only for a waiting request.
        is_refused = failure is Failure.REFUSED and (can_wait or not self._marks_refusals)
        return is_refused or (can_wait and failure is Failure.TIMEOUT)

    def refusals_after(self, hold: LeaseHold, since_ns: int) -> list[RecordedOperation]:
        """Return the refusals of a key after a time, for as long as nobody but this hold can have been in their way."""
        pair = self._next.get(hold.grant.row)
        if pair and pair.successor.grant.begin_ns <= since_ns:
            return []
        key = freeze(hold.key)
        if key not in self._takes:
            self._takes[key] = _Takes(self._requests[key], self._by_key[key])
        return self._takes[key].refusals_after(hold, since_ns)

    def calm_since_ns(self, hold: LeaseHold, refusal: RecordedOperation) -> int:
        """Return from when the time counts for which a key may still be refused."""
        met_wrong_clock = self.timeline.skewed_since_ns(hold.grant.begin_ns) <= refusal.end_ns
        return NEVER_COMPLETES if met_wrong_clock else self.delays.grants_since_ns(refusal)

    def may_exceed_limit(self, refusal: RecordedOperation) -> bool:
        """Return whether a limit on the number of holds, or on the time to live, may explain a refusal."""
        granted_ttls_s, full_ns = self._limits
        return refusal.end_ns >= full_ns or asked_ttl_s(refusal) not in granted_ttls_s

    @cached_property
    def _limits(self) -> tuple[set[float], int]:
        granted_ttls_s = {asked_ttl_s(hold.grant) for hold in self.holds}
        of_scripts = [requests for key, requests in self._requests.items() if requests and is_of_cycle(key)]
        return granted_ttls_s, first_full_ns(of_scripts, granted_ttls_s, self.delays)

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
                self.observers.append(Visit(hold, request, renewal, until_ns))
            elif request.who != hold.holder and request.begin_ns < until_ns:
                self.rivals.append(Visit(hold, request, renewal, until_ns))

    def _add_succession(self, hold: LeaseHold, successor: LeaseHold) -> None:
        """Record two successive holds of a key, with what may have ended the first one."""
        next_grant = successor.grant
        last_renewal = max([hold.grant, *(other for other in hold.renewed if other.ret < next_grant.ret)], key=BEGIN)
        disconnect = self._disconnects.between(hold.grant, next_grant)
        may_be_released = any(end.outcome != "fail" and end.invoke < next_grant.ret for end in hold.releases)
        met_wrong_clock = self.timeline.skewed_since_ns(hold.grant.begin_ns) <= next_grant.end_ns
        pair = Succession(hold, successor, last_renewal, disconnect, may_be_released, met_wrong_clock)
        self.successions.append(pair)
        self._next[hold.grant.row] = pair


class _Takes:
    """The requests for one key, in the order in which they were sent."""

    def __init__(self, requests: Sequence[RecordedOperation], holds: Sequence[LeaseHold]) -> None:
        self._takes = [request for request in requests if request.invocation.f != LEADER]
        # A request of unknown outcome never ends: it may take or renew the key at any later time.
        self._ended_ns = [*accumulate((take.end_ns for take in self._takes), max)]
        unknown_calls = (call for hold in holds for call in hold.calls if call.outcome == "info")
        self._unknown_since_ns = min(map(BEGIN, unknown_calls), default=NEVER_COMPLETES)

    def refusals_after(self, hold: LeaseHold, since_ns: int) -> list[RecordedOperation]:
        """Return the refusals between a time and the next grant that overlapped no other request."""
        takes = self._takes
        refusals = []
        for position in range(bisect_left(takes, hold.grant.begin_ns, key=BEGIN), len(takes)):
            take = takes[position]
            if take.row == hold.grant.row:
                continue
            if take.outcome != "fail" or self._unknown_since_ns <= take.end_ns:
                break
            is_first = position == 0 or self._ended_ns[position - 1] < take.begin_ns
            is_alone = is_first and all(take.end_ns < later.begin_ns for later in takes[position + 1 : position + 2])
            if is_alone and is_refusal(take) and since_ns < take.begin_ns:
                refusals.append(take)
        return refusals


class _ServingNodes:
    """Knows which nodes have answered since a fault last began or ended."""

    def __init__(self, history: History) -> None:
        edges_ns = (
            time_ns
            for fault in history.faults_and_restarts
            for time_ns in (fault.inject_ns, fault.active_ns, fault.end_ns)
        )
        self._edges_ns = sorted(time_ns for time_ns in edges_ns if time_ns is not None)
        self._first_answers_ns: dict[tuple[str | None, int], int] = {}
        for operation in history.operations((*roles.EXCLUSIVE_TAKES, *QUESTIONS, *roles.HOLD_ENDS, LEADER)):
            if operation.answer or is_refusal(operation):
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
