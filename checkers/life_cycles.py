"""The checker of life cycles: which operation met a hold in which state. It counts, and other checkers judge."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from typing import Any, Final, NamedTuple, TypeVar

from kingslayer.checkers.findings import verdict_of
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.telling_answers import was_sent
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict

PREFIX: Final = "cycle"
"""Begins the keys and the names of tasks that the life cycles make for themselves."""
NOTHING: Final = "nothing"
"""Stands for the operation of a holder that stays silent."""
EXPIRING_SHARE: Final = 0.7
"""A hold is about to expire after this share of its time to live."""

H = TypeVar("H", bound=Hold)


class State(StrEnum):
    """The states of a lock, a leadership, a lease or a claim, as its holder's next operation finds it."""

    HELD = "held"
    EXPIRING = "about to expire"
    EXPIRED = "expired"
    LONG_EXPIRED = "long expired"
    TAKEN = "taken by another"
    RETAKEN = "taken again"
    FINISHED = "finished"


RIGHTFUL: Final = (State.HELD, State.EXPIRING)
_OPTIONAL: Final = (State.EXPIRING, State.RETAKEN, State.LONG_EXPIRED)
"""No event shows that a hold is about to expire. A service need not give a client the same thing as a new grant. And
stored runs may lack a long expiry; the table of promises requires that one of a session."""


class Cycle(NamedTuple):
    """One life cycle: a hold reaches a state, and then its holder calls `f`."""

    state: State
    f: str

    def __str__(self) -> str:
        return f"{self.f} when {self.state}"


def is_of_cycle(key: Any) -> bool:
    """Return whether a key or a task belongs to a life cycle."""
    return isinstance(key, str) and key.startswith(PREFIX)


def cycles_of(fs: Sequence[str], *, expires: bool, has_successors: bool, named: Sequence[str]) -> list[Cycle]:
    """Return every combination of a state that a service's holds can reach with an operation of their holder.

    Args:
        expires: whether a run can wait for a hold to expire.
        has_successors: whether another client can get what has expired.
        named: the operations that name their grant, so that they may be sent after the grant has ended.
    """
    can_be_taken_over = expires and has_successors
    fs_by_state = {
        State.TAKEN: fs if can_be_taken_over else (),
        State.HELD: fs,
        State.FINISHED: named,
        State.EXPIRING: fs if expires else (),
        State.EXPIRED: fs if expires else (),
        State.RETAKEN: named if can_be_taken_over else (),
    }
    cycles = [Cycle(state, f) for state, of_state in fs_by_state.items() for f in of_state]
    return [Cycle(State.TAKEN, NOTHING), *cycles] if can_be_taken_over else cycles


@dataclass(frozen=True)
class LifeCycles:
    """The run has tried each operation of a holder in each state of its hold.

    Detects: a life cycle that did not occur. It is counted from the history, whatever the clients meant to play.
    Cannot detect: whether the server saw the same state. "Expired" is by the client's clock.
    Cost: O(n log n), and quadratic in the calls on one hold.
    Why it is sound: it never accuses; it only withholds the verdict valid.

    Args:
        holds: reads the holds of a history.
        is_required: a run without faults is unknown unless it has them all.
        late_ns: a hold is long expired this long after its time to live.
    """

    cycles: Sequence[Cycle]
    holds: Callable[[History], Iterable[Hold]]
    is_required: bool = False
    late_ns: float = math.inf
    name = "life cycles"

    def check(self, history: History) -> Verdict:
        """Return one check for each state, with the count of each operation, and one that names what is missing."""
        holds = [*self.holds(history)]
        counts = Counter(played(history, holds, self.late_ns))
        occurred = [cycle for cycle in self.cycles if counts[cycle]]
        missed = [cycle for cycle in self.cycles if not counts[cycle]]

        results = []
        for state in State:
            if counts_by_f := {cycle.f: counts[cycle] for cycle in occurred if cycle.state is state}:
                results.append(checks.passed(f"life cycle: {state}", **counts_by_f))
        why = f"these life cycles did not occur: {_listed(missed)}"
        lacks_required = self.is_required and any(cycle.state not in _OPTIONAL for cycle in missed)
        if lacks_required and not history.faults_and_restarts:
            results.append(checks.not_checked(self.name, why, Cause.TOO_FEW_OPERATIONS))
        elif missed:
            results.append(checks.gap(self.name, why))

        proved = f"{len(occurred)} of {len(self.cycles)} life cycles occurred: {_listed(occurred)}." if occurred else ""
        return verdict_of(self.name, (), proved=proved, checks=results, reasons=_late_returns(holds))


def played(history: History, holds: Sequence[Hold], late_ns: float = math.inf) -> Iterator[Cycle]:
    """Yield the life cycle of each call, and of each hold that another client took from a silent holder.

    An error is no answer. It counts only for a former holder, and only if a later answer could have shown its effect.
    """
    for of_key in by_key(holds):
        for hold, successor in pairwise(of_key):
            if not hold.released and successor.holder != hold.holder:
                yield Cycle(State.TAKEN, NOTHING)

    last_answers = {
        freeze(operation.invocation.key): operation.row
        for operation in history.operations()
        if operation.outcome != "info" and was_sent(operation)
    }
    for state, call in calls_by_state(holds, late_ns):
        keys = (freeze(call.invocation.key), None)  # a claim names no task, and may get any
        has_later_answer = any(last_answers.get(key, -1) >= call.row for key in keys)
        if call.answer or (state not in RIGHTFUL and has_later_answer):
            yield Cycle(state, call.invocation.f)
            if state is State.LONG_EXPIRED:
                yield Cycle(State.EXPIRED, call.invocation.f)


def calls_by_state(holds: Iterable[Hold], late_ns: float = math.inf) -> Iterator[tuple[State, RecordedOperation]]:
    """Yield each call that was sent about a hold, with the state in which it found the hold."""
    for of_key in by_key(holds):
        # On a virtual clock, a call and the next grant may have the same time, so the row breaks the tie.
        granted = [(hold.since_ns, hold.grant.row) for hold in of_key]
        for position, hold in enumerate(of_key):
            for call in filter(was_sent, hold.calls):
                newest = max(position, bisect_right(granted, (call.begin_ns, call.row)) - 1)
                yield _state(hold, of_key[newest], call, late_ns), call


class LateCall(NamedTuple):
    """A call that may have arrived after its hold had ended.

    Attributes:
        is_timely: the hold should still have been valid, but the service had given its key to another client.
    """

    hold: Hold
    call: RecordedOperation
    state: State
    is_timely: bool = False


def late_calls(holds: Iterable[Hold]) -> Iterator[LateCall]:
    """Yield the late calls. One that was under way while its key changed hands is yielded in both states."""
    for of_key in by_key(holds):
        for hold, successor in zip(of_key, [*of_key[1:], None], strict=True):
            for call in filter(was_sent, hold.calls):
                end_ns = call.events[-1].time
                is_taken = successor is not None and successor.since_ns <= call.begin_ns
                was_released = any(end.row < call.row for end in hold.released)
                if was_released:
                    yield LateCall(hold, call, State.FINISHED)
                elif end_ns - _last_renewal(hold, call).begin_ns > hold.ttl_ns:
                    if not is_taken:
                        yield LateCall(hold, call, State.EXPIRED)
                    if successor and successor.grant.begin_ns <= end_ns:
                        yield LateCall(hold, call, State.TAKEN)
                elif is_taken:
                    yield LateCall(hold, call, State.TAKEN, is_timely=True)


def by_key(holds: Iterable[H]) -> Iterable[list[H]]:
    """Return the holds of each key, in the order in which they were granted."""
    grouped: dict[Any, list[H]] = defaultdict(list)
    for hold in sorted(holds, key=lambda hold: hold.since_ns):
        grouped[freeze(hold.key)].append(hold)
    return grouped.values()


def _late_returns(holds: Iterable[Hold]) -> list[str]:
    """Return a note if no abandoned hold came back within twice its TTL: the server may ignore the TTL."""
    pairs = (pair for of_key in by_key(holds) for pair in pairwise(of_key))
    took_and_ttl_ns = [
        (new.grant.end_ns - old.grant.begin_ns, old.ttl_ns) for old, new in pairs if not (old.released or old.renewed)
    ]
    # Take the hold that came back soonest, relative to its time to live.
    took_ns, ttl_ns = min(took_and_ttl_ns, key=lambda times_ns: times_ns[0] / times_ns[1], default=(0, 0))
    note = (
        f"an abandoned hold came back only after {took_ns / 1e9:.1f} s, although its time to live was "
        f"{ttl_ns / 1e9:g} s; kingslayer takes that for a lock delay or a slow reaper"
    )
    return [note] if took_ns > 2 * ttl_ns else []


def _state(hold: Hold, newest: Hold, call: RecordedOperation, late_ns: float) -> State:
    """Return the state in which a call found its hold. `newest` is the last hold of that key before the call."""
    if any(end.row < call.row for end in hold.released):
        return State.FINISHED
    if newest is not hold:
        return State.RETAKEN if newest.holder == hold.holder else State.TAKEN

    # An expiry counts from the renewal's answer, which is the latest time at which the server's timer can have begun.
    renewal = _last_renewal(hold, call)
    if call.begin_ns - renewal.end_ns > hold.ttl_ns + late_ns:
        return State.LONG_EXPIRED
    if call.begin_ns - renewal.end_ns > hold.ttl_ns:
        return State.EXPIRED
    return State.EXPIRING if call.begin_ns - renewal.begin_ns > EXPIRING_SHARE * hold.ttl_ns else State.HELD


def _last_renewal(hold: Hold, call: RecordedOperation) -> RecordedOperation:
    """Return the last accepted renewal before a call, or else the grant."""
    earlier = [renewal for renewal in hold.renewed if renewal.row < call.row]
    return max([hold.grant, *earlier], key=lambda renewal: renewal.row)


def _listed(cycles: Sequence[Cycle]) -> str:
    """Write cycles as "extend and release when held or expired; release when finished"."""
    states: dict[str, list[str]] = defaultdict(list)
    for state in State:
        if fs := [cycle.f for cycle in cycles if cycle.state is state and cycle.f != NOTHING]:
            states[_joined(fs, "and")].append(state)
    parts = [f"{fs} when {_joined(names, 'or')}" for fs, names in states.items()]
    if any(cycle.f == NOTHING for cycle in cycles):
        parts.append("a takeover from a silent holder")
    return "; ".join(parts)


def _joined(words: Sequence[str], conjunction: str) -> str:
    """Write words as "a, b and c", with this conjunction."""
    return f"{', '.join(words[:-1])} {conjunction} {words[-1]}" if words[1:] else words[0]
