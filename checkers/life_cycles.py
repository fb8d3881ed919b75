"""The checker of life cycles: which operation met a hold in which state. It counts, and other checkers judge."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from typing import Any, Final, NamedTuple

from kingslayer.checkers.findings import verdict_of
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.situations import was_sent
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History, Operation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict

NOTHING: Final = "nothing"
"""Stands for the operation of a holder that stays silent."""
EXPIRING_SHARE: Final = 0.7
"""A hold is about to expire after this share of its time to live."""


class State(StrEnum):
    """The states of a lock, a leadership, a lease or a claim, as its holder's next operation finds it."""

    HELD = "held"
    EXPIRING = "about to expire"
    EXPIRED = "expired"
    TAKEN = "taken by another"
    RETAKEN = "taken again"
    FINISHED = "finished"


_OPTIONAL: Final = (State.EXPIRING, State.RETAKEN)


class Cycle(NamedTuple):
    """One life cycle: a hold reaches a state, and then its holder calls `f`."""

    state: State
    f: str


def cycles_of(fs: Sequence[str], *, expires: bool, has_successors: bool, is_named: bool) -> list[Cycle]:
    """Return every combination of a state that a service's holds can reach with an operation of their holder.

    Args:
        expires: whether a run can wait for a hold to expire.
        has_successors: whether another client can get what has expired.
        is_named: whether a request names its grant, so that it may be sent after the grant has ended.
    """
    is_taken = expires and has_successors
    reachable = {
        State.TAKEN: is_taken,
        State.HELD: True,
        State.FINISHED: is_named,
        State.EXPIRING: expires,
        State.EXPIRED: expires,
        State.RETAKEN: is_taken and is_named,
    }
    cycles = [Cycle(state, f) for state, can_reach in reachable.items() if can_reach for f in fs]
    return [Cycle(State.TAKEN, NOTHING)] * is_taken + cycles


@dataclass(frozen=True)
class LifeCycles:
    """The run has tried each operation of a holder in each state of its hold.

    Detects: a life cycle that did not occur. It is counted from the history, whatever the clients meant to play.
    Cannot detect: whether the server saw the same state. "Expired" is by the client's clock.
    Cost: O(n log n), and quadratic in the calls on one hold.
    Why it is sound: it never accuses; it only withholds the verdict valid.

    Args:
        holds: reads the holds of a history.
        is_required: a run without faults is unknown unless it has them all. Two states are never required: no event
            shows that a hold is about to expire, and a service need not give a client the same thing as a new grant.
    """

    cycles: Sequence[Cycle]
    holds: Callable[[History], Iterable[Hold]]
    is_required: bool = False
    name = "life cycles"

    def check(self, history: History) -> Verdict:
        """Return one check for each state, with the count of each operation, and one that names what is missing."""
        holds = [*self.holds(history)]
        counts, results = Counter(played(holds)), []
        for state in State:
            if seen := {each.f: counts[each] for each in self.cycles if each.state is state and counts[each]}:
                results.append(checks.passed(f"life cycle: {state}", **seen))
        missed = [each for each in self.cycles if not counts[each]]
        why = f"these life cycles did not occur: {_listed(missed)}"
        if self.is_required and not history.faults and any(each.state not in _OPTIONAL for each in missed):
            results.append(checks.not_checked(self.name, why, Cause.TOO_FEW_OPERATIONS))
        elif missed:
            results.append(checks.gap(self.name, why))
        occurred = [each for each in self.cycles if counts[each]]
        proved = f"{len(occurred)} of {len(self.cycles)} life cycles occurred: {_listed(occurred)}." * bool(occurred)
        return verdict_of(self.name, (), proved=proved, checks=results, reasons=_late_returns(holds))


def played(holds: Iterable[Hold]) -> Iterator[Cycle]:
    """Yield the life cycle of each call, and of each hold that another client took from a silent holder."""
    for same in _by_key(holds):
        granted_ns = [hold.grant.end_ns for hold in same]
        for at, hold in enumerate(same):
            if not hold.released and same[at + 1 :] and same[at + 1].holder != hold.holder:
                yield Cycle(State.TAKEN, NOTHING)
            for call in filter(was_sent, hold.calls):
                newest = max(at, bisect_right(granted_ns, call.begin_ns) - 1)
                yield Cycle(_state(hold, same[newest], call), call.invocation.f)


def _by_key(holds: Iterable[Hold]) -> Iterable[list[Hold]]:
    by_key: dict[Any, list[Hold]] = defaultdict(list)
    for hold in sorted(holds, key=lambda hold: hold.grant.end_ns):
        by_key[freeze(hold.key)].append(hold)
    return by_key.values()


def _late_returns(holds: Iterable[Hold]) -> list[str]:
    """Return a note if no abandoned hold came back within twice its time to live. A server may ignore that time."""
    pairs = (pair for same in _by_key(holds) for pair in pairwise(same))
    returns = [
        (new.grant.end_ns - old.grant.begin_ns, old.ttl_ns) for old, new in pairs if not (old.released or old.renewed)
    ]
    took_ns, ttl_ns = min(returns, key=lambda each: each[0] / each[1], default=(0, 0))
    note = (
        f"an abandoned hold came back only after {took_ns / 1e9:.1f} s, although its time to live was "
        f"{ttl_ns / 1e9:g} s; kingslayer takes that for a lock delay or a slow reaper"
    )
    return [note] if took_ns > 2 * ttl_ns else []


def _state(hold: Hold, newest: Hold, call: Operation) -> State:
    if any(end.row < call.row for end in hold.released):
        return State.FINISHED
    if newest is not hold:
        return State.RETAKEN if newest.holder == hold.holder else State.TAKEN
    last = max([hold.grant, *(each for each in hold.renewed if each.row < call.row)], key=lambda each: each.row)
    if call.begin_ns - last.end_ns > hold.ttl_ns:
        return State.EXPIRED
    return State.EXPIRING if call.begin_ns - last.begin_ns > EXPIRING_SHARE * hold.ttl_ns else State.HELD


def _listed(cycles: Sequence[Cycle]) -> str:
    """Write cycles as "extend and release when held or expired; release when finished"."""
    states: dict[str, list[str]] = defaultdict(list)
    for state in State:
        if fs := [each.f for each in cycles if each.state is state and each.f != NOTHING]:
            states[_joined(fs, "and")].append(state)
    parts = [f"{fs} when {_joined(names, 'or')}" for fs, names in states.items()]
    return "; ".join(parts + ["a takeover from a silent holder"] * any(each.f == NOTHING for each in cycles))


def _joined(words: Sequence[str], last: str) -> str:
    return f"{', '.join(words[:-1])} {last} {words[-1]}" if words[1:] else words[0]
