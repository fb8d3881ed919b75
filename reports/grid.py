"""The results of many runs as one grid for each system: workloads by faults."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple


class Entry(NamedTuple):
    """One or more runs with the same verdict in a cell. `link` leads to them; it is empty if nothing was stored."""

    system: str
    workload: str
    faults: str
    verdict: str
    text: str
    link: str
    evidence: str = ""


class Grid(NamedTuple):
    """The grid of one system: its choices of faults, and the entries by workload and faults."""

    system: str
    columns: list[str]
    rows: dict[str, dict[str, list[Entry]]]


def grids(entries: Iterable[Entry]) -> list[Grid]:
    """Return the grids, with rows and columns in the order of their first entries."""
    found: dict[str, Grid] = {}
    for entry in entries:
        grid = found.setdefault(entry.system, Grid(entry.system, [], {}))
        if entry.faults not in grid.columns:
            grid.columns.append(entry.faults)
        grid.rows.setdefault(entry.workload, {}).setdefault(entry.faults, []).append(entry)
    return [*found.values()]
