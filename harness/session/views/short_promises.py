"""The short form of a session's promises, which fits on one screen."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from kingslayer.harness.cluster.judging.promised import NOT_WITH_BUILT_IN
from kingslayer.harness.session.views import promises
from kingslayer.history.evidence import NO_FAULT
from kingslayer.promises.row import OWN_TEST
from kingslayer.promises.standing import PromiseState, Standing

CHANGES_MAX: Final = 4
"""The most lines about what the user can change. The page has all."""

Line = tuple[PromiseState, str]
"""A line, with the state that gives it its colour."""


def short_lines(standings: Sequence[Standing]) -> list[Line]:
    """Return a line for each primitive, and then the changes that would test more promises."""
    groups = promises.by_primitive(standings)
    tried = {name: group for name, group in groups.items() if any(map(_has_run, group))}
    width = max(map(len, tried), default=0)

    lines = [(_state_of(group), f"{name:{width}}  {_counts(group)}") for name, group in tried.items()]
    for standing in promises.in_state(standings, PromiseState.HELD):
        if reservations := "; ".join(standing.reservations):
            lines.append((PromiseState.NOT_TESTED, f"tested in part: {standing.promise.sentence}: {reservations}"))
        if exceptions := "; ".join(promises.exceptions(standing)):
            lines.append((PromiseState.HELD, f"held in part: {standing.promise.sentence}: {exceptions}"))
    lines += _changes([standing for group in tried.values() for standing in group])
    if untried := [name.lower() for name in groups if name not in tried]:
        lines.append((PromiseState.NOT_TESTED, f"not run: {', '.join(untried)}"))
    return lines


def _has_run(standing: Standing) -> bool:
    """Return whether a run has tried a promise. That of a test's assertions is listed only if it has failed."""
    return bool(standing.tried) or standing.promise is OWN_TEST


def _state_of(group: Sequence[Standing]) -> PromiseState:
    for state in (PromiseState.BROKEN, PromiseState.UNKNOWN, PromiseState.HELD):
        if promises.in_state(group, state):
            return state
    return PromiseState.NOT_TESTED


def _counts(group: Sequence[Standing]) -> str:
    """Return a phrase such as "promises: 1 not tested, 7 held; evidence under kill, pause"."""
    faults = Counter[str]()
    for standing in promises.in_state(group, PromiseState.HELD):
        faults.update(fault for fault, cell in standing.cells.items() if cell.state is PromiseState.HELD)
    del faults[NO_FAULT]

    totals = "promises: " + promises.totals({"": group})
    return f"{totals}; evidence under {promises.families(faults, promises.FAULTS_MAX)}" if faults else totals


def _changes(standings: Sequence[Standing]) -> Iterator[Line]:
    """Yield a line for each change that would test more promises, up to CHANGES_MAX."""
    changeable = [standing for standing in standings if standing.obstacle not in ("", NOT_WITH_BUILT_IN)]
    changes = [*promises.by_change(changeable).items()]
    for change, (first, *others) in changes[:CHANGES_MAX]:
        more = f", and {len(others)} more" if others else ""
        yield PromiseState.NOT_TESTED, f"not tested: {first}{more}: {change}"
    if len(changes) > CHANGES_MAX:
        yield PromiseState.NOT_TESTED, "not tested: -v lists further changes that would test more"
