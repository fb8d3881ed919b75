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
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec import UNSET

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.locks.hold import UNLIMITED_NS, Hold
from kingslayer.checkers.premises import premise_for
from kingslayer.checkers.words import seconds, show
from kingslayer.contract.expiry import CLOCKS_AGREE, earliest_expiry_ns
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.op import STATUS, UNANSWERED, Op
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Held
from kingslayer.primitives import roles
from kingslayer.primitives.operation import Role
from kingslayer.units import SECOND_NS

USUAL_TTL_NS: Final = 3 * SECOND_NS
"""The longest time to live that a workload asks for by default."""

SLOW_NS: Final = 2 * SECOND_NS
"""A change that takes this long shows an overloaded server. It is the shortest grace period for an expiry."""
_PROMPT_CHANGES: Final = (*roles.with_role(Role.TAKE, roles.HOLDS, waits=False), *roles.HOLD_ENDS, "submit", "complete")
_OF_CLIENT_ALONE: Final = (*UNANSWERED, "freeze", "write", "watch")

BEGIN: Final = attrgetter("begin_ns")
END: Final = attrgetter("end_ns")


class CertainUntil(NamedTuple):
    """Until when a lease certainly existed.

    Attributes:
        until_ns: the lease existed at least until then.
        why: what ended the certain hold, as a template for its end time, such as "until it gave it up at {}".
        proof: the operations that it follows from.
    """

    until_ns: int
    why: str
    proof: tuple[RecordedOperation, ...]

    def until(self, time: str) -> str:
        """Return a phrase such as "until it gave it up at 2.5 s". `time` is `until_ns`, already formatted."""
        return self.why.format(time)


class ResourceWrite(NamedTuple):
    """A write to the resource that a lock or a leadership guards.

    Attributes:
        operation: the write.
        sequence: its place among all writes of the run.
        fenced: whether the resource that checks fencing tokens accepted it; None if the client had no token.
    """

    operation: RecordedOperation
    sequence: int
    fenced: bool | None


@dataclass(slots=True, kw_only=True)
class LeaseHold(Hold):
    """A lock, a leadership or a lease of a cluster, and everything that clients did with it.

    Attributes:
        noun: "lock", "election" or "lease".
        candidate: the id by which its client was elected; empty unless it is a leadership.
        token: the fencing token, or the term; None if it has none.
        maybe_renewed: the renewals of unknown outcome.
        seen: other operations, of any client, whose answer shows that the lease existed.
        releases: the operations that may have ended the lease.
        connected_ns: if the lease ends with its client's connection, until when that certainly was open.
        writes: the client's writes to the guarded resource.
        froze: whether the client was silent for a long time after it had last checked its clock.
        ended: whether the service said, in the grant itself, that the lease had already ended.
    """

    noun: str = "lock"
    candidate: str = ""
    token: int | None = None
    calls: list[RecordedOperation] = field(default_factory=list)
    renewed: list[RecordedOperation] = field(default_factory=list)
    released: list[RecordedOperation] = field(default_factory=list)
    gone: list[RecordedOperation] = field(default_factory=list)
    maybe_renewed: list[RecordedOperation] = field(default_factory=list)
    seen: list[RecordedOperation] = field(default_factory=list)
    releases: list[RecordedOperation] = field(default_factory=list)
    connected_ns: int = NEVER_COMPLETES
    writes: list[ResourceWrite] = field(default_factory=list)
    froze: bool = False
    ended: bool = False

    @property
    def process(self) -> int | str:
        """The number of its client."""
        return self.grant.invocation.process

    @property
    def who(self) -> str:
        """The client, for messages: "process 3 (token 7)"."""
        details = [self.candidate] if self.candidate else []
        if self.token is not None:
            details.append(f"{'term' if self.candidate else 'token'} {self.token}")
        return f"{self.holder} ({', '.join(details)})" if details else self.holder

    @property
    def name(self) -> str:
        """What messages call it, such as 'lock "l1" of process 3 (token 7)'. A lease belongs to no client."""
        what = f"{self.noun} {show(self.key)}"
        return what if self.noun == "lease" else f"{what} of {self.who}"

    @property
    def events(self) -> tuple[Op, ...]:
        """The events that prove for how long it was held."""
        return events_of(self.grant, *self.certain().proof)

    @property
    def held(self) -> Held:
        """This hold in the form that Anomaly.holds needs."""
        what = "is the leader" if self.candidate else "holds the lock"
        return Held(self.grant.invocation.index, what, self.since_ns, self.until_ns, self.is_given_up_at(self.until_ns))

    def follows(self, earlier: LeaseHold) -> bool:
        """Return whether it was certainly granted after another hold of its key.

        That is so if it was asked for later. It is also so if its answer came later, and it was still valid then.
        """
        if earlier.grant.ret < self.grant.invoke:
            return True
        return earlier.since_ns < self.since_ns < self.exists_until_ns(self.grant)

    def may_reenter(self, previous: LeaseHold) -> bool:
        """Return whether it may be the previous hold of its key, which a re-entrant service has granted again."""
        has_ended = any(end.ret < self.grant.invoke for end in (*previous.released, *previous.gone))
        return (self.process, self.token) == (previous.process, previous.token) and not has_ended

    def is_given_up_at(self, time_ns: int) -> bool:
        """Return whether somebody asked for its end at this very time."""
        return any(release.begin_ns == time_ns for release in self.releases)

    @property
    def renewals(self) -> list[RecordedOperation]:
        """The grant and all acknowledged renewals, in the order of their invocations."""
        return sorted([self.grant, *self.renewed], key=BEGIN)

    @property
    def was_seen_to_expire(self) -> bool:
        """Whether the service told of its end before anybody had asked for the end.

        A release that is itself told "already ended" did not cause that end, so it counts as such an answer.
        """
        return any(
            all(release is gone or release.begin_ns > gone.end_ns for release in self.releases) for gone in self.gone
        )

    def ttl_ns_of(self, call: RecordedOperation) -> int:
        """Return the time to live that the grant or a renewal has started. An extension may ask for a longer one."""
        asked = call.invocation.value
        ttl_s = asked.get("ttl_s") if call.invocation.f == "extend" and type(asked) is dict else None
        return max(self.ttl_ns, int(ttl_s * SECOND_NS)) if isinstance(ttl_s, int | float) else self.ttl_ns

    def ttl_of(self, renewal: RecordedOperation) -> str:
        """Return the time to live of the grant or a renewal as text, such as "3 s"."""
        return "an unlimited time" if self.ttl_ns == UNLIMITED_NS else f"{self.ttl_ns_of(renewal) / SECOND_NS:g} s"

    def exists_until_ns(self, renewal: RecordedOperation) -> int:
        """Return until when the lease certainly exists, by its grant or by one renewal alone."""
        return min(self.connected_ns, earliest_expiry_ns(renewal.begin_ns, self.ttl_ns_of(renewal)))

    def certain(self) -> CertainUntil:
        """Return until when the client that got the lease certainly held it.

        The hold begins when the grant returns. It ends at the earliest of these:

        - The client asks to release the lease.
        - The service tells a client that the lease has ended.
        - The TTL is over, counted from when the client sent the grant or its last acknowledged renewal. If an answer
          shows that the lease existed later, the hold lasts at least until that question was sent, because a lease that
          has ended does not come back.
        """
        evidence = max([self.grant, *self.renewed], key=BEGIN)
        until_ns = self.exists_until_ns(evidence)
        why = f"until its lease of {self.ttl_of(evidence)} expired, at {{}} or later"
        if until_ns == self.connected_ns:
            why = "until {} at least"

        seen = max(self.seen, key=BEGIN, default=None)
        if seen is not None and seen.begin_ns > until_ns:
            evidence = seen
            until_ns = seen.begin_ns
            why = "until {} at least, as a later answer shows"
        proof: tuple[RecordedOperation, ...] = (evidence,)

        release = min(self.releases, key=BEGIN, default=None)
        if release is not None and release.begin_ns < until_ns:
            until_ns = release.begin_ns
            why = "until it gave it up at {}"
            proof = (evidence, release)

        gone = min(self.gone, key=END, default=None)
        if gone is not None and gone.end_ns < until_ns:
            until_ns = gone.end_ns
            why = "until it was told of the end at {}"
            proof = (evidence, gone)
        return CertainUntil(until_ns, why, proof)


class QuietPeriods:
    """The times in which nothing delays the end of a lease.

    A fault may delay it until the cluster serves again, and so may a stall of a machine. A new leader may give each
    lease its whole TTL again. In an overloaded server, the expiry waits in line with the clients' changes.

    Args:
        history: its faults, its stalls and the nodes' statuses are read.
    """

    def __init__(self, history: History) -> None:
        faults = [(fault.inject_ns, _recovered_ns(history, fault)) for fault in history.faults_and_restarts]
        stalled = [(stall.begin_ns, stall.end_ns) for stall in stalls(history)]
        elections = [(time_ns, time_ns) for time_ns in new_terms(history)]
        disturbances = sorted([*faults, *stalled, *_slow_changes(history), *elections])

        # Disturbances may overlap, so each entry of `_ends` is the latest end so far.
        self._begins = [begin_ns for begin_ns, _ in disturbances]
        self._ends = list(accumulate((end_ns for _, end_ns in disturbances), max))

    def since_ns(self, time_ns: int) -> int:
        """Return when the quiet period around a time began; if the time is in none, when the next one begins."""
        # This is the end of the last disturbance that had begun by then, or the start of the run.
        begun_count = bisect_right(self._begins, time_ns)
        return self._ends[begun_count - 1] if begun_count else 0

    def until_ns(self, time_ns: int) -> int:
        """Return when the quiet period around a time ends; the time itself if it is in none."""
        if self.since_ns(time_ns) > time_ns:
            return time_ns
        next_disturbance = bisect_right(self._begins, time_ns)
        return self._begins[next_disturbance] if next_disturbance < len(self._begins) else NEVER_COMPLETES


def _recovered_ns(history: History, fault: FaultWindow) -> int:
    """Return when the cluster had recovered from a fault.

    That is the time of the last request that failed without an answer between the heal and the first success.
    """
    if fault.end_ns is None:
        return NEVER_COMPLETES
    recovered_ns = fault.end_ns
    events = history.events
    for index in range(bisect_left(events, fault.end_ns, key=attrgetter("time")), len(events)):
        event = events[index]
        says_nothing_of_server = type(event.process) is not int or event.type == "invoke" or event.f in _OF_CLIENT_ALONE
        if says_nothing_of_server:
            continue
        if event.type == "ok":
            break
        if event.observed is UNSET:  # a failure that reports what it observed is an answer
            recovered_ns = event.time
    return recovered_ns


def _slow_changes(history: History) -> Iterable[tuple[int, int]]:
    """Yield the beginning and the end of each successful change that took long, although it waits for nobody."""
    for operation in history.operations(_PROMPT_CHANGES):
        if operation.answer and operation.end_ns - operation.begin_ns > SLOW_NS:
            yield operation.begin_ns, operation.end_ns


def new_terms(history: History) -> Iterable[int]:
    """Yield the time at which a node first reported each new term."""
    newest = 0
    for op in history.non_client_events:
        if op.f == STATUS and op.type == "ok" and isinstance(op.value, dict):
            term = op.value.get("term")
            if isinstance(term, int) and term > newest:
                newest = term
                yield op.time


@dataclass(slots=True)
class LeaseReading:
    """What the rules read of one lease.

    Attributes:
        quiet: the times in which nothing delays the lease's end.
        late_ns: the service may end a lease this much later than its TTL.
        is_final: False if a lease that has expired may be renewed.
        invented: the reads of its key that returned a value that nobody had attached.
    """

    hold: LeaseHold
    quiet: QuietPeriods
    late_ns: int
    is_final: bool = True
    invented: Sequence[RecordedOperation] = ()


def early_end(reading: LeaseReading) -> Iterator[Finding]:
    """Find an answer that the lease had ended while it certainly existed."""
    if early := _ended_early(reading.hold, is_final=reading.is_final):
        yield _lost(reading.hold, early.renewal, early.gone)


def revival(reading: LeaseReading) -> Iterator[Finding]:
    """Find an answer that shows the lease after its end. Unless an expiry is final, only a release ends it for good."""
    hold = reading.hold if reading.is_final else replace(reading.hold, gone=[])
    if finding := _revived(hold):
        yield finding


def late_expiry(reading: LeaseReading) -> Iterator[Finding]:
    """Find a lease that outlived its TTL."""
    if finding := _late(reading.hold, reading.quiet, reading.late_ns):
        yield finding


def lease_situations(holds: Sequence[LeaseHold], *, expires: bool) -> dict[str, int]:
    """Count the answers that could have shown an early end of a lease, and the expiries that clients saw."""
    answers = sum(len(hold.renewed) + len(hold.seen) + len(hold.released) + len(hold.gone) for hold in holds)
    expiries = {"expiries": sum(hold.was_seen_to_expire for hold in holds)} if expires else {}
    return {"answers_about_a_lease": answers, **expiries}


def kept_promises(what: str, situations: Mapping[str, int]) -> str:
    """Return the sentence of a valid verdict about each "lock" or "key". It covers expiry only if one was seen."""
    expiry = f", and no {what} outlived its lease" if situations.get("expiries") else ""
    return f"No {what} was lost before its lease expired{expiry}."


class _EarlyEnd(NamedTuple):
    """A grant or a renewal, and an answer within its TTL that says that the lease has ended."""

    renewal: RecordedOperation
    gone: RecordedOperation


def _ended_early(hold: LeaseHold, *, is_final: bool = True) -> _EarlyEnd | None:
    """Return the first answer that the lease had ended while it certainly existed, with the renewal that proves it.

    The answer proves nothing if somebody had asked for the end of the lease before it returned.
    """
    renewals = hold.renewals
    for gone in sorted(hold.gone, key=END):
        if any(release.begin_ns <= gone.end_ns and release is not gone for release in hold.releases):
            return None
        last_renewal = bisect_left(renewals, gone.end_ns, key=BEGIN) - 1
        if last_renewal < 0 or hold.exists_until_ns(renewals[last_renewal]) <= gone.end_ns:
            continue
        # Unless an expiry is final, a renewal that was still under way may have revived the lease after the answer.
        while not is_final and last_renewal and gone.begin_ns < renewals[last_renewal].end_ns:
            last_renewal -= 1
        if gone.end_ns < hold.exists_until_ns(renewals[last_renewal]):
            return _EarlyEnd(renewals[last_renewal], gone)
    return None


def _lost(hold: LeaseHold, renewal: RecordedOperation, gone: RecordedOperation) -> Finding:
    """Return the anomaly of a lease that ended early: "denied" if the lease was seen again, else "lost early"."""
    ended, renewed = seconds(gone.end_ns, renewal.begin_ns)
    verb = "granted" if renewal is hold.grant else "renewed"
    summary = (
        f"the service said at {ended} that {hold.name} had ended, but it was {verb} for {hold.ttl_of(renewal)} "
        f"at {renewed} or later"
    )

    # The report draws the time in which the lease was valid. It must span the wrong answer.
    begin_ns = min(renewal.end_ns, gone.begin_ns)
    end_ns = max(
        gone.end_ns,
        min([hold.exists_until_ns(renewal), *(release.begin_ns for release in hold.releases if release is not gone)]),
    )
    holds = (Held(renewal.invocation.index, "has a valid lease", begin_ns, end_ns, hold.is_given_up_at(end_ns)),)
    premise = premise_for("lost early", renewal.begin_ns, gone.end_ns)
    seen = _seen_after(hold, gone)
    if seen is None:
        summary += ", and nobody had ended it"
        return Finding(
            "lost early", summary, events_of(renewal, gone), hold.key, wrong=gone, holds=holds, premise=premise
        )
    summary += f", and a request at {seconds(seen.begin_ns)[0]} found it again"
    return Finding(
        "denied", summary, events_of(renewal, gone, seen), hold.key, wrong=gone, holds=holds, premise=premise
    )


def _seen_after(hold: LeaseHold, end: RecordedOperation) -> RecordedOperation | None:
    """Return the first answer that shows the lease, to a question that was asked after `end` had returned."""
    later = (seen for seen in (*hold.seen, *hold.renewed) if seen.begin_ns > end.end_ns)
    return min(later, key=END, default=None)


def _revived(hold: LeaseHold) -> Finding | None:
    """Find an answer that shows the lease after the service had acknowledged its end."""
    end = min((*hold.gone, *hold.released), key=END, default=None)
    seen = None if end is None else _seen_after(hold, end)
    if end is None or seen is None:
        return None
    early = _ended_early(hold)
    if early and early.gone is end:  # that is "denied", not "revived"
        return None

    ended, asked = seconds(end.end_ns, seen.begin_ns)
    summary = f"a request at {asked} found {hold.name}, but the service had confirmed at {ended} that it had ended"
    return Finding("revived", summary, events_of(end, seen), hold.key)


def longest_life_ns(ttl_ns: int, late_ns: int) -> int:
    """Return how long after its last renewal a hold must have expired, even by a slow clock.

    `late_ns` is made for the run's usual time to live. A longer time to live may be exceeded by its own length and one
    second, because some servers, such as Consul, double it.
    """
    doubled_ns = ttl_ns + SECOND_NS if ttl_ns > USUAL_TTL_NS else 0
    return int(ttl_ns * (1 + CLOCKS_AGREE)) + max(late_ns, doubled_ns)


def _late(hold: LeaseHold, quiet: QuietPeriods, late_ns: int) -> Finding | None:
    """Find an answer that shows the lease long after its TTL was over."""
    renewals = hold.renewals
    returned_by_ns = list(accumulate(map(END, renewals), max))
    unknown_renewal_ns = min(map(BEGIN, hold.maybe_renewed), default=NEVER_COMPLETES)
    for seen in sorted((*hold.seen, *hold.renewed), key=BEGIN):
        if unknown_renewal_ns < seen.begin_ns:  # a renewal of unknown outcome may take effect at any later time
            return None
        # Only renewals before the question count, because a later one cannot revive the lease.
        latest = bisect_left(renewals, seen.begin_ns, key=BEGIN) - 1
        life_ns = longest_life_ns(hold.ttl_ns_of(renewals[latest]), late_ns)
        if latest >= 0 and seen.begin_ns > max(returned_by_ns[latest], quiet.since_ns(seen.begin_ns)) + life_ns:
            asked, renewed = seconds(seen.begin_ns, returned_by_ns[latest])
            noun = "grant" if latest == 0 else "last renewal"
            summary = (
                f"a request at {asked} still found {hold.name}, but its {noun}, for {hold.ttl_of(renewals[latest])}, "
                f"had returned by {renewed}, and no fault and no new leader had delayed its end"
            )
            return Finding("late expiry", summary, events_of(renewals[latest], seen), hold.key)
    return None
