"""Attributes holds that ended early to a limit on the time to live, once a run has measured one without faults.

It changes no verdict: the server has granted more time than it kept. It only gives the right reason.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.checkers.leases.lifetimes import BEGIN, LeaseHold
from kingslayer.checkers.life_cycles import by_key
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.locks.hold import UNLIMITED_NS, Hold
from kingslayer.checkers.words import show
from kingslayer.contract.expiry import CLOCKS_AGREE, earliest_expiry_ns
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.kinds import Freedom, about
from kingslayer.history.leaders import LEADER
from kingslayer.history.op import RUN, TTL_LIMIT, freeze
from kingslayer.history.verdict import Anomaly
from kingslayer.primitives import roles
from kingslayer.units import SECOND_NS

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker

PRECISION_S: Final = 0.5
"""How much a measured lifetime may differ from the true one, because of polls and a busy machine."""


class TtlLimit(msgspec.Struct, frozen=True):
    """The value of the event `ttl-limit`: without any fault, holds of `asked_s` have ended after `limit_s`.

    Attributes:
        lag_s: the longest time that the server took to notice an expiry. The true limit may be so much lower.
    """

    asked_s: float
    limit_s: float
    lag_s: float


class EarlyEnd(NamedTuple):
    """A hold that was gone `age_s` after `start`, its grant or its last renewal, although that promised `ttl_s`."""

    hold: Hold
    start: RecordedOperation
    ttl_s: float
    age_s: float

    def is_shown_by(self, anomaly: Anomaly) -> bool:
        """Return whether an anomaly reports this end, or the harm that its unsuspecting holder did afterwards."""
        if Freedom.ENDS_EARLY not in about(anomaly.kind).freedoms or anomaly.key != self.hold.key:
            return False
        if any(event.index in anomaly.witness for op in (self.hold.grant, self.start) for event in op.events):
            return True

        # A service that checks no owners lets the holder's release end the hold of its successor.
        first = min(anomaly.witness, default=0)
        last = max(anomaly.witness, default=0)
        return any(call.invocation.index < last and call.events[-1].index > first for call in self.hold.released)


def early_ends(history: History, checkers: Sequence[Checker]) -> list[EarlyEnd]:
    """Return the holds that were seen to be gone within their time to live, although nobody had given them back."""
    empty_reads: dict[object, list[RecordedOperation]] = {}
    for read in history.operations((LEADER,)):
        if read.answer and read.answer.value is None:
            empty_reads.setdefault(freeze(read.invocation.key), []).append(read)

    holds = [hold for checker in checkers if isinstance(checker, Holders) for hold in checker.holds(history)]
    return [end for of_key in by_key(holds) for end in _ends_of_key(of_key, empty_reads.get(freeze(of_key[0].key), ()))]


def _ends_of_key(holds: Sequence[Hold], empty_reads: Sequence[RecordedOperation]) -> Iterator[EarlyEnd]:
    for position, hold in enumerate(holds):
        signs = [*hold.gone, *(successor.grant for successor in holds[position + 1 : position + 2])]
        next_read = bisect_right(empty_reads, hold.since_ns, key=BEGIN)
        signs += empty_reads[next_read : next_read + 1]
        if not signs or hold.ttl_ns == UNLIMITED_NS:
            continue

        gone_ns = min(sign.end_ns for sign in signs)
        calls = [call for call in hold.calls if call.begin_ns <= gone_ns and call not in hold.gone]
        if any(call.invocation.f in roles.ENDS and call.outcome != "fail" for call in calls):
            continue

        start = max([hold.grant, *(call for call in hold.renewed if call.end_ns < gone_ns)], key=BEGIN)
        ttl_ns = hold.ttl_ns_of(start) if isinstance(hold, LeaseHold) else hold.ttl_ns
        age_ns = gone_ns - start.begin_ns
        if gone_ns < earliest_expiry_ns(start.begin_ns, ttl_ns):
            yield EarlyEnd(hold, start, ttl_ns / SECOND_NS, age_ns / SECOND_NS)


def limit_of(
    long_s: float, long_lives_s: Sequence[float], usual_s: float, usual_lives_s: Sequence[float]
) -> TtlLimit | None:
    """Return the limit that explains how long some undisturbed holds have lasted; None if no limit does.

    The holds with the usual time to live show how late the server frees an expired hold.
    """
    if math.inf in (*long_lives_s, *usual_lives_s):
        return None

    lags_s = [max(0.0, life_s - usual_s) for life_s in usual_lives_s]
    shortened_s = [*long_lives_s, *(life_s for life_s in usual_lives_s if life_s < usual_s * (1 - CLOCKS_AGREE))]
    # A server that halves each time, or drops all holds at once, has a bug that no declaration fixes.
    if max(shortened_s) - min(shortened_s) > 2 * (max(lags_s) + PRECISION_S):
        return None

    measured_s = min(shortened_s) - min(lags_s)
    # Limits are usually whole seconds, and one that is too low does no harm.
    limit_s = math.floor(measured_s + PRECISION_S / 2) or round(measured_s, 1)
    return TtlLimit(long_s, limit_s, round(max(lags_s), 3)) if limit_s >= PRECISION_S else None


def with_ttl_limit(anomalies: Sequence[Anomaly], history: History, checkers: Sequence[Checker]) -> tuple[Anomaly, ...]:
    """Return the anomalies, with the run's measured limit as the reason for each hold that had reached it."""
    event = next((op for op in history.non_client_events if (op.process, op.f) == (RUN, TTL_LIMIT)), None)
    if event is None:
        return tuple(anomalies)

    limit = history.value(event, TtlLimit)
    lowest_s = limit.limit_s - limit.lag_s - PRECISION_S / 2  # a younger hold was really lost
    ends = [end for end in early_ends(history, checkers) if end.ttl_s > limit.limit_s and end.age_s >= lowest_s]
    return tuple(_attributed(anomaly, ends, limit) for anomaly in anomalies)


def _attributed(anomaly: Anomaly, ends: Sequence[EarlyEnd], limit: TtlLimit) -> Anomaly:
    end = next((end for end in ends if end.is_shown_by(anomaly)), None)
    if end is None:
        return anomaly

    summary = (
        f"the server shortens a time to live to {limit.limit_s:g} s without saying so: {end.hold.holder} got "
        f"{show(end.hold.key)} for {end.ttl_s:g} s, but had lost it {end.age_s:.1f} s later. Holds of "
        f"{limit.asked_s:g} s also ended at that limit without any fault. If that is by design, declare "
        f"ttl_max_s = {limit.limit_s:g}"
    )
    kind = "lost early" if anomaly.kind == "lost state" else anomaly.kind  # no restart has lost it
    return replace(anomaly, kind=kind, summary=summary, ttl_limit_s=limit.limit_s)
