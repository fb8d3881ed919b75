"""The one rule by which evidence counts under a fault."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.evidence.pieces import Pieces, place
from kingslayer.contract.freedoms import Freedoms, freedoms_of
from kingslayer.history.effects import OF_LOAD
from kingslayer.history.evidence import ALL, NO_FAULT
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.kinds import Freedom, about
from kingslayer.history.op import HEAL, INJECT, NEMESIS
from kingslayer.history.timeline import TimedFault
from kingslayer.promises.cluster import DURABILITY
from kingslayer.promises.row import Promise


class Count(NamedTuple):
    """The number of pieces in one cell, and the faults that they met. The other fields describe one piece."""

    times: int
    faults: frozenset[int]
    made: int
    asked: int
    fault: FaultWindow | None


class _VerifiedFault(NamedTuple):
    """A verified fault, with the events at which its injection began, it was in effect, and its heal began."""

    fault: FaultWindow
    begun: int
    active: int
    healing: int
    timed: TimedFault


class _Selection(NamedTuple):
    """The pieces that count for one reason."""

    mask: NDArray[np.bool_]
    fault: FaultWindow | None = None


def tally(history: History, found: Iterable[Pieces]) -> dict[tuple[Promise, str], Count]:
    """Count pieces by promise and fault family, and also under ALL and NO_FAULT. Empty cells are left out.

    A piece counts under a fault if its state was made before the fault, was still binding when the fault began, and was
    tested after the fault had struck. It also counts if its answer was given during the fault. It counts once for each
    family, and under NO_FAULT if it came before the first fault. It never counts if the contract would have
    allowed the opposite answer.

    Detects: nothing. It tells a promise that held from one that was not tested.
    Cannot detect: whether the fault hit the node that had the state.
    Cost: the number of pieces times the number of faults, in numpy.
    Why it is sound: a fault strikes at an unknown moment of its injection, and ends at one of its heal. So a state must
    precede the whole injection, and an answer must follow it. Faults that were not verified, or that no server felt,
    count for nothing.
    """
    strikes = _strikes(history)
    all_strikes = [strike for of_family in strikes.values() for strike in of_family]
    freedoms = freedoms_of(history)
    first_fault = _first_fault(history)
    counts: dict[tuple[Promise, str], Count] = {}

    def add(promise: Promise, column: str, pieces: Pieces, selections: Iterable[_Selection]) -> None:
        is_binding = ~_opposite_allowed(pieces, promise, all_strikes, freedoms)
        count = _count(pieces, (_Selection(mask & is_binding, fault) for mask, fault in selections))
        if count is None:
            return
        if earlier := counts.get((promise, column)):
            count = earlier._replace(times=earlier.times + count.times, faults=earlier.faults | count.faults)
        counts[promise, column] = count

    for pieces in found:
        if pieces.promise:
            add(pieces.promise, ALL, pieces, [_Selection(np.ones(len(pieces.given), np.bool_))])
            add(pieces.promise, NO_FAULT, pieces, [_Selection(pieces.given < first_fault)])
            for family, of_family in strikes.items():
                add(pieces.promise, family, pieces, _under(pieces, of_family))
        for promise in DURABILITY:
            for column in (ALL, promise.fault):
                add(promise, column, pieces, _read_back(pieces, strikes.get(promise.fault, ())))
    return counts


def _opposite_allowed(
    pieces: Pieces, promise: Promise, strikes: Sequence[_VerifiedFault], freedoms: Freedoms
) -> NDArray[np.bool_]:
    """Return the mask of the pieces that span a fault at which the contract would have allowed the opposite answer."""
    allowed = np.zeros(len(pieces.given), np.bool_)
    if not freedoms.contract.withdrawals:
        return allowed

    # The opposite answer is an anomaly of the promise's main kind. Without a built-in kind, it is a loss.
    has_own_kind = promise.broken_by and not (promise.is_own or promise.fault)
    excusing = about(promise.broken_by[0]).freedoms if has_own_kind else (Freedom.LOSES_STATE,)
    for strike in strikes:
        if freedoms.entries_at(strike.timed, promise.name, excusing):
            allowed |= (pieces.made < strike.healing) & (strike.begun < pieces.given)
    return allowed


def _under(pieces: Pieces, strikes: Sequence[_VerifiedFault]) -> Iterator[_Selection]:
    """Select the evidence that counts under these faults.

    Evidence about state from before a fault comes first, because it gives the better examples. Then come the answers
    during a fault.
    """
    for strike in strikes:
        yield _Selection(_was_binding(pieces, strike) & (strike.active < pieces.given), strike.fault)
    for strike in strikes:
        yield _Selection((strike.active < pieces.given) & (pieces.given < strike.healing), strike.fault)


def _read_back(pieces: Pieces, restarts: Sequence[_VerifiedFault]) -> Iterator[_Selection]:
    """Select the pieces that found a state from before a restart, when the servers had been started again."""
    for strike in restarts:
        yield _Selection(
            _was_binding(pieces, strike) & (strike.healing < pieces.asked) & pieces.is_read_back, strike.fault
        )


def _was_binding(pieces: Pieces, strike: _VerifiedFault) -> NDArray[np.bool_]:
    """Return the mask of the pieces whose state was binding when a fault began."""
    return (pieces.made < strike.begun) & (strike.fault.inject_ns < pieces.binds_until_ns)


def _count(pieces: Pieces, selections: Iterable[_Selection]) -> Count | None:
    """Count the pieces that are in any selection, with the first one as the example."""
    counted = np.zeros(len(pieces.given), np.bool_)
    example = None
    faults = set()
    for selection in selections:
        if not selection.mask.any():
            continue
        counted |= selection.mask
        example = example or selection
        if selection.fault:
            faults.add(selection.fault.fault)
    if example is None:
        return None

    example_row = example.mask.argmax()
    return Count(
        int(counted.sum()),
        frozenset(faults),
        int(pieces.made[example_row]),
        int(pieces.asked[example_row]),
        example.fault,
    )


def _first_fault(history: History) -> int:
    """Return the event at which the first fault began, verified or not."""
    fault_numbers = [fault.fault for fault in history.faults if fault.kind not in OF_LOAD]
    injections = (op for op in history.non_client_events if op.process == NEMESIS and op.f == INJECT)
    return next((place(history, op) for op in injections if op.key in fault_numbers), NEVER_COMPLETES)


def _strikes(history: History) -> dict[str, list[_VerifiedFault]]:
    """Return the faults that were measured to have an effect, by family."""
    events: dict[tuple[int, str, str], int] = {}
    for op in history.non_client_events:
        if op.process == NEMESIS and op.f in (INJECT, HEAL):
            events.setdefault((op.key, op.f, op.type), place(history, op))

    strikes = defaultdict(list)
    for timed in freedoms_of(history).timeline.faults:
        fault = timed.window
        if fault.was_felt:
            begun = events.get((fault.fault, INJECT, "invoke"), 0)
            active = events[fault.fault, INJECT, "ok"]
            healing = events.get((fault.fault, HEAL, "invoke"), active)
            strikes[fault.kind].append(_VerifiedFault(fault, begun, active, healing, timed))
    return strikes
