"""The checker of keys that are attached to leases: a key exists as long as its lease, and no longer."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Annotated, Any, Final

import msgspec

from kingslayer.api.errors import HistoryError
from kingslayer.api.features import FULL, Features
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.leases.lifetimes import (
    LeaseHold,
    LeaseReading,
    QuietPeriods,
    kept_promises,
    lease_situations,
)
from kingslayer.checkers.locks.kept import anomalies_of_holds
from kingslayer.checkers.promise_rules import PromiseRules
from kingslayer.checkers.words import seconds, show
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.leases import LEASE_FINAL_EXPIRY, LEASES
from kingslayer.primitives.registry import resolve
from kingslayer.promises.rule import RuleScope
from kingslayer.units import SECOND_NS

ENGINE: Final = "lifetimes of leases"


class _Granted(msgspec.Struct):
    """The value of an ok grant."""

    ttl_s: Annotated[float, msgspec.Meta(gt=0, lt=1e9)]


class _Held(msgspec.Struct):
    """The value of an ok keep_alive or revoke."""

    held: bool


class LeasedKeys:
    """A key that is attached to a lease disappears when the lease ends, and not before.

    Operations, with the lease's name as key: `grant`, whose ok completion has {"ttl_s"}; `attach` with a value;
    `keep_alive` and `revoke`, whose ok completions have {"held"}, false where the service said that the lease had
    ended; `read`, whose ok completion has the value, null where the key does not exist.

    Detects:

    - "lost early": the key does not exist, or the service said that the lease had ended, although its grant or its last
      acknowledged renewal is younger than the TTL and nobody had revoked it.
    - "denied": the same, but later the key or the lease was found again. So it was not lost, and only the client that
      got the answer believes so.
    - "late expiry": the key or the lease still existed `late_s` after the TTL, counted from the last renewal, the last
      fault or the last new leader.
    - "revived": the key or the lease was found after a revoke was acknowledged, or after it had expired and was gone.
    - "value never attached": a read returned a value that nobody had attached.

    Cannot detect: anything about a key that nobody read; an early end of which nobody was told before the TTL was over.

    Cost: O(n log n), sorting.

    Why it is sound: see lifetimes.py. A read is linearizable. If it shows the key, the lease existed at some moment
    between call and reply. If it does not show the key, and began after the attach or a read that found the key had
    returned, the lease had ended at some moment before the reply. A lease never comes back, and its key is attached
    once.

    Args:
        late_s: the service may end a lease this many seconds later than its TTL.
    """

    name = "honest leases"

    def __init__(self, *, late_s: float, features: Features = FULL) -> None:
        self._late_ns = int(late_s * 1e9)
        self._promised = resolve("leases", features)

    def check(self, history: History) -> Verdict:
        """Decide every lease; report the first anomaly of each.

        Raises:
            HistoryError: events do not pair, or an operation's value is not as described.
        """
        # Count the answers that could have shown a bug, so that a valid verdict claims only what was tested. A service
        # without `attach` has no keys to speak of.
        situations = lease_situations(lease_holds(history), expires=True)
        proved = kept_promises("key" if "attach" in self._promised.facts else "grant", situations)
        findings = anomalies_of_holds(history, self.findings(history), ())
        return verdict_of(
            self.name, findings, engine=ENGINE, proved=proved, situations=situations, one_for_each=["key"]
        )

    def findings(self, history: History) -> Iterator[Finding]:
        """Yield every anomaly."""
        quiet = QuietPeriods(history)
        # Without this promise, a service may let a client renew a lease that has expired.
        is_final = LEASE_FINAL_EXPIRY in self._promised
        yield from PromiseRules(LEASES, self._promised, RuleScope.LEASE).findings(
            LeaseReading(lease.hold, quiet, self._late_ns, is_final, lease.invented) for lease in _leases(history)
        )


def invented_values(reading: LeaseReading) -> Iterator[Finding]:
    """Find the reads of a value that nobody had attached."""
    for read in reading.invented:
        value = read.events[-1].value
        returned = f"a read of the key of {reading.hold.name} returned {show(value)} at {seconds(read.end_ns)[0]}"
        summary = f"{returned}, but nobody had attached that value"
        yield Finding("value never attached", summary, read.events, reading.hold.key)


@dataclass(slots=True)
class _Lease:
    """One lease.

    Attributes:
        hold: the operations on it.
        attached: the attaches that were acknowledged.
        values: the values that may have been attached, and when their attach was first called.
        reads: the reads of its key.
        invented: the reads that returned a value that nobody had attached.
    """

    hold: LeaseHold
    attached: list[RecordedOperation] = field(default_factory=list)
    values: dict[Any, int] = field(default_factory=dict)
    reads: list[RecordedOperation] = field(default_factory=list)
    invented: list[RecordedOperation] = field(default_factory=list)


def lease_holds(history: History) -> list[LeaseHold]:
    """Return each lease that was granted."""
    return [lease.hold for lease in _leases(history)]


def _leases(history: History) -> list[_Lease]:
    """Return the leases whose grant was acknowledged, with the operations on each."""
    return history.derived("leases", partial(_read_leases, history))


def _read_leases(history: History) -> list[_Lease]:
    by_lease: dict[Any, list[RecordedOperation]] = defaultdict(list)
    for operation in history.operations():
        by_lease[freeze(operation.invocation.key)].append(operation)
    leases = []
    for operations in by_lease.values():
        grants = [operation for operation in operations if operation.invocation.f == "grant" and operation.answer]
        if not grants:
            continue
        if len(grants) > 1:
            message = f"{history.source}: event {grants[1].events[-1].index}: two granted leases have the same key"
            raise HistoryError(message, "give each lease its own key in the history")

        key = grants[0].invocation.key
        granted = history.value(grants[0].events[-1], _Granted)
        lease = _Lease(LeaseHold(grants[0], key=key, ttl_ns=int(granted.ttl_s * SECOND_NS), noun="lease"))
        lease.hold.calls += operations
        for operation in operations:
            if operation.outcome != "fail":
                _add(history, lease, operation)
        _add_reads(lease)
        leases.append(lease)
    return leases


def _add(history: History, lease: _Lease, operation: RecordedOperation) -> None:
    """Record what an operation that did not fail shows about its lease: that it existed, was renewed, or had ended."""
    hold = lease.hold
    f = operation.invocation.f
    answer = operation.answer
    if f == "attach":
        lease.values.setdefault(freeze(operation.invocation.value), operation.begin_ns)
        if answer:
            lease.attached.append(operation)
            hold.seen.append(operation)
    elif f == "read" and answer:
        lease.reads.append(operation)
    elif f in ("keep_alive", "revoke"):
        if f == "revoke":
            hold.releases.append(operation)
        if answer is None:
            if f == "keep_alive":
                hold.maybe_renewed.append(operation)
        elif not history.value(answer, _Held).held:
            hold.gone.append(operation)
        elif f == "revoke":
            hold.released.append(operation)
        else:
            hold.renewed.append(operation)


def _add_reads(lease: _Lease) -> None:
    """Add each read of the key to the lease, as far as it proves anything about the lease."""
    found = [read for read in lease.reads if read.events[-1].value is not None]
    first_proof = min((operation.ret for operation in (*lease.attached, *found)), default=None)
    for read in lease.reads:
        value = read.events[-1].value
        if value is None:
            # A missing key shows the end of the lease only if the key had certainly been attached.
            if first_proof is not None and first_proof < read.invoke:
                lease.hold.gone.append(read)
            continue
        lease.hold.seen.append(read)
        first_attach_ns = lease.values.get(freeze(value), NEVER_COMPLETES)
        if first_attach_ns > read.end_ns:
            lease.invented.append(read)
