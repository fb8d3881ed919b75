"""The rows of a night or a campaign: each combination of system, workload and faults, with its results."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from statistics import median_low
from typing import Any, Final
from urllib.parse import quote

import msgspec
from rich.console import Console
from rich.table import Table
from rich.text import Text

from kingslayer.harness.run.store import REPORT
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import WORST_FIRST
from kingslayer.text.printable import visible


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one combination of system, workload and faults.

    Attributes:
        system: the system's name, with its version if one was given.
        nemesis: the families of faults, joined by commas, or "none".
        runs: number of runs.
        verdicts: number of runs with each verdict, the worst verdict first.
        ok: median number of successful operations in a run.
        faults: number of injected faults in all runs.
        anomalies: number of anomalies of each kind.
        replay: the command that repeats the first run that was not valid.
    """

    system: str
    workload: str
    nemesis: str
    runs: int
    verdicts: dict[str, int]
    ok: int
    faults: int
    anomalies: dict[str, int]
    replay: str = ""


def by_row(outcomes: Sequence[Outcome]) -> dict[tuple[str, str, str], list[Outcome]]:
    """Group outcomes by system, workload and faults, in the order of the runs."""
    groups: dict[tuple[str, str, str], list[Outcome]] = {}
    for outcome in outcomes:
        groups.setdefault(outcome.combination, []).append(outcome)
    return groups


def rows(outcomes: Sequence[Outcome]) -> list[Row]:
    """Return one row for each combination, in the order of the runs."""
    return [_row(*names, group) for names, group in by_row(outcomes).items()]


def _row(system: str, workload: str, nemesis: str, group: Sequence[Outcome]) -> Row:
    summaries = [outcome.summary for outcome in group]
    return Row(
        system=system,
        workload=workload,
        nemesis=nemesis,
        runs=len(group),
        verdicts=_counts([summary.verdict for summary in summaries], WORST_FIRST.index),
        ok=median_low(summary.ops.ok for summary in summaries),
        faults=sum(len(summary.faults) for summary in summaries),
        anomalies=_counts([anomaly.kind for summary in summaries for anomaly in summary.anomalies], str),
        replay=next((outcome.command() for outcome in group if outcome.summary.verdict != "valid"), ""),
    )


def _counts(names: Sequence[str], key: Callable[[str], Any]) -> dict[str, int]:
    return {name: names.count(name) for name in sorted(set(names), key=key)}


def report_link(folder: Path, run: str | None) -> str:
    """Return the link from a page in `folder` to the report in the folder of a run; "" if the report is gone."""
    return file_link(folder, Path(run, REPORT)) if run else ""


def file_link(folder: Path, file: Path) -> str:
    """Return the link from a page in `folder` to a file; "" if there is no such file."""
    if not os.path.isfile(file):
        return ""
    relative = os.path.relpath(file.parent.resolve() / file.name, folder.resolve())
    return quote(os.fsencode(Path(relative).as_posix()))


_COLOURS: Final = {"valid": "green", "invalid": "red"}
_WIDTH: Final = 160
"""Width of a table that is written to a file, in columns. It is wide enough for every cell."""


def show(found: Sequence[Row]) -> None:
    """Print a campaign's results table, and a replay command for each row that has a run that was not valid."""
    table = Table("system", "workload", "nemesis", "verdicts", "anomalies", box=None)
    table.add_column("ok ops", justify="right")
    table.add_column("faults", justify="right")
    for row in found:
        # The worst verdict comes first, and decides the colour.
        verdict = Text(_listed(row.verdicts), _COLOURS.get(next(iter(row.verdicts)), "yellow"))
        anomalies = Text(visible(_listed(row.anomalies)) or "—")
        cells = (Text(visible(name)) for name in (row.system, row.workload, row.nemesis))
        table.add_row(*cells, verdict, anomalies, f"{row.ok:,}", str(row.faults))
    console = Console()
    if not console.is_terminal:
        console.width = _WIDTH
    console.print(table)
    for row in found:
        if row.replay:
            console.print(visible(row.replay), markup=False, highlight=False, soft_wrap=True)


def _listed(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} ({count})" if count > 1 else name for name, count in counts.items())
