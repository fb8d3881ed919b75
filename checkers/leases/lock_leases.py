"""The checker of the leases below locks: none ends before its time, and none outlives it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.checkers.leases.lifetimes import (
    CertainUntil,
    LeaseHold,
    LeaseReading,
    QuietPeriods,
    kept_promises,
    lease_situations,
)
from kingslayer.checkers.locks.kept import anomalies_of_holds
from kingslayer.checkers.promise_rules import PromiseRules
from kingslayer.checkers.words import seconds, show
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.lock import LOCK, LOCK_EXPIRY
from kingslayer.primitives.registry import resolve
from kingslayer.promises.rule import RuleScope

ENGINE: Final = "lifetimes of leases"
_LATE_BY_DESIGN: Final = (
    "if a slow reaper ends expired locks, give its period as lock_delay_s; if a holder may renew a lock that nobody "
    "has taken, move final_expiry from `promises` to `without`"
)


class LockLeases:
    """The lease below a lock lasts for its time to live (TTL), and not much longer.

    Operations: those of the workload lock; see holds.py.

    Detects:

    - "lost early": the service said that the lock had ended, although its grant or its last acknowledged renewal is
      younger than the TTL and its holder had not released it.
    - "denied": the same, but later the lock was found again. So it was not lost, and only its holder believes so.
    - "early grant": the lock was granted while another client certainly held it, to a client whose own TTL was over
      before it knew. (If it was not over, that is a double grant, which the checker of mutual exclusion reports.) Or
      the lock was granted with a lease that the service itself reports as expired.
    - "late expiry": the lock was still held `late_s` after the TTL, counted from the last renewal, the last fault or
      the last new leader.
    - "revived": the lock was found again after the service had confirmed its end, unless only an expiry that
      need not be final came in between.

    Cannot detect: a grant with an expired lease where the service does not report it and nobody else certainly held the
    lock. The reply may have been slow, and the lease may have expired while it was on its way.

    Cost: O(n log n), sorting.

    Why it is sound: see lifetimes.py. And if an acquire was sent and returned while another client certainly held the
    lock, then the service granted it during that time.

    Args:
        late_s: the service may end a lease this many seconds later than its TTL.
    """

    name = "honest leases"

    def __init__(self, *, late_s: float, features: Features = FULL) -> None:
        self._late_ns = int(late_s * 1e9)
        self._features = features
        self._promised = resolve("lock", features)

    def check(self, history: History) -> Verdict:
        """Decide every grant; report the first anomaly of each kind and lock.

        Raises:
            HistoryError: events do not pair, or lack what the workload lock puts there.
        """
        locks = holds(history, LOCKS, self._features).values()
        findings = anomalies_of_holds(history, self._findings(history, locks), chain.from_iterable(locks))
        # Count the answers that could have shown a bug, so that a valid verdict claims only what was tested.
        situations = lease_situations([hold for held in locks for hold in held], expires=LOCK_EXPIRY in self._promised)
        proved = kept_promises("lock", situations)
        hints = [_LATE_BY_DESIGN] if any(finding.kind == "late expiry" for finding in findings) else []
        return verdict_of(
            self.name,
            findings,
            engine=ENGINE,
            proved=proved,
            reasons=hints,
            situations=situations,
            one_for_each=("key", "kind"),
        )

    def findings(self, history: History) -> Iterator[Finding]:
        """Yield every anomaly."""
        return self._findings(history, holds(history, LOCKS, self._features).values())

    def _findings(self, history: History, locks: Iterable[Sequence[LeaseHold]]) -> Iterator[Finding]:
        """Yield the anomalies of each hold by itself, and then those among the holds of each lock."""
        quiet = QuietPeriods(history)
        # Without this promise, a holder may renew an expired lock that nobody else has taken.
        is_final = "final_expiry" in self._promised.facts
        lease_rules = PromiseRules(LOCK, self._promised, RuleScope.LEASE)
        lock_rules = PromiseRules(LOCK, self._promised, RuleScope.LEASES_OF_KEY)
        for held in locks:
            yield from lease_rules.findings(LeaseReading(hold, quiet, self._late_ns, is_final) for hold in held)
            yield from lock_rules.findings([held])


def expired_grants(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the grants with a lease that the service reports as expired."""
    for hold in held:
        if hold.ended:
            granted = hold.grant
            asked, answered = seconds(granted.begin_ns, granted.end_ns)
            summary = (
                f"{hold.who} asked for lock {show(hold.key)} at {asked}, and by {answered} the service granted it "
                "with a lease that it reports as expired"
            )
            yield Finding("early grant", summary, granted.events, hold.key)


def early_grants(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the grants that lie within another client's certain hold, to clients that never certainly held the lock.

    Args:
        held: the holds of one lock, in the order in which the grants returned.
    """
    # Of the grants that have returned, the one that lasts longest.
    longest: tuple[LeaseHold, CertainUntil] | None = None
    returned_count = 0  # this many of `held` had returned before the next grant was asked for
    for hold in sorted(held, key=lambda hold: hold.grant.begin_ns):
        grant = hold.grant
        while held[returned_count].grant.end_ns < grant.begin_ns:
            certain = held[returned_count].certain()
            if longest is None or certain.until_ns > longest[1].until_ns:
                longest = (held[returned_count], certain)
            returned_count += 1
        if longest is None:
            continue

        other, certain = longest
        was_certainly_held = hold.certain().until_ns > grant.end_ns  # then an overlap is a double grant
        if was_certainly_held or grant.end_ns >= certain.until_ns:
            continue
        asked, got, begin, end = seconds(grant.begin_ns, grant.end_ns, other.grant.end_ns, certain.until_ns)
        summary = (
            f"{hold.who} asked for lock {show(hold.key)} at {asked} and had got it by {got}, but {other.who} "
            f"certainly held it from {begin} {certain.until(end)}"
        )
        yield Finding("early grant", summary, events_of(other, grant), hold.key, wrong=grant, holds=(other.held,))
