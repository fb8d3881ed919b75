"""Has each promise read a run, counts the evidence, and puts one example of each count into words."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from kingslayer.checkers.evidence import data
from kingslayer.checkers.evidence.accounts import Accounts
from kingslayer.checkers.evidence.pieces import Agrees, JudgedRun, Pieces, in_columns
from kingslayer.checkers.evidence.tally import Count, tally
from kingslayer.checkers.words import show
from kingslayer.history.evidence import ALL, Evidence
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.history import History
from kingslayer.history.op import CANARY
from kingslayer.history.restores import eras_between, restores_in
from kingslayer.primitives.registry import every
from kingslayer.reports.phrases import did
from kingslayer.units import SECOND_NS

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker


class _Step(NamedTuple):
    """One line of an example."""

    begin_ns: int
    end_ns: int
    text: str


def evidence_of(
    history: History, checkers: Sequence[Checker], promised: Collection[str], accounts: Accounts
) -> dict[str, dict[str, Evidence]]:
    """Return the evidence for the promises with these names, by promise and fault family.

    The answers that contradict one of them go into `accounts`.
    """
    evidence: dict[str, dict[str, Evidence]] = {}
    run = JudgedRun(history, checkers, promised)
    counts = tally(history, _within_eras(_pieces(run, accounts), history))
    for (promise, fault), count in counts.items():
        if promise.name in promised:
            by_fault = evidence.setdefault(promise.name, {})
            # ALL is the total over all faults, which gets no example.
            by_fault[fault] = Evidence(count.times) if fault == ALL else _with_example(history, count)
    return evidence


def _pieces(run: JudgedRun, accounts: Accounts) -> Iterator[Pieces]:
    """Yield the evidence for every promise. Even a promise that the service does not make may show durability."""
    for primitive in every().values():
        # Each primitive reads the history once, for all its promises. `loaded` is the function that a Code names.
        of_run = primitive.reading.loaded(run, primitive)
        if of_run is None:
            continue
        for promise in primitive.promises:
            readings = promise.reading.loaded(of_run) if promise.reading else run.own_evidence(promise)
            if isinstance(readings, Pieces):
                yield readings._replace(promise=promise)
                continue

            agreeing = []
            for reading in readings:
                if isinstance(reading, Agrees):
                    agreeing.append(reading)
                elif promise.name in run.promised:
                    accounts.add(promise, reading, of_run.holds_of(reading.key))
            yield from in_columns(run.history, promise, agreeing)
    yield data.of_canaries(run.history)


def _within_eras(found: Iterable[Pieces], history: History) -> Iterator[Pieces]:
    """Leave out the pieces that span a restore from a backup, which would have allowed the opposite answer."""
    restores = restores_in(history.non_client_events)
    if not restores:
        yield from found
        return

    indexes = np.array([op.index for op in history.events])
    for pieces in found:
        kept = np.zeros(len(pieces.given), np.bool_)
        for era in eras_between(restores):
            kept |= (era.after < indexes[np.minimum(pieces.made, pieces.asked)]) & (indexes[pieces.given] < era.before)
        yield Pieces._make(column[kept] if isinstance(column, np.ndarray) else column for column in pieces)


def _with_example(history: History, count: Count) -> Evidence:
    """Return a count as Evidence, with a timeline of one example: its two operations, and its fault if any."""
    steps = [_step(history, count.made), _step(history, count.asked)]
    if fault := count.fault:
        steps.append(_Step(fault.inject_ns, fault.end_ns or fault.inject_ns, f"the fault {fault.kind}"))
    steps.sort()

    lines = [f"{step.begin_ns / SECOND_NS:.3f} to {step.end_ns / SECOND_NS:.3f} s: {step.text}" for step in steps]
    from_s = steps[0].begin_ns / SECOND_NS
    to_s = max(step.end_ns for step in steps) / SECOND_NS
    return Evidence(count.times, tuple(lines), from_s, to_s, tuple(sorted(count.faults)))


def _step(history: History, index: int) -> _Step:
    """Describe the operation to which an event belongs."""
    event = history.events[index]
    if event.f == CANARY:
        return _Step(event.time, event.time, f"the {event.value['what']} {show(event.key)} was {event.value['state']}")

    columns = history.columns
    (row,) = np.flatnonzero((columns.invoke == index) | (columns.complete == index))
    operation = history.operation(int(row))
    end = operation.events[-1]
    if failure_of(end) is Failure.TIMEOUT:
        action = f"waited in vain for {event.f}"
    else:
        action = did(operation.invocation, operation.completion, show)

    key = "" if event.key is None or show(event.key) in action else f" ({show(event.key)})"
    return _Step(operation.begin_ns, end.time, f"{operation.who} on {event.node} {action}{key}")
