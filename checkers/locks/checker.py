"""The checker of locks: at most one client holds a lock, and fencing tokens tell old holders from new ones.

Holders write to a simulated resource that checks tokens; see leases/unsafe_writes.py.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.holds import (
    LOCKS,
    both_held,
    certain_holds,
    contended_requests,
    holds,
    overtaken_tokens,
)
from kingslayer.checkers.leases.lifetimes import LeaseHold
from kingslayer.checkers.leases.unsafe_writes import GuardedAccess, accesses, unsafe_writes
from kingslayer.checkers.locks.hold import conflicts
from kingslayer.checkers.locks.kept import anomalies_of_holds
from kingslayer.checkers.promise_rules import PromiseRules
from kingslayer.checkers.words import seconds, show
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.operation import Role
from kingslayer.primitives.registry import resolve

ENGINE: Final = "certain holds"


class MutualExclusion:
    """At most one client holds a lock at a time, and its fencing tokens grow.

    Operations: those of the workload lock; see kingslayer.checkers.leases.holds. `LeaseHold.certain` says how long a
    client certainly holds a lock.

    Detects:

    - "double grant": two clients certainly held one lock at the same time.
    - "broken fencing": two grants got the same token; a grant got a smaller token than an earlier one; or
      the resource that checks tokens accepted a write after one with a greater token.

    A valid verdict reports writes that no lock with a TTL can prevent: see unsafe_writes.py.

    Cannot detect: two holders, of whom one learned of its grant only after its TTL was over; a double grant to a client
    whose acquire has an unknown outcome. If locks end with their connection: a double grant during a fault, unless a
    later answer confirms the first holder.

    Cost: O(n log n), sorting.

    Why it is sound: a certain hold is as short as the answers allow, so the service had promised the lock to the client
    for all of it. Tokens are compared only if the order of their grants is certain; see `LeaseHold.follows`. The
    resource numbers all writes in the order in which they arrive.
    """

    name = "mutual exclusion"

    def __init__(self, features: Features = FULL) -> None:
        self._features = features
        self._rules = PromiseRules(LOCK, resolve("lock", features))

    def check(self, history: History) -> Verdict:
        """Decide every lock; report the first anomaly of each kind and lock.

        Raises:
            HistoryError: events do not pair, or lack what the workload lock puts there.
        """
        locks = holds(history, LOCKS, self._features).values()

        # A pass means something only if clients competed for a lock, and if there were tokens to compare.
        situations = {"contended_requests": contended_requests(history, LOCK.with_role(Role.TAKE), locks)}
        proved = "No two clients held a lock at the same time"
        if token_pairs := sum(map(_successive_tokens, locks)):
            situations["successive_tokens"] = token_pairs
            proved += ", and fencing tokens only grew"

        return verdict_of(
            self.name,
            anomalies_of_holds(history, self._rules.findings(locks), chain.from_iterable(locks)),
            one_for_each=("key", "kind"),
            engine=ENGINE,
            proved=f"{proved}.",
            reasons=unsafe_writes(locks),
            situations=situations,
        )

    def findings(self, history: History) -> list[Finding]:
        """Return every anomaly."""
        return self._rules.findings(holds(history, LOCKS, self._features).values())


def _successive_tokens(held: Sequence[LeaseHold]) -> int:
    """Count the tokens of one lock that have a predecessor to be compared with."""
    tokens = sum(hold.token is not None for hold in held)
    return max(0, tokens - 1)


def double_grants(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the grants that returned while another client certainly held the lock."""
    for first, other in conflicts(certain_holds(held)):
        granted, begin, end = seconds(other.since_ns, first.since_ns, first.until_ns)
        summary = (
            f"{other.who} was granted lock {show(first.key)} at {granted}, but {first.who} certainly held "
            f"it from {begin} {first.certain().until(end)}"
        )
        yield both_held("double grant", summary, first, other)


def wrong_tokens(held: Sequence[LeaseHold]) -> list[Finding]:
    """Return the grants whose token did not grow. `held` is of one lock, in the order in which the grants returned."""
    return [*_same_tokens(held), *_smaller_tokens(held), *overtaken_tokens(held, "broken fencing", "token")]


def _same_tokens(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the grants that got the token of an earlier grant. A holder that asks again may keep its own."""
    last_with_token: dict[int, LeaseHold] = {}
    for previous, hold in zip([None, *held], held, strict=False):
        if hold.token is None:
            continue
        other = last_with_token.get(hold.token)
        last_with_token[hold.token] = hold
        if other and not (previous and hold.may_reenter(previous)):
            first_at, second_at = seconds(other.grant.end_ns, hold.grant.end_ns)
            summary = (
                f"process {other.process}, at {first_at}, and process {hold.process}, at {second_at}, got the same "
                f"token {hold.token} for lock {show(hold.key)}, so no resource can tell their writes apart"
            )
            yield Finding("broken fencing", summary, events_of(other.grant, hold.grant), hold.key)


def _smaller_tokens(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the grants that got a smaller token than one that had returned before they were asked for."""
    with_token = [hold for hold in held if hold.token is not None]
    returned_ns = [hold.grant.end_ns for hold in with_token]
    greatest: list[LeaseHold] = []  # greatest[i] has the greatest token of with_token[: i + 1]
    for hold in with_token:
        greatest.append(max([*greatest[-1:], hold], key=_token))
    for hold in with_token:
        returned_before = bisect_left(returned_ns, hold.grant.begin_ns)
        if not returned_before:
            continue
        # The previous grant is the better proof: no earlier fault can explain it.
        previous = with_token[returned_before - 1]
        other = previous if _token(previous) > _token(hold) else greatest[returned_before - 1]
        if _token(other) > _token(hold):
            returned, asked = seconds(other.grant.end_ns, hold.grant.begin_ns)
            summary = (
                f"process {hold.process} asked for lock {show(hold.key)} at {asked} and got token {hold.token}, but "
                f"process {other.process} had got the greater token {other.token} by {returned}"
            )
            yield Finding("broken fencing", summary, events_of(other.grant, hold.grant), hold.key)


def _token(hold: LeaseHold) -> int:
    """Return a hold's token for comparisons; -1 if it has none."""
    return -1 if hold.token is None else hold.token


def stale_writes(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the writes that the fenced resource accepted after one with a greater token."""
    newest: GuardedAccess | None = None
    for access in accesses(held):
        if not access.write.fenced or access.hold.token is None:  # refused, or sent without a token
            continue
        if newest is not None and _token(newest.hold) > access.hold.token:
            summary = (
                f"the resource that checks the fencing tokens of lock {show(access.hold.key)} accepted the write of "
                f"{access.hold.who} as number {access.write.sequence}, after it had accepted the write of "
                f"{newest.hold.who} as number {newest.write.sequence}"
            )
            events = events_of(newest.write.operation, access.write.operation)
            yield Finding("broken fencing", summary, events, access.hold.key)
        else:
            newest = access
