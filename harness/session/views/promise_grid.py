"""Lays out the promises of each system as a grid, with a column for each fault."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from kingslayer.harness.session.views.promises import (
    Standings,
    by_change,
    by_primitive,
    exceptions,
    how_broken,
    how_often_held,
    in_state,
)
from kingslayer.harness.session.views.rows import report_link
from kingslayer.history.evidence import NO_FAULT
from kingslayer.promises.standing import Breach, Cell, PromiseState, Standing
from kingslayer.reports.results import PromiseCell, PromiseGrid, PromiseRow, ReportLink
from kingslayer.reports.words import amount


def promise_grids(folder: Path, found: Standings) -> dict[str, PromiseGrid]:
    """Return the grid of each system for a page in `folder`. Whatever is broken comes first."""
    return {system: _grid(folder, standings) for system, standings in found.items() if standings}


def _grid(folder: Path, standings: Sequence[Standing]) -> PromiseGrid:
    """Return the grid of one system. Primitives with a broken promise come first."""
    groups = by_primitive(standings)
    primitives = sorted(groups, key=lambda primitive: not in_state(groups[primitive], PromiseState.BROKEN))
    faults = {primitive: _faults_with_results(groups[primitive]) for primitive in primitives}
    rows = {primitive: [*_rows(folder, groups[primitive], faults[primitive])] for primitive in primitives}
    columns = {
        primitive: ["no fault" if fault == NO_FAULT else fault for fault in faults[primitive]]
        for primitive in primitives
    }
    return PromiseGrid(columns, rows)


def _faults_with_results(group: Sequence[Standing]) -> list[str]:
    """Return the faults under which a promise of a primitive held, was broken, or is withdrawn."""
    cells = (pair for standing in group for pair in standing.cells.items())
    faults = {fault for fault, cell in cells if cell.state is not PromiseState.NOT_TESTED}
    return sorted(faults, key=lambda fault: (fault != NO_FAULT, fault))


def _rows(folder: Path, group: Sequence[Standing], faults: Sequence[str]) -> Iterator[PromiseRow]:
    """Yield the rows for the promises of one primitive: broken, unknown, not tested, withdrawn, and then held."""
    for standing in in_state(group, PromiseState.BROKEN):
        label = _proof(folder, standing.breaches)
        detail = "; ".join(filter(None, (how_broken(standing), _common_faults(standing))))
        yield PromiseRow(label, [standing.promise.sentence], detail, _cells(folder, standing, faults))

    for standing in in_state(group, PromiseState.UNKNOWN):
        label = ReportLink(PromiseState.UNKNOWN, "unknown", "")
        yield PromiseRow(label, [standing.promise.sentence], standing.why_unknown)

    for change, sentences in by_change(group).items():
        yield PromiseRow(ReportLink(PromiseState.NOT_TESTED, "unknown", ""), sentences, change)

    for standing in in_state(group, PromiseState.WITHDRAWN):
        yield PromiseRow(ReportLink(PromiseState.WITHDRAWN, "known", ""), [standing.promise.sentence], "by `without`")

    for standing in in_state(group, PromiseState.HELD):
        label = ReportLink(PromiseState.HELD, "valid", "", f"The situation: {standing.promise.situation}")
        if standing.cells:
            reservations = "; ".join((*exceptions(standing), *standing.reservations))
            yield PromiseRow(label, [standing.promise.sentence], reservations, _cells(folder, standing, faults))
        else:
            yield PromiseRow(label, [standing.promise.sentence], how_often_held(standing, None))


def _common_faults(standing: Standing) -> str:
    """Return a phrase with the faults that every breach has met, if other cells are red too; else an empty string.

    Faults overlap, so one bug can make most of a row red.
    """
    red = {fault: cell for fault, cell in standing.cells.items() if cell.breaches}
    breaches = [*standing.breaches, *(breach for cell in red.values() for breach in cell.breaches)]
    common = set(red).intersection(*(breach.suspects(standing.promise) for breach in breaches))
    return f"each time under {' and '.join(sorted(common))}" if 0 < len(common) < len(red) else ""


def _cells(folder: Path, standing: Standing, faults: Sequence[str]) -> list[PromiseCell]:
    cells = []
    for fault in faults:
        cell = standing.cells.get(fault, Cell())
        is_about_another_fault = standing.promise.fault not in ("", fault)
        if is_about_another_fault and not cell.breaches:
            empty_label = ReportLink("", "", "")
            cells.append(PromiseCell(empty_label, "Does not apply"))
        else:
            cells.append(_cell(folder, cell, fault))
    return cells


def _cell(folder: Path, cell: Cell, fault: str) -> PromiseCell:
    when = "before any fault" if fault == NO_FAULT else f"under the fault {fault}"
    if cell.state is PromiseState.NOT_TESTED:
        why = ": a run with this fault broke the promise at another time" if cell.is_doubtful else ""
        return PromiseCell(ReportLink("\N{EN DASH}", "", ""), f"Not tested {when}{why}")
    if cell.state is PromiseState.WITHDRAWN:
        return PromiseCell(ReportLink(PromiseState.WITHDRAWN, "", ""), f"Not promised {when}")
    if cell.state is PromiseState.BROKEN:
        label = _proof(folder, cell.breaches)
        heading = f"Broken {when}" if fault == NO_FAULT else f"Broken {when}, which need not be the cause"
        return PromiseCell(label, heading, [label.tooltip])

    # The promise held. Link to the run with the most evidence.
    run, evidence = max(cell.evidence, key=lambda pair: pair[1].times)
    url = report_link(folder, run.summary.store)
    if url:
        url += f"#from={evidence.from_s}&to={evidence.to_s}"
    heading = f"Held {amount(cell.times, 'time')} {when}, in {amount(len(cell.evidence), 'run')}"
    return PromiseCell(ReportLink(f"{cell.times:,}", "valid", url), heading, evidence.example)


def _proof(folder: Path, breaches: Sequence[Breach]) -> ReportLink:
    """Return a link to one anomaly that broke a promise, preferably of a new bug."""
    # The run with the fewest faults is the easiest to understand.
    run, anomaly = min(breaches, key=lambda breach: (breach.run.is_known, len(breach.run.summary.faults)))
    url = report_link(folder, run.summary.store)
    number = run.summary.anomalies.index(anomaly) + 1
    if url and number > 1:
        url += f"#anomaly={number}"
    return ReportLink(PromiseState.BROKEN, "known" if run.is_known else "invalid", url, anomaly.summary)
