"""One lease as its clients saw it, and the answers about it that contradict each other.

A lease expires when its time to live (TTL) is over. The service counts the TTL from the moment at which it handled the
grant or the last renewal. A client knows only that this moment lies between its request and the reply. So there are two
bounds:

- The lease certainly exists for one TTL, counted from when the client *sent* the last renewal that was acknowledged.
- The lease has expired at the latest one TTL after the last renewal *returned*, plus the time by which the service may
  be late.

Clocks of different machines may differ by CLOCKS_AGREE.

Why it is sound: each anomaly consists of two answers of the service that cannot both be true, no matter at which moment
between request and reply the service handled each of them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate
from operator import attrgetter
from typing import Any, Final, NamedTuple

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.words import seconds
from kingslayer.history.history import NEVER_COMPLETES, History, Operation
from kingslayer.history.op import STATUS
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Held

CLOCKS_AGREE: Final = 0.01
"""Two clocks differ by at most this share of the time that they measure."""

SECOND_NS: Final = 1_000_000_000
UNLIMITED_NS: Final = 1 << 61
"""The time to live of a hold that never expires."""

BEGIN: Final = attrgetter("begin_ns")
END: Final = attrgetter("end_ns")


class Certain(NamedTuple):
    """Until when a lease certainly existed.

    Attributes:
        until_ns: the lease existed at least until then.
        why: what ended the certain hold, as a template for its end time, such as "until it gave it up at {}".
        proof: the operations that it follows from.
    """

    until_ns: int
    why: str
    proof: tuple[Operation, ...]

    def until(self, time: str) -> str:
        """Return what ended the certain time, for messages, with `until_ns` as a text."""
        return self.why.format(time)


@dataclass(slots=True)
class Lifetime:
    """The operations on one lease. An operation on another lease of the same name must not be among them.

    Attributes:
        key: the lease's name in the history, or that of the lock or election that it is for.
        name: what messages call it, such as 'lock "l1" of process 3 (token 7)'.
        ttl_ns: its time to live.
        granted: the grant, which was acknowledged.
        renewed: the renewals that were acknowledged.
        maybe_renewed: the renewals of unknown outcome.
        seen: other operations, of any client, whose answer shows that the lease existed.
        gone: operations, of any client, whose answer says that the lease had ended.
        releases: operations that may have ended the lease.
        released: those of `releases` that were acknowledged.
        calls: the operations that name the lease, whatever their outcomes.
        connected_ns: if the lease ends with its client's connection, until when that certainly was open.
    """

    key: Any
    name: str
    ttl_ns: int
    granted: Operation
    renewed: list[Operation] = field(default_factory=list)
    maybe_renewed: list[Operation] = field(default_factory=list)
    seen: list[Operation] = field(default_factory=list)
    gone: list[Operation] = field(default_factory=list)
    releases: list[Operation] = field(default_factory=list)
    released: list[Operation] = field(default_factory=list)
    calls: list[Operation] = field(default_factory=list)
    connected_ns: int = NEVER_COMPLETES

    @property
    def renewals(self) -> list[Operation]:
        """The grant and all acknowledged renewals, in the order of their invocations."""
        return sorted([self.granted, *self.renewed], key=BEGIN)

    @property
    def ttl(self) -> str:
        """The time to live, for messages."""
        return "an unlimited time" if self.ttl_ns == UNLIMITED_NS else f"{self.ttl_ns / SECOND_NS:g} s"

    @property
    def was_seen_to_expire(self) -> bool:
        """Whether the service told of its end before anybody had asked for the end."""
        return any(all(each is gone or each.begin_ns > gone.end_ns for each in self.releases) for gone in self.gone)

    def exists_until_ns(self, renewal: Operation) -> int:
        """Return until when the lease certainly exists, by its grant or by one renewal alone."""
        return min(self.connected_ns, renewal.begin_ns + int(self.ttl_ns * (1 - CLOCKS_AGREE)))

    def certain(self) -> Certain:
        """Return until when the client that got the lease certainly held it.

        The hold begins when the grant returns. It ends at the earliest of these:

        - The client asks to release the lease.
        - The service tells a client that the lease has ended.
        - The TTL is over, counted from when the client sent the grant or its last acknowledged renewal. If an answer
          shows that the lease existed later, the hold lasts at least until that question was sent, because a lease that
          has ended does not come back.
        """
        evidence = max([self.granted, *self.renewed], key=BEGIN)
        until_ns, why = self.exists_until_ns(evidence), f"until its lease of {self.ttl} expired, at {{}} or later"
        if until_ns == self.connected_ns:
            why = "until {} at least"
        if self.seen and (seen := max(self.seen, key=BEGIN)).begin_ns > until_ns:
            evidence, until_ns, why = seen, seen.begin_ns, "until {} at least, as a later answer shows"
        proof: tuple[Operation, ...] = (evidence,)
        if self.releases and (release := min(self.releases, key=BEGIN)).begin_ns < until_ns:
            until_ns, why, proof = release.begin_ns, "until it gave it up at {}", (evidence, release)
        if self.gone and (gone := min(self.gone, key=END)).end_ns < until_ns:
            until_ns, why, proof = gone.end_ns, "until it was told of the end at {}", (evidence, gone)
        return Certain(until_ns, why, proof)


class QuietPeriods:
    """The times in which nothing delays the end of a lease.

    A fault or a stall of a machine may delay it. So may a new leader, which may give each lease its whole TTL again.

    Args:
        history: its faults, its stalls and the nodes' statuses are read.
    """

    def __init__(self, history: History) -> None:
        faults = [
            (fault.inject_ns, NEVER_COMPLETES if fault.end_ns is None else fault.end_ns) for fault in history.faults
        ]
        stalled = [(stall.begin_ns, stall.end_ns) for stall in stalls(history)]
        found = sorted([*faults, *stalled, *((time_ns, time_ns) for time_ns in _new_terms(history))])
        self._begins = [begin_ns for begin_ns, _ in found]
        self._ends = list(accumulate((end_ns for _, end_ns in found), max))

    def since_ns(self, time_ns: int) -> int:
        """Return when the quiet period around a time began; if the time is in none, when the next one begins."""
        before = bisect_right(self._begins, time_ns)
        return self._ends[before - 1] if before else 0

    def until_ns(self, time_ns: int) -> int:
        """Return when the quiet period around a time ends; the time itself if it is in none."""
        if self.since_ns(time_ns) > time_ns:
            return time_ns
        after = bisect_right(self._begins, time_ns)
        return self._begins[after] if after < len(self._begins) else NEVER_COMPLETES


def _new_terms(history: History) -> Iterable[int]:
    """Yield the time at which a node first reported each new term."""
    newest = 0
    for op in history.non_client_events:
        if op.f == STATUS and op.type == "ok" and isinstance(op.value, dict):
            term = op.value.get("term")
            if isinstance(term, int) and term > newest:
                newest = term
                yield op.time


def contradictions(life: Lifetime, quiet: QuietPeriods, late_ns: int, *, is_final: bool = True) -> list[Finding]:
    """Return the anomalies of a lease.

    Args:
        life: the lease.
        quiet: the times in which nothing delays the lease's end.
        late_ns: the service may end a lease this much later than its TTL.
        is_final: False if a lease that has expired may be renewed.
    """
    early = _ended_early(life)
    if not is_final:
        found = [early and _lost(life, *early), _revived(replace(life, gone=[]), None)]
        return [finding for finding in found if finding]
    found = [early and _lost(life, *early), _revived(life, early), _late(life, quiet, late_ns)]
    return [finding for finding in found if finding]


def lease_situations(lives: Sequence[Lifetime], *, expires: bool) -> dict[str, int]:
    """Count the answers that could have shown an early end of a lease, and the expiries that clients saw."""
    answers = sum(len(life.renewed) + len(life.seen) + len(life.released) + len(life.gone) for life in lives)
    expiries = {"expiries": sum(life.was_seen_to_expire for life in lives)} if expires else {}
    return {"answers_about_a_lease": answers, **expiries}


def kept_promises(what: str, situations: Mapping[str, int]) -> str:
    """Return what leases without an anomaly show about a "lock" or a "key". If none expired, they show less."""
    expiry = f", and no {what} outlived its lease" if situations.get("expiries") else ""
    return f"No {what} was lost before its lease expired{expiry}."


def _ended_early(life: Lifetime) -> tuple[Operation, Operation] | None:
    """Return the first answer that the lease had ended while it certainly existed, after the renewal that proves it.

    The answer proves nothing if somebody had asked for the end of the lease before it returned.
    """
    renewals = life.renewals
    for gone in sorted(life.gone, key=END):
        if any(release.begin_ns < gone.end_ns and release is not gone for release in life.releases):
            return None
        last = bisect_left(renewals, gone.end_ns, key=BEGIN) - 1
        if last >= 0 and gone.end_ns < life.exists_until_ns(renewals[last]):
            return renewals[last], gone
    return None


def _lost(life: Lifetime, renewal: Operation, gone: Operation) -> Finding:
    """Return the finding of a lease that ended early, or that only seemed to: then it was seen again."""
    told, renewed = seconds(gone.end_ns, renewal.begin_ns)
    did = "granted" if renewal is life.granted else "renewed"
    summary = (
        f"the service said at {told} that {life.name} had ended, but it was {did} for {life.ttl} at {renewed} or later"
    )
    begin_ns = min(renewal.end_ns, gone.begin_ns)
    end_ns = max(
        gone.end_ns,
        min([life.exists_until_ns(renewal), *(each.begin_ns for each in life.releases if each is not gone)]),
    )
    holds = (Held(renewal.invocation.index, "has a valid lease", begin_ns, end_ns),)
    seen = _seen_after(life, gone)
    if seen is None:
        summary += ", and nobody had ended it"
        return Finding("lost early", summary, events_of(renewal, gone), life.key, wrong=gone, holds=holds)
    summary += f", and a request at {seconds(seen.begin_ns)[0]} found it again"
    return Finding("denied", summary, events_of(renewal, gone, seen), life.key, wrong=gone, holds=holds)


def _seen_after(life: Lifetime, end: Operation) -> Operation | None:
    """Return the first answer that shows the lease, to a question that was asked after `end` had returned."""
    later = (seen for seen in (*life.seen, *life.renewed) if seen.begin_ns > end.end_ns)
    return min(later, key=END, default=None)


def _revived(life: Lifetime, early: tuple[Operation, Operation] | None) -> Finding | None:
    """Find an answer that shows the lease after the service had acknowledged its end."""
    end = min((*life.gone, *life.released), key=END, default=None)
    seen = None if end is None else _seen_after(life, end)
    if end is None or seen is None or (early and early[1] is end):  # that is "denied", not "revived"
        return None
    ended, asked = seconds(end.end_ns, seen.begin_ns)
    summary = f"a request at {asked} found {life.name}, but the service had confirmed at {ended} that it had ended"
    return Finding("revived", summary, events_of(end, seen), life.key)


def _late(life: Lifetime, quiet: QuietPeriods, late_ns: int) -> Finding | None:
    """Find an answer that shows the lease long after its TTL was over."""
    renewals = life.renewals
    returns = list(accumulate(map(END, renewals), max))
    ttl_ns = int(life.ttl_ns * (1 + CLOCKS_AGREE))
    doubtful_ns = min(map(BEGIN, life.maybe_renewed), default=NEVER_COMPLETES)
    for seen in sorted((*life.seen, *life.renewed), key=BEGIN):
        if doubtful_ns < seen.begin_ns:
            return None
        last = bisect_left(renewals, seen.begin_ns, key=BEGIN) - 1  # a later renewal cannot revive the lease
        if last >= 0 and seen.begin_ns > max(returns[last], quiet.since_ns(seen.begin_ns)) + ttl_ns + late_ns:
            asked, renewed = seconds(seen.begin_ns, returns[last])
            renewal = "grant" if last == 0 else "last renewal"
            summary = (
                f"a request at {asked} still found {life.name}, but its {renewal}, for {life.ttl}, had returned by "
                f"{renewed}, and no fault and no new leader had delayed its end"
            )
            return Finding("late expiry", summary, events_of(renewals[last], seen), life.key)
    return None
