"""Holds: which client held which lock, or led in which election, by the answers that it got."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.leases.connections import Connections
from kingslayer.checkers.leases.lifetimes import SECOND_NS, UNLIMITED_NS, Certain, Lifetime
from kingslayer.checkers.situations import contended
from kingslayer.checkers.words import show
from kingslayer.history.history import History, Operation
from kingslayer.history.leaders import CAMPAIGN, RENEW, RESIGN
from kingslayer.history.op import FORMER, Op, freeze
from kingslayer.history.verdict import Held

LOCKS: Final = ("acquire", "try_acquire", "extend", "is_held", "release", "freeze", "write")
ELECTIONS: Final = (CAMPAIGN, RENEW, RESIGN, "freeze", "write")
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


class Write(NamedTuple):
    """A write to the resource that a lock or a leadership guards.

    Attributes:
        operation: the write.
        sequence: its place among all writes of the run.
        fenced: whether the resource that checks fencing tokens accepted it; None if the client had no token.
    """

    operation: Operation
    sequence: int
    fenced: bool | None


@dataclass(slots=True)
class Hold:
    """One grant of a lock, or one leadership, and everything that its client did with it.

    Attributes:
        key: the lock or the election.
        process: the client.
        candidate: the id by which it was elected; empty for a lock.
        token: the fencing token, or the term; None if the lock has none.
        life: the lease below it.
        writes: the client's writes to the guarded resource.
        froze: whether the client was silent for a long time after it had last checked its clock.
        ended: whether the service said, in the grant itself, that the lease had already ended.
    """

    key: Any
    process: int
    candidate: str
    token: int | None
    life: Lifetime
    writes: list[Write] = field(default_factory=list)
    froze: bool = False
    ended: bool = False

    @property
    def who(self) -> str:
        """The client, for messages."""
        return _who(self.process, self.candidate, self.token)


def _who(process: int | str, candidate: str, token: int | None) -> str:
    if candidate:
        return f"process {process} ({candidate}{'' if token is None else f', term {token}'})"
    return f"process {process}" + ("" if token is None else f" (token {token})")


def holds(history: History, fs: Sequence[str], features: Features = FULL) -> dict[Any, list[Hold]]:
    """Return every acknowledged grant, by the frozen key, in the order in which they were acknowledged.

    What a process does to a key is about its last grant of that key, unless it is marked as FORMER. A try_acquire
    that was refused shows that the grant whose token it observed still existed.

    Args:
        history: a history of the workload lock or election.
        fs: LOCKS or ELECTIONS.

    Raises:
        HistoryError: events do not pair, or the value of an ok completion is malformed.
    """
    reader = _Reader(history)
    for operation in history.operations(fs):
        reader.read(operation)
    reader.assign_refusals()
    lives = [hold.life for found in reader.found.values() for hold in found]
    if features.needs_connection:
        connections = Connections(history)
        for life in lives:
            own = [each for each in life.seen if each.who == life.granted.who]
            proofs = [*life.renewals, *own, *(life.released if "owner_check" in features else ())]
            life.connected_ns = connections.open_until_ns(max(proofs, key=attrgetter("begin_ns")))
    elif not features.expires:
        for life in lives:
            life.connected_ns = history.events[-1].time + 1
    by_end = attrgetter("life.granted.end_ns")
    return {freeze(found[0].key): sorted(found, key=by_end) for found in reader.found.values()}


def _ttl_ns(ttl_s: float | None) -> int:
    return UNLIMITED_NS if ttl_s is None else int(ttl_s * SECOND_NS)


class _Reader:
    """Reads operations in the order of their invocations."""

    def __init__(self, history: History) -> None:
        self.found: dict[int, list[Hold]] = defaultdict(list)
        self._history = history
        self._keys = history.columns.key.tolist()
        self._current: dict[tuple[int | str, int], Hold] = {}
        self._former: dict[tuple[int | str, int], Hold | None] = {}
        self._refused: list[tuple[int, int, Operation]] = []

    def read(self, operation: Operation) -> None:
        """Read one operation."""
        invocation, answer = operation.invocation, operation.answer
        key = self._keys[operation.row]
        if invocation.f in ("acquire", "try_acquire", CAMPAIGN):
            if answer is not None:
                self._former[invocation.process, key] = self._current.get((invocation.process, key))
                self._current[invocation.process, key] = hold = self._granted(operation, answer)
                self.found[key].append(hold)
            elif operation.completion is not None and operation.completion.type == "fail":
                observed = operation.completion.observed
                if type(observed) is dict and type(token := observed.get("token")) is int:
                    self._refused.append((key, token, operation))
            return
        current = (self._former if invocation.value == FORMER else self._current).get((invocation.process, key))
        if current is not None:
            self._used(current, operation, answer)

    def _granted(self, operation: Operation, answer: Op) -> Hold:
        process, key = operation.invocation.process, operation.invocation.key
        assert isinstance(process, int)
        if answer.f == CAMPAIGN:
            elected = self._history.value(answer, _Elected)
            name = f"election {show(key)} of {_who(process, elected.id, elected.term)}"
            life = Lifetime(key, name, _ttl_ns(elected.ttl_s), operation)
            return Hold(key, process, elected.id, elected.term, life)
        granted = self._history.value(answer, _Granted)
        name = f"lock {show(key)} of {_who(process, '', granted.token)}"
        life = Lifetime(key, name, _ttl_ns(granted.ttl_s), operation)
        return Hold(key, process, "", granted.token, life, ended=granted.ended)

    def _used(self, hold: Hold, operation: Operation, answer: Op | None) -> None:
        """Read what the client did with its hold. A release may end the hold whatever its outcome."""
        f, life = operation.invocation.f, hold.life
        life.calls.append(operation)
        if f in ("release", RESIGN):
            life.releases.append(operation)
        if answer is None:
            if f in ("extend", RENEW) and operation.outcome == "info":
                life.maybe_renewed.append(operation)
        elif f == "write":
            written = self._history.value(answer, _Written)
            hold.writes.append(Write(operation, written.sequence, written.fenced))
        elif f == "freeze":
            hold.froze = True
        elif not self._history.value(answer, _Held).held:
            life.gone.append(operation)
        else:
            shows = {"is_held": life.seen, "release": life.released, RESIGN: life.released}
            shows.get(f, life.renewed).append(operation)

    def assign_refusals(self) -> None:
        """Add each refusal to the one grant of its token. A token of two grants proves nothing about either."""
        by_token: dict[tuple[int, int], Hold | None] = {}
        for key, found in self.found.items():
            for hold in found:
                if hold.token is not None:
                    by_token[key, hold.token] = None if (key, hold.token) in by_token else hold
        for key, token, operation in self._refused:
            if hold_of_token := by_token.get((key, token)):
                hold_of_token.life.seen.append(operation)


class CertainHold(NamedTuple):
    """The time in which a client certainly held a lock, or certainly led: from `begin_ns` to `certain.until_ns`."""

    begin_ns: int
    hold: Hold
    certain: Certain

    @property
    def end_ns(self) -> int:
        """When the certain hold ended."""
        return self.certain.until_ns

    @property
    def events(self) -> tuple[Op, ...]:
        """The events that prove it."""
        return events_of(self.hold.life.granted, *self.certain.proof)

    @property
    def held(self) -> Held:
        """This hold in the form that Anomaly.holds needs."""
        what = "is the leader" if self.hold.candidate else "holds the lock"
        return Held(self.hold.life.granted.invocation.index, what, self.begin_ns, self.end_ns)


def certain_holds(found: Sequence[Hold]) -> list[CertainHold]:
    """Return the certain holds, in the order in which they begin. A grant that expired on its way has none."""
    certain = (CertainHold(hold.life.granted.end_ns, hold, hold.life.certain()) for hold in found)
    return sorted((each for each in certain if each.begin_ns < each.end_ns), key=lambda each: each.begin_ns)


def contended_requests(history: History, fs: Sequence[str], found: Iterable[Sequence[Hold]]) -> int:
    """Count the operations named `fs` that were open while another client certainly held their key."""
    held = ((each.hold.key, each.begin_ns, each.end_ns) for one in found for each in certain_holds(one))
    return contended(history.operations(fs), held)


def both_held(kind: str, summary: str, one: CertainHold, other: CertainHold) -> Finding:
    """Return the finding that `other` began during `one`."""
    events = (*one.events, *other.events)
    return Finding(kind, summary, events, one.hold.key, wrong=other.hold.life.granted, holds=(one.held, other.held))


def overlaps(found: Sequence[CertainHold]) -> Iterator[tuple[CertainHold, CertainHold]]:
    """Yield each certain hold that began during an earlier one, after that earlier one."""
    longest: CertainHold | None = None
    for each in found:
        if longest is not None and each.begin_ns < longest.end_ns:
            yield longest, each
        if longest is None or each.end_ns > longest.end_ns:
            longest = each
