"""Judges the requests for a key that got no answer. The specification would let them wait for ever."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Final

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.leases.lifetimes import BEGIN, SLOW_NS, LeaseHold
from kingslayer.checkers.life_cycles import by_key
from kingslayer.checkers.locks.hold import UNLIMITED_NS
from kingslayer.checkers.locks.specification import HoldSpecification
from kingslayer.checkers.specifications import GRACE_NS, REFUSALS_MAX, AllowedDelays
from kingslayer.checkers.words import seconds, show
from kingslayer.history.history import NEVER_COMPLETES, RecordedOperation
from kingslayer.primitives import roles
from kingslayer.units import SECOND_NS

WAKE_NS: Final = 5 * SECOND_NS
"""How long a waiter may sleep on after its key must have become free. It covers the back-off of one that polls."""


class Waits:
    """The rules about unanswered requests. Each method takes the holds and the requests of one key."""

    def __init__(self, specification: HoldSpecification, delays: AllowedDelays, all_holds: Sequence[LeaseHold]) -> None:
        self._specification = specification
        self._delays = delays
        successions = (pair for of_key in by_key(all_holds) for pair in pairwise(of_key))
        self._takeovers = [(old, new) for old, new in successions if not old.releases and old.holder != new.holder]

    def forgotten_waiter(self, holds: Sequence[LeaseHold], requests: Sequence[RecordedOperation]) -> Finding | None:
        """Find a request that waited in vain while its key was free.

        All requests of unknown outcome must be such waiters, because any other one may have taken the key.
        """
        unknown = [request for request in requests if request.outcome == "info" and request.invocation.f != "leader"]
        if not unknown or not all(self._has_waited_while_free(holds, request) for request in unknown):
            return None

        waiter = unknown[0]
        # The key was really free only if another request got it right after the waiter had given up.
        next_grant = next((later.grant for later in holds if later.grant.begin_ns >= _ended_ns(waiter)), None)
        if next_grant is None or next_grant.end_ns - _ended_ns(waiter) > SLOW_NS:
            return None

        hold = _newest(holds, waiter)
        asked, gave_up, granted = seconds(waiter.begin_ns, _ended_ns(waiter), hold.since_ns)
        end = "had given it back" if hold.released else f"had got it at {granted} for only {hold.ttl_of(hold.grant)}"
        summary = (
            f"{waiter.who} waited for {hold.noun} {show(hold.key)} from {asked} to {gave_up} without an answer, "
            f"although {hold.who} {end}. Then {next_grant.who} got it at once"
        )
        return Finding(
            "waiter not woken", summary, events_of(hold.grant, waiter, *hold.released[:1], next_grant), hold.key
        )

    def in_vain(self, holds: Sequence[LeaseHold], requests: Sequence[RecordedOperation]) -> Iterator[str]:
        """Yield a doubt if a key was overdue, and requests for it still timed out or failed."""
        overdue_requests = 0
        first_unknown = next((request for request in requests if request.outcome == "info"), None)
        for request in requests:
            if request.answer or request.invocation.f == "leader":
                continue
            hold = _newest(holds, request)
            renewal = _last_renewal(hold)
            waited_ns = _ended_ns(request) - max(_ended_ns(renewal), self._delays.grants_since_ns(request))
            is_overdue = waited_ns > self._specification.granted_after_ns(hold.ttl_ns_of(renewal))
            if is_overdue or (request is first_unknown and self._has_waited_while_free(holds, request)):
                overdue_requests += 1

            # A quick failure may have lost a race. A request of unknown outcome may have waited for its whole timeout.
            tolerated = 0 if request.outcome == "info" else REFUSALS_MAX
            if overdue_requests > tolerated:
                since = "it was given back" if hold.released else f"its last renewal for {hold.ttl_of(renewal)}"
                yield (
                    f"nobody got {hold.noun} {show(hold.key)} for {waited_ns / 1e9:.0f} s after {since}. That is no "
                    f"proof: the requests were not refused, but ended with: {request.events[-1].error}"
                )
                return

    def _has_waited_while_free(self, holds: Sequence[LeaseHold], request: RecordedOperation) -> bool:
        """Return whether a blocking request was still open long after its key had to be free."""
        hold = _newest(holds, request)
        can_wait = request.invocation.f in roles.WAITING_TAKES
        may_be_swallowed = self._delays.has_met_fault(request)
        if not can_wait or may_be_swallowed or hold.maybe_renewed:
            return False

        free_ns = max(request.begin_ns, self._free_ns(hold, request))
        return _ended_ns(request) >= free_ns + _nap_ns(hold, request) + WAKE_NS

    def _free_ns(self, hold: LeaseHold, request: RecordedOperation) -> int:
        """Return by when a hold had to leave its key free for the node of a request."""
        specification = self._specification
        calm_ns = self._delays.grants_since_ns(request)
        if hold.released:
            return max(hold.released[0].end_ns, calm_ns) + specification.late_ns + GRACE_NS

        renewal = _last_renewal(hold)
        started_ns = max(_ended_ns(renewal), calm_ns)
        ttl_ns = hold.ttl_ns_of(renewal)
        # Once a hold that expired later has been taken over, the reaper has run, and any lock delay is over.
        takeovers_ns = (new.since_ns for old, new in self._takeovers if old.until_ns >= started_ns + ttl_ns)
        reaped_ns = min(takeovers_ns, default=NEVER_COMPLETES) + specification.late_ns
        return min(reaped_ns, started_ns + specification.granted_after_ns(ttl_ns))


def _nap_ns(hold: LeaseHold, waiter: RecordedOperation) -> int:
    """Return how long a waiter may sleep: its own TTL, or the longer TTL of a hold that was released meanwhile."""
    waiter_ttl_ns = int(asked_ttl_s(waiter) * SECOND_NS)
    if not hold.released:
        return waiter_ttl_ns
    if hold.released[0].end_ns <= waiter.begin_ns:  # the key was already free
        return 0
    return waiter_ttl_ns if hold.ttl_ns == UNLIMITED_NS else max(waiter_ttl_ns, hold.ttl_ns)


def asked_ttl_s(request: RecordedOperation) -> float:
    """Return the time to live that a request asks for; 0 if it names none."""
    value = request.invocation.value
    ttl_s = value.get("ttl_s") if type(value) is dict else None
    return ttl_s if isinstance(ttl_s, int | float) else 0.0


def _ended_ns(request: RecordedOperation) -> int:
    """Return when a client stopped waiting, whatever the outcome."""
    return request.events[-1].time


def _last_renewal(hold: LeaseHold) -> RecordedOperation:
    """Return the grant or renewal that was sent last, including renewals of unknown outcome."""
    return max((*hold.renewals, *hold.maybe_renewed), key=BEGIN)


def _newest(holds: Sequence[LeaseHold], request: RecordedOperation) -> LeaseHold:
    """Return the last hold that was asked for before a request ended."""
    earlier = (hold for hold in holds if hold.grant.begin_ns < _ended_ns(request))
    return max(earlier, key=attrgetter("since_ns"), default=holds[0])
