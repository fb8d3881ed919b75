"""Holds: which client held which lock, or led in which election, by the answers that it got.

The function `freeze` makes a key hashable, and is unrelated to the operation "freeze".
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, pairwise
from operator import attrgetter
from typing import Annotated, Any, Final

import msgspec

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.leases.connections import ClientConnections
from kingslayer.checkers.leases.lifetimes import LeaseHold, ResourceWrite
from kingslayer.checkers.locks.hold import UNLIMITED_NS
from kingslayer.checkers.moved_holders import MovedHolders, holder_of
from kingslayer.checkers.premises import premise_for
from kingslayer.checkers.races import twin_of, without_answer
from kingslayer.checkers.telling_answers import contended
from kingslayer.checkers.words import seconds, show
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.leaders import CAMPAIGN, RENEW, RESIGN
from kingslayer.history.op import FORMER, Op, freeze
from kingslayer.primitives import roles
from kingslayer.primitives.election import ELECTION
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.operation import Role
from kingslayer.units import SECOND_NS

LOCKS: Final = (*LOCK.operations, "freeze", "write")
ELECTIONS: Final = (*ELECTION.with_role(Role.TAKE, Role.RENEW, Role.END), "freeze", "write")
"""The operations that tell who holds a lock, or who leads."""

_Ttl = Annotated[float, msgspec.Meta(gt=0, lt=1e9)]


class _Granted(msgspec.Struct):
    """The value of an ok acquire."""

    token: int | None
    ttl_s: _Ttl | None
    ended: bool = False


class _Elected(msgspec.Struct):
    """The value of an ok campaign."""

    id: str
    term: int | None
    ttl_s: _Ttl | None


class _Held(msgspec.Struct):
    """The value of an ok extend, is_held, release, renew or resign."""

    held: bool


class _Written(msgspec.Struct):
    """The value of an ok write."""

    sequence: int
    fenced: bool | None


def holds(history: History, fs: Sequence[str], features: Features = FULL) -> dict[Any, list[LeaseHold]]:
    """Return every acknowledged grant, by the frozen key, in the order in which they were acknowledged.

    What a process does to a key is about its last grant of that key, unless it is marked as FORMER. A try_acquire
    that was refused shows that the grant whose token it observed still existed.

    Args:
        history: a history of the workload lock or election.
        fs: LOCKS or ELECTIONS.

    Raises:
        HistoryError: events do not pair, or the value of an ok completion is malformed.
    """
    return history.derived(("holds", *fs, repr(features)), partial(_read_holds, history, fs, features))


def _read_holds(history: History, fs: Sequence[str], features: Features) -> dict[Any, list[LeaseHold]]:
    reader = _Reader(history)
    for operation in history.operations(fs):
        reader.read(operation)
    reader.assign_refusals()

    connections = ClientConnections(history) if features.needs_connection else None
    is_release_proof = "owner_check" in features
    for hold in chain.from_iterable(reader.by_key.values()):
        if connections:
            # The hold ends with its connection. That was still open at the last answer that confirmed the hold to its
            # own client. A release confirms it only if the service checks the owner.
            proofs = [*hold.renewals, *(answer for answer in hold.seen if answer.who == hold.holder)]
            if is_release_proof:
                proofs += hold.released
            hold.connected_ns = connections.open_until_ns(max(proofs, key=attrgetter("begin_ns")))
        elif not features.expires:
            # Nothing but a release ends such a hold, so it may last beyond the last event.
            hold.connected_ns = history.events[-1].time + 1
        hold.expiry_ns = hold.certain().until_ns
    return {freeze(of_key[0].key): sorted(of_key, key=attrgetter("since_ns")) for of_key in reader.by_key.values()}


def _ttl_ns(ttl_s: float | None) -> int:
    return UNLIMITED_NS if ttl_s is None else int(ttl_s * SECOND_NS)


def _asks_for_more(hold: LeaseHold, call: RecordedOperation) -> bool:
    """Return whether a call asks for a longer time to live than the service has given this hold so far."""
    latest = hold.renewed[-1] if hold.renewed else hold.grant
    return hold.ttl_ns_of(call) > hold.ttl_ns_of(latest)


class _Reader:
    """Reads operations in the order of their invocations."""

    def __init__(self, history: History) -> None:
        self.by_key: dict[int, list[LeaseHold]] = defaultdict(list)
        self._history = history
        self._moved = MovedHolders(history)
        self._keys = history.columns.key.tolist()
        self._current: dict[tuple[int | str, int], LeaseHold] = {}
        self._former: dict[tuple[int | str, int], LeaseHold | None] = {}
        self._refused: list[tuple[int, int, RecordedOperation]] = []

    def read(self, operation: RecordedOperation) -> None:
        """Start a new hold, or add the operation to the hold that it is about."""
        invocation = operation.invocation
        key = self._keys[operation.row]
        if invocation.f in roles.EXCLUSIVE_TAKES:
            self._read_request(operation, key)
            return

        # A twin sends a request about another client's grant. The service may ignore that, whatever it answers.
        owner = twin_of(operation)
        if owner is not None:
            if borrowed := self._current.get((owner, key)):
                self._add_call(borrowed, without_answer(operation), None)
            return

        holder = holder_of(operation)
        operation = self._moved.judged(operation)
        # FORMER marks a call about the grant that the client had before its present one.
        grants = self._former if operation.invocation.value == FORMER else self._current
        hold = grants.get((invocation.process if holder is None else holder, key))
        if hold is not None:
            self._add_call(hold, operation, operation.answer)

    def _read_request(self, operation: RecordedOperation, key: int) -> None:
        """Record a grant, or a refusal that names the token of the present holder."""
        answer = operation.answer
        if answer is not None:
            process = operation.invocation.process
            self._former[process, key] = self._current.get((process, key))
            hold = self._new_hold(operation, answer)
            self._current[process, key] = hold
            self.by_key[key].append(hold)
        elif operation.completion is not None and operation.completion.type == "fail":
            observed = operation.completion.observed
            token = observed.get("token") if type(observed) is dict else None
            if type(token) is int:
                self._refused.append((key, token, operation))

    def _new_hold(self, operation: RecordedOperation, answer: Op) -> LeaseHold:
        """Return the hold that a successful campaign or acquire begins."""
        key = operation.invocation.key
        if answer.f == CAMPAIGN:
            won = self._history.value(answer, _Elected)
            return LeaseHold(
                operation, key=key, ttl_ns=_ttl_ns(won.ttl_s), noun="election", candidate=won.id, token=won.term
            )
        granted = self._history.value(answer, _Granted)
        return LeaseHold(operation, key=key, ttl_ns=_ttl_ns(granted.ttl_s), token=granted.token, ended=granted.ended)

    def _add_call(self, hold: LeaseHold, operation: RecordedOperation, answer: Op | None) -> None:
        """Read what the client did with its hold. A release may end the hold whatever its outcome.

        `releases` are all attempts, and `released` the accepted ones. `seen` and `gone` are the answers that the hold
        existed, and that it had ended. `answer` is None unless the call succeeded.
        """
        f = operation.invocation.f
        if answer and _asks_for_more(hold, operation) and not self._history.value(answer, _Held).held:
            return  # this "not held" may only refuse the longer time to live, so it proves no end
        hold.calls.append(operation)
        if f in ("release", RESIGN):
            hold.releases.append(operation)
        if answer is None:
            if f in ("extend", RENEW) and operation.outcome == "info":
                hold.maybe_renewed.append(operation)
        elif f == "write":
            written = self._history.value(answer, _Written)
            hold.writes.append(ResourceWrite(operation, written.sequence, written.fenced))
        elif f == "freeze":
            hold.froze = True
        elif not self._history.value(answer, _Held).held:
            hold.gone.append(operation)
        elif f == "is_held":
            hold.seen.append(operation)
        elif f in ("release", RESIGN):
            hold.released.append(operation)
        else:
            hold.renewed.append(operation)

    def assign_refusals(self) -> None:
        """Add each refusal to the one grant of its token. A token of two grants proves nothing about either."""
        by_token: dict[tuple[int, int], LeaseHold | None] = {}
        for key, of_key in self.by_key.items():
            for hold in of_key:
                if hold.token is not None:
                    by_token[key, hold.token] = None if (key, hold.token) in by_token else hold
        for key, token, operation in self._refused:
            if hold_of_token := by_token.get((key, token)):
                hold_of_token.seen.append(operation)


def certain_holds(of_key: Sequence[LeaseHold]) -> list[LeaseHold]:
    """Return the holds without those that expired on the way to their client."""
    return [hold for hold in of_key if hold.since_ns < hold.until_ns]


def contended_requests(history: History, fs: Sequence[str], locks: Iterable[Sequence[LeaseHold]]) -> int:
    """Count the operations named `fs` that were open while another client certainly held their key.

    Only these could have shown a double grant, so a run without any has not tested mutual exclusion.
    """
    held = ((hold.key, hold.since_ns, hold.until_ns) for hold in chain.from_iterable(locks))
    return contended(history.operations(fs), held)


def overtaken_tokens(held: Sequence[LeaseHold], kind: str, noun: str) -> Iterator[Finding]:
    """Find the waiters that got a smaller token or term than the holder before them.

    Args:
        held: the holds of one key, in the order in which the grants returned.
        noun: "token" or "term".
    """
    for earlier, later in pairwise(held):
        if earlier.token is None or later.token is None or earlier.token <= later.token:
            continue
        is_overlapping = later.grant.begin_ns <= earlier.since_ns
        is_double_grant = later.since_ns < earlier.until_ns
        if is_overlapping and later.follows(earlier) and not is_double_grant:
            first_at, second_at = seconds(earlier.since_ns, later.since_ns)
            summary = (
                f"{earlier.who} got {earlier.noun} {show(earlier.key)} at {first_at}, and {later.who} got it after "
                f"that, at {second_at}, with a smaller {noun}"
            )
            # The order follows from exclusion, so whatever allows a double grant allows this, too.
            premise = premise_for("double grant", min(earlier.grant.begin_ns, later.grant.begin_ns), later.since_ns)
            yield Finding(kind, summary, events_of(earlier.grant, later.grant), later.key, premise=premise)


def replaced_holders(held: Sequence[LeaseHold]) -> Iterator[Finding]:
    """Find the holders that were told of their end, and were confirmed again after another client had got the key.

    Without that first answer, the confirmation would prolong the hold, and show as a double grant.
    """
    for hold, successor in pairwise(held):
        if hold.released or successor.since_ns < hold.until_ns or not successor.follows(hold):
            continue
        own = (call for call in (*hold.renewed, *hold.seen) if call.invocation.f not in roles.EXCLUSIVE_TAKES)
        if late := next((call for call in own if successor.since_ns < call.begin_ns), None):
            asked, granted = seconds(late.begin_ns, successor.since_ns)
            summary = f"a request at {asked} found {hold.name}, but {successor.who} had got it by {granted}"
            yield Finding("revived", summary, events_of(hold.grant, successor.grant, late), hold.key, wrong=late)


def both_held(kind: str, summary: str, first: LeaseHold, second: LeaseHold) -> Finding:
    """Return the finding that `second` began during `first`."""
    events = (*first.events, *second.events)
    # If only a later answer shows that the first hold had lasted, a fault up to that answer may have brought it back.
    earlier_renewals = [renewal for renewal in first.renewals if renewal.end_ns <= second.since_ns]
    was_promised = any(second.since_ns < first.exists_until_ns(renewal) for renewal in earlier_renewals)
    seen_ns = second.since_ns if was_promised else max(second.since_ns, first.certain().proof[0].end_ns)
    premise = premise_for(kind, first.grant.begin_ns, seen_ns)
    return Finding(
        kind, summary, events, first.key, wrong=second.grant, holds=(first.held, second.held), premise=premise
    )
