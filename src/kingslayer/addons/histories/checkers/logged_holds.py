"""Turns the operations that an application logged about one lock, leadership or task into holds."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, groupby
from typing import Final

import msgspec

from kingslayer.checkers.locks.hold import Hold
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation

ENDS: Final = frozenset(("release", "resign", "complete", "fail"))
ROLES: Final = frozenset(("follower", "candidate"))
"""A client that says so does not lead, whether or not it led before."""

_DELIVERIES_MAX: Final = 100  # of one task; the search for its claimer is quadratic

Client = int | str


class Details(msgspec.Struct, frozen=True):
    """What the answer to a grant or a renewal says."""

    ttl_s: float | None = None
    token: int | None = None


_NO_DETAILS: Final = Details()


@dataclass(slots=True)
class LoggedHold(Hold):
    """A hold with its last renewal, and its time to live; None if that is unknown.

    From `doubted_ns` on, an end that was not sent for this hold may arrive: of unknown outcome, or a rival's.
    """

    ttl_s: float | None = None
    renewal: RecordedOperation | None = None
    doubted_ns: int = NEVER_COMPLETES

    def undoubted(self) -> LoggedHold:
        """Return the part of the hold that no late end can have cut off."""
        if self.doubted_ns == NEVER_COMPLETES:
            return self
        since_ns = max(self.doubted_ns, (self.renewal or self.grant).begin_ns)
        return replace(self, disturbed_ns=min(self.disturbed_ns, since_ns))

    def without_completion(self) -> LoggedHold:
        """Return the hold of a task that may be handed out again after its completion."""
        if not (completion := self.completion):
            return self
        return replace(self, ending=None, disturbed_ns=min(self.disturbed_ns, completion.begin_ns))

    def confirmed(self, *, with_completion: bool = False) -> LoggedHold:
        """Return the part of the hold that is certain even if it may expire at an unknown time.

        Its end confirms nothing, because applications also log one after the hold has expired.
        """
        if self.ttl_s is not None:
            return self
        ending = self.ending if with_completion else None
        return replace(self, alive_ns=(self.renewal or self.grant).begin_ns, ending=ending)


def details_of(history: History, operation: RecordedOperation) -> Details:
    """Return the time to live and the token of a grant."""
    event = operation.completion or operation.invocation
    return history.value(event, Details) if isinstance(event.value, dict) else _NO_DETAILS


class HoldReader:
    """Turns operations into holds, and keeps the operations that weaken the check.

    Args:
        grant: acquire, campaign or claim.
        ttl_s, reentrant: see OneHolderPerKey.
        askers: the clients that ask for a grant anywhere in the history. The others may work for one that does.

    Attributes:
        regrants: each hold whose client got the same thing again, with that grant.
        foreign_ends: how many calls gave back what their client did not hold.
        foreign_renewals: how many renewals of other clients than `askers` were ignored.
        lacks_ttl: a grant has no known time to live.
    """

    def __init__(
        self, history: History, grant: str, ttl_s: float | None, askers: Container[Client], *, reentrant: bool
    ) -> None:
        self._history = history
        self._grant = grant
        self._ttl_s = ttl_s
        self._askers = askers
        self._reentrant = reentrant
        self.regrants: list[tuple[LoggedHold, RecordedOperation]] = []
        self.foreign_ends = 0
        self.foreign_renewals = 0
        self.lacks_ttl = False

    def holds(self, operations: Sequence[RecordedOperation]) -> list[LoggedHold]:
        """Return the holds of one key, given its operations in the order of their invocations."""
        holds: list[LoggedHold] = []
        held: dict[Client, LoggedHold] = {}
        may_hold: set[Client] = set()
        foreign_ends: list[RecordedOperation] = []
        stray_ends: list[RecordedOperation] = []
        unanswered_end_ns: dict[Client, int] = {}

        for operation in self._with_ties_ordered(operations, held):
            f = operation.invocation.f
            who = operation.invocation.process
            outcome = operation.outcome
            if f in ENDS:
                may_end_for_claimer = (
                    who not in self._askers and who not in may_hold and outcome == "ok" and self._grant == "claim"
                )
                if may_end_for_claimer:
                    who = _only_claimer(holds, may_hold, who)
                if hold := held.pop(who, None):
                    hold.ending = operation
                if who not in may_hold and outcome != "fail" and not self._steps_down(who):
                    # Only an outsider, such as an operator, may mean to end another client's lock or claim.
                    is_stray = who in self._askers or self._grant == "campaign"
                    (stray_ends if is_stray and outcome == "ok" else foreign_ends).append(operation)
                if outcome == "ok":
                    may_hold.discard(who)
                elif outcome != "fail":
                    unanswered_end_ns.setdefault(who, operation.begin_ns)
            elif f in ROLES:
                if hold := held.pop(who, None):
                    hold.ending = operation
            elif f == "submit" or outcome == "fail":
                continue
            elif who not in self._askers and holds and who not in held:  # such as a watchdog thread
                self.foreign_renewals += 1
            else:
                may_hold.add(who)
                if hold := self._granted(operation, held.get(who), is_answered=outcome == "ok"):
                    held[who] = hold
                    hold.doubted_ns = unanswered_end_ns.get(who, NEVER_COMPLETES)
                    holds.append(hold)

        if foreign_ends or stray_ends:
            self.foreign_ends += len(foreign_ends) + len(stray_ends)
            _doubt(holds, stray_ends)
            _disturb(holds, foreign_ends)
        return holds

    def _steps_down(self, who: Client) -> bool:
        """Return whether a client is a candidate, whose resignation can end only its own leadership.

        A standby logs a resignation when it starts.
        """
        return self._grant == "campaign" and who in self._askers

    def _granted(
        self, operation: RecordedOperation, hold: LoggedHold | None, *, is_answered: bool
    ) -> LoggedHold | None:
        """Renew the client's present hold, or return a new one."""
        begin_ns = operation.invocation.time
        answer = (operation.completion or operation.invocation).value
        ttl_s = details_of(self._history, operation).ttl_s if isinstance(answer, dict) and "ttl_s" in answer else None
        if ttl_s is None:
            ttl_s = hold.ttl_s if hold else self._ttl_s
        expiry_ns = earliest_expiry_ns(begin_ns, math.inf if ttl_s is None else ttl_s * 1e9)

        if not is_answered:
            if hold:  # a request of unknown outcome may have shortened the lease
                hold.expiry_ns = min(hold.expiry_ns, expiry_ns)
            return None

        self.lacks_ttl |= ttl_s is None
        if hold and begin_ns < hold.expiry_ns:
            if operation.invocation.f == "renew":
                hold.expiry_ns = expiry_ns
                hold.renewal = operation
                hold.ttl_s = ttl_s
                return None
            # The client was granted what it still holds, so the new hold replaces the old one.
            self.regrants.append((hold, operation))
            hold.expiry_ns = begin_ns
        return LoggedHold(operation, expiry_ns, ttl_s=ttl_s)

    def _with_ties_ordered(
        self, operations: Sequence[RecordedOperation], held: Mapping[Client, LoggedHold]
    ) -> Iterable[RecordedOperation]:
        """Return the operations in an order that does not depend on that of lines with the same time.

        Args:
            held: the present hold of each client. The caller keeps it up to date while it iterates.
        """
        has_no_ties = len({operation.invocation.time for operation in operations}) == len(operations)
        if has_no_ties:
            return operations
        moments = groupby(operations, lambda operation: operation.invocation.time)
        return (operation for time_ns, moment in moments for operation in self._in_turn(moment, time_ns, held))

    def _in_turn(
        self, moment: Iterable[RecordedOperation], time_ns: int, held: Mapping[Client, LoggedHold]
    ) -> Iterator[RecordedOperation]:
        """Yield the operations that share one timestamp, client by client.

        A holder ends its hold before it gets a new grant. Any other client gets its grant first.
        """
        by_client: dict[Client, tuple[list[RecordedOperation], list[RecordedOperation], list[RecordedOperation]]] = {}
        for operation in sorted(moment, key=lambda op: op.end_ns, reverse=True):
            f = operation.invocation.f
            grants, renewals, ends = by_client.setdefault(operation.invocation.process, ([], [], []))
            if f == "renew":
                renewals.append(operation)
            elif f in ENDS or f in ROLES:
                ends.append(operation)
            else:
                grants.append(operation)

        # Clients with a grant come first.
        for who, (grants, renewals, ends) in sorted(by_client.items(), key=lambda item: not item[1][0]):
            while grants or renewals or ends:
                must_end = who in held and time_ns < held[who].expiry_ns and not self._reentrant
                queue = (renewals or ends or grants) if must_end else (grants or renewals or ends)
                yield queue.pop()


def _only_claimer(holds: Sequence[LoggedHold], may_hold: set[Client], helper: Client) -> Client:
    """Return the client whose task a helper ends, such as a process of its pool; the helper if that is unclear."""
    if len(may_hold) != 1 or len(holds) > _DELIVERIES_MAX:
        return helper
    unended = [hold for hold in holds if hold.ending is None]
    return unended[0].grant.invocation.process if len(unended) == 1 else helper


def _disturb(holds: Sequence[LoggedHold], foreign_ends: Sequence[RecordedOperation]) -> None:
    """Record in each hold the earliest time at which a call of a client without a hold may have ended it."""
    first_unanswered_ns = next((op.begin_ns for op in foreign_ends if not op.answer), NEVER_COMPLETES)
    next_end = 0
    foreign_ends = [op for op in foreign_ends if op.answer]
    for hold in holds:
        hold.doubted_ns = min(hold.doubted_ns, first_unanswered_ns)
        while next_end < len(foreign_ends) and foreign_ends[next_end].end_ns < hold.grant.begin_ns:
            next_end += 1
        if next_end == len(foreign_ends):
            continue

        # A holder that goes on as if nothing had happened suggests a stray call, and not a helper or an operator.
        own_calls = filter(None, (hold.renewal, hold.ending))
        if any(call.outcome != "fail" and foreign_ends[next_end].begin_ns < call.begin_ns for call in own_calls):
            hold.doubted_ns = min(hold.doubted_ns, foreign_ends[next_end].begin_ns)
        else:
            hold.disturbed_ns = foreign_ends[next_end].begin_ns


def _doubt(holds: Sequence[LoggedHold], ends: Sequence[RecordedOperation]) -> None:
    """Lower each hold's `doubted_ns` to the first of these ends that may have followed its grant and last renewal."""
    latest_ns = [*accumulate((end.end_ns for end in ends), max)]
    for hold in holds:
        if (at := bisect_left(latest_ns, (hold.renewal or hold.grant).begin_ns)) < len(ends):
            hold.doubted_ns = min(hold.doubted_ns, ends[at].begin_ns)
