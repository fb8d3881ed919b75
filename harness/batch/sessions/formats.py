"""Renders the results of pytest sessions as HTML, Markdown and a short terminal summary."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import quote

from kingslayer.clusters.backends.choice import SIMULATED, backend_name
from kingslayer.harness.batch.night import formats as night
from kingslayer.harness.batch.night.results import is_judged
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.sessions.overview import Overview, label_of, short_id, state_of, verified
from kingslayer.harness.batch.sessions.record import newest_session, read_record
from kingslayer.harness.run.store import REPORT, RunFolder
from kingslayer.harness.subjects.cluster.driving.scenario import SITUATION
from kingslayer.options.limits import cut
from kingslayer.reports.grid import Entry, grids
from kingslayer.reports.pages import page
from kingslayer.reports.words import amount
from kingslayer.text.printable import one_line

COMBINED: Final = Path("all-sessions")
_LINE_CHARS_MAX: Final = 200
_ANYWAY: Final = "invalid anyway"
"""The label of a run under faults whose anomalies also occur without any."""
_COLOURS: Final = {"expected": "known", "missed": "unknown", "unconfirmed": "unknown", _ANYWAY: "unknown"}


def report(paths: Sequence[Path], target: Path | None, warn: Callable[[str], None]) -> Path:
    """Write one HTML results page for the pytest sessions stored under `paths`, and return the page's path.

    Raises:
        UsageError: a path has no session.
        HistoryError: a record is damaged.
        ClusterError: the page cannot be written.
    """
    folders = [*dict.fromkeys(newest_session(path, warn) for path in paths)]
    return write(target or (COMBINED if len(paths) > 1 else folders[0]), Overview([*map(read_record, folders)]))


def write(folder: Path, overview: Overview) -> Path:
    """Write the results of pytest sessions into `folder` as HTML and Markdown. Return the HTML file's path.

    Raises:
        ClusterError: a file cannot be written.
    """
    link = partial(_link, folder.resolve())
    html = page(
        "session.html",
        overview=overview,
        results=overview.results,
        grids=grids(_entries(overview, link)),
        additions=[*dict.fromkeys(addition for record in overview.records for addition in record.scope.additions)],
        link=link,
        short_id=short_id,
        state_of=state_of,
    )
    RunFolder(folder).write(night.MARKDOWN, markdown(overview))
    return RunFolder(folder).write(night.HTML, html)


def lines(overview: Overview) -> list[str]:
    """Return the terminal summary of a session: its status, findings, failures, and coverage."""
    results = overview.results
    sorts = {
        "found": [f"{finding.title}, in {amount(finding.hits, 'run')}" for finding in results.new],
        "failed": [f"{amount(len(cases), 'test')}: {cause}" for cause, cases in overview.failures.items()],
        "known": [f"{finding.title}, in {amount(finding.hits, 'run')}" for finding in results.known],
        "note": overview.remarks(),
        "tested": [overview.evidence()] if overview.judged else [],
        "changes of leader": [*filter(None, [overview.leaders()])],
        "excused": [overview.excused()] if overview.excuses else [],
        "not tested": [overview.left_out()] if overview.gaps else [],
    }
    found = [f"{overview.status[0].capitalize()}. {overview.headline()}", *night.listed(sorts, night.CHAT_ITEMS_MAX)]
    return [one_line(cut(line, _LINE_CHARS_MAX)) for line in found]


def markdown(overview: Overview) -> str:
    """Return the Markdown summary for a CI job. Its table omits valid runs whose files were deleted."""
    kept = [outcome for outcome in overview.outcomes if outcome.summary.store or outcome.summary.verdict != "valid"]
    return night.markdown(overview.results, kept, lines(overview))


def _link(folder: Path, store: str | None) -> str:
    """Return the link from a page in `folder` to the report of a run; "" if the report is gone."""
    if not (store and os.path.isfile(path := Path(store, REPORT))):
        return ""
    return quote(os.fsencode(Path(os.path.relpath(path.parent.resolve() / REPORT, folder)).as_posix()))


def _cells(overview: Overview) -> Iterator[tuple[tuple[str, str, str, str], Outcome, int]]:
    """Yield what each run contributes to the HTML result tables, which show faults against workloads.

    Each item is ((table title, fault family or scenario, workload, verdict label), outcome, verified fault count).
    """
    faultless = {seen for outcome in overview.outcomes if not outcome.summary.faults for seen in _anomalies(outcome)}
    for case, run in overview.runs:
        outcome, state, faults = run.outcome, label_of(case, run), verified(run.outcome)
        if faults and state == "invalid" and _anomalies(outcome) <= faultless:
            state = _ANYWAY
        system, workload, nemesis = outcome.combination
        system += ", simulated" if backend_name(outcome.config.backend) == SIMULATED else ""
        if is_judged(outcome) or not run.is_scenario:
            for family, count in (faults or {"no verified fault": 0}).items():
                yield (f"Faults: {system}", family, workload, state), outcome, count
        if run.is_scenario:
            if state == "valid" and any(check.name == SITUATION for check in outcome.summary.checks):
                state = "unconfirmed"
            yield (f"Scenarios: {system}", nemesis, workload, state), outcome, faults.total()


def _anomalies(outcome: Outcome) -> set[tuple[str, str, str]]:
    """Return the system, the workload and the kind of each anomaly of a run."""
    system, workload, _ = outcome.combination
    return {(system, workload, anomaly.kind) for anomaly in outcome.summary.anomalies}


def _entries(overview: Overview, link: Callable[[str | None], str]) -> Iterator[Entry]:
    """Yield the cells of the result grids: faults as rows, workloads as columns, and the fullest rows first."""
    cells = defaultdict(list)
    for key, outcome, faults in _cells(overview):
        cells[key].append((outcome, faults))
    filled = Counter(key[:2] for key in cells)
    for key in sorted(cells, key=lambda key: (key[0], -filled[key[:2]], key[1])):
        (grid, row, column, state), runs = key, cells[key]
        faults, ok = sum(count for _, count in runs), sum(outcome.summary.ops.ok for outcome, _ in runs)
        first = next(filter(None, (link(outcome.summary.store) for outcome, _ in runs)), "")
        evidence = f"{amount(faults, 'fault')},\n{ok:,} ok"
        yield Entry(grid, row, column, _COLOURS.get(state, state), f"{len(runs)} {state}", first, evidence)
