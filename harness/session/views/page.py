"""The page of results, for a session, a night, a campaign or a hunt."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import astuple, replace

from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.harness.cluster.judging.reached import SITUATION
from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.record import RecordedTest
from kingslayer.harness.session.result import SessionResult, Status, label_of, short_id, state_of, verified
from kingslayer.harness.session.views import phrases, promises
from kingslayer.harness.session.views.depth import depths
from kingslayer.harness.session.views.omissions import excuses_of, gaps_of
from kingslayer.harness.session.views.promise_grid import promise_grids
from kingslayer.harness.session.views.rows import by_row, file_link, report_link
from kingslayer.harness.session.views.situations import situation_rows, unreached
from kingslayer.reports.results import (
    Banner,
    CaseRow,
    CellEntry,
    FindingRow,
    Gap,
    ReportLink,
    ResultsPage,
    Untested,
    grids,
)
from kingslayer.reports.words import amount
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

UNTESTED_MAX: Final = 3
"""The top of the page has this many lines about promises. The grid has all."""
_ANYWAY: Final = "invalid anyway"
"""The label of a run under faults whose anomalies also occur without any."""
_LEGEND: Final = (
    "Each entry below counts runs, their verified faults, and their successful operations, and opens the first report. "
    "A run appears under each fault that it had, so a red entry does not show which fault was the cause."
)
_COLOURS: Final = {"expected": "known", "missed": "unknown", "unconfirmed": "unknown", _ANYWAY: "unknown"}


def page_of(folder: Path, result: SessionResult) -> ResultsPage:
    """Return the page in `folder`, with the promises, the bugs, the excuses and the runs."""
    frame = _frame_of_tests(folder, result) if result.has_tests else _frame_of_rows(folder, result)
    outcomes = result.outcomes
    standings = result.standings
    unjudged = [Gap("run", why, ["without a verdict"]) for why in result.unjudged]
    promises_untested = [change for of_system in standings.values() for change in promises.changes_to_make(of_system)]
    # A primitive that did not run matters least. It is named only if the question would otherwise have no answer.
    never_tried = [change for of_system in standings.values() for change in promises.not_run(of_system)]
    untested = [*promises_untested[:UNTESTED_MAX], *frame.untested] or never_tried[:UNTESTED_MAX]
    return replace(
        frame,
        banner=frame.banner and frame.banner._replace(promises=promises.totals(standings), excused=result.excused),
        promises=promise_grids(folder, standings),
        depths=depths(outcomes),
        untested=[*phrases.deselected(result), *untested],
        next_command=result.new[0].next_command() if result.new else "",
        new=[_finding_row(folder, finding, "invalid") for finding in result.new],
        absent=[_finding_row(folder, finding, "unknown") for finding in result.merely_absent],
        fixed=[_finding_row(folder, finding, "valid") for finding in result.fixed],
        known=[_finding_row(folder, finding, "known") for finding in result.known],
        excuses=[
            (name, link_to(folder, outcome, outcome.config.workload, outcome.summary.verdict), check.why)
            for name, used in excuses_of(outcomes).items()
            for outcome, check in used
        ],
        gaps=[*frame.gaps, *unjudged],
    )


def link_to(folder: Path, outcome: Outcome, label: str, colour: str) -> ReportLink:
    """Return the link from a page in `folder` to the report of a run."""
    url = report_link(folder, outcome.summary.store)
    return ReportLink(f"{label}, seed {outcome.config.seed}", colour, url, outcome.line())


def _finding_row(folder: Path, finding: FoundBug, colour: str) -> FindingRow:
    """Return the row of a bug for a page in `folder`."""
    url = report_link(folder, finding.store)
    if url and finding.anomaly > 1:
        url += f"#anomaly={finding.anomaly}"
    case = finding.case or ("" if finding.source else finding.whole_case)
    return FindingRow(
        system=f"{finding.name or finding.system} {finding.version}",
        anomaly=ReportLink(finding.kind, colour, url),
        trigger=finding.bug.trigger if finding.bug else finding.place,
        hits=finding.hits,
        runs=finding.runs,
        note=finding.note or finding.resemblance or finding.example,
        source=os.path.basename(case) or finding.source,
        source_url=file_link(folder, Path(case)),
    )


def _frame_of_tests(folder: Path, result: SessionResult) -> ResultsPage:
    """Return the banner, the tests, and the grids of faults against workloads."""
    banner = Banner(
        phrases.LABELS[result.status],
        result.colour,
        counts=phrases.headline(result),
        evidence=phrases.evidence(result) if result.judged else "No run was judged",
        remarks=phrases.remarks(result),
        headers=[line for record in result.records for line in record.header.splitlines()],
    )
    return ResultsPage(
        title="pytest",
        banner=banner,
        failures={cause: [_row(folder, test) for test in tests] for cause, tests in result.failures.items()},
        situations=situation_rows(result),
        untested=[
            *phrases.undescribed(result),
            *map(Untested._make, phrases.unperformed(result).items()),
            *unreached(result),
        ],
        by_design=result.by_design,
        legend=_LEGEND,
        row_title="injected",
        grids=grids(_entries(folder, result)),
        tests=[_row(folder, test) for test in result.tests if test.runs or test.state not in ("skipped", "not run")],
        errors=phrases.errors_without_fault(result),
        gaps=result.gaps,
        additions=[
            *dict.fromkeys(astuple(addition) for record in result.records for addition in record.scope.additions)
        ],
    )


def _frame_of_rows(folder: Path, result: SessionResult) -> ResultsPage:
    """Return the banner and the grid of rows of a night or a hunt."""
    entries = []
    for row, group in sorted(by_row(result.of_search).items()):
        states = [phrases.state_in_night(result, outcome) for outcome in group]
        for state in sorted(set(states)):
            first_run = group[states.index(state)]
            link = report_link(folder, first_run.summary.store)
            entries.append(
                CellEntry(*row, "invalid" if state == "new" else state, f"{states.count(state)} {state}", link)
            )
    gaps = [*gaps_of(("combination", phrases.TOO_FEW, name) for name in result.untested), *result.gaps]
    unfinished = [phrases.NIGHT_UNFINISHED] if result.new and not result.is_finished else []

    labels = {
        Status.FAILED: amount(len(result.new), "new bug"),
        Status.UNFINISHED: "not finished",
        Status.UNTESTED: "incomplete",
        Status.PASSED: "no new bug",
    }
    banner = Banner(
        labels[result.status],
        result.colour,
        counts=phrases.runs_of_night(result),
        evidence=f"{amount(len(result.known), 'known bug') if result.known else 'No known bug'} appeared",
        remarks=[
            *unfinished,
            *result.hindered,
            *phrases.listed(
                {"Not judged": result.unjudged, phrases.TOO_FEW.capitalize(): result.untested}, phrases.CHAT_ITEMS_MAX
            ),
        ],
    )
    legend = "For each system, a row is a workload and a column is a choice of faults. Each entry opens its first run."
    return ResultsPage(title="Night", banner=banner, legend=legend, grids=grids(entries), gaps=gaps)


def _row(folder: Path, test: RecordedTest) -> CaseRow:
    states = [(run.outcome, state_of(test, run)) for run in test.runs if phrases.is_listed(run.outcome)]
    runs = [link_to(folder, outcome, state, state) for outcome, state in states]
    return CaseRow(short_id(test), test.state, test.why, runs, deleted=len(test.runs) - len(runs))


def _cells(result: SessionResult) -> Iterator[tuple[tuple[str, str, str, str], Outcome, int]]:
    """Yield what each run contributes to the HTML result tables, which show faults against workloads.

    Each item is ((table title, fault family or scenario, workload, verdict label), outcome, verified fault count).
    """
    # A run's faults may matter only if one of its bugs never showed without faults.
    faultless_runs = {outcome.summary.store for outcome in result.outcomes if not outcome.summary.faults}
    new = result.new
    runs_needing_faults = {
        store for finding in new if faultless_runs.isdisjoint(finding.stores) for store in finding.stores
    }
    for test, run in result.runs:
        outcome = run.outcome
        state = label_of(test, run)
        faults = verified(run.outcome)
        has_only_faultless_bugs = outcome.summary.store and outcome.summary.store not in runs_needing_faults
        if faults and state == "invalid" and has_only_faultless_bugs:
            state = _ANYWAY

        system, workload, nemesis = outcome.combination
        system += ", simulated" if outcome.config.backend == SIMULATED else ""
        if is_judged(outcome) or not run.is_scenario:
            for family, count in (faults or {"no verified fault": 0}).items():
                yield (f"Faults: {system}", family, workload, state), outcome, count
        if run.is_scenario:
            # A valid run has this check only if the scenario's effect could not be observed.
            if state == "valid" and any(check.name == SITUATION for check in outcome.summary.checks):
                state = "unconfirmed"
            yield (f"Scenarios: {system}", nemesis, workload, state), outcome, faults.total()


def _entries(folder: Path, result: SessionResult) -> Iterator[CellEntry]:
    """Yield the cells of the result grids: faults as rows, workloads as columns, and the fullest rows first."""
    cells = defaultdict(list)
    for key, outcome, faults in _cells(result):
        cells[key].append((outcome, faults))

    # A key begins with (grid, row).
    entries_per_row = Counter(key[:2] for key in cells)
    for key in sorted(cells, key=lambda key: (key[0], -entries_per_row[key[:2]], key[1])):
        grid, row, column, state = key
        runs = cells[key]
        faults = sum(count for _, count in runs)
        ok = sum(outcome.summary.ops.ok for outcome, _ in runs)
        first_link = next(filter(None, (report_link(folder, outcome.summary.store) for outcome, _ in runs)), "")
        evidence = amount(faults, "fault")
        if column != LEADERSHIP:
            evidence += f",\n{ok:,} ok"
        yield CellEntry(grid, row, column, _COLOURS.get(state, state), f"{len(runs)} {state}", first_link, evidence)
