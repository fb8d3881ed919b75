"""Renders the results of pytest sessions as HTML, Markdown and a short terminal summary."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import astuple, replace

from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.harness.cluster.judging.reached import SITUATION
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.campaign import report_link
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.record import RecordedTest, newest_session, read_record
from kingslayer.harness.session.result import Overview, label_of, short_id, state_of, verified
from kingslayer.harness.session.views import files as night
from kingslayer.harness.session.views import promises
from kingslayer.harness.session.views.page import link_to, results_page
from kingslayer.harness.session.views.short_promises import short_lines
from kingslayer.harness.session.views.situations import situation_rows, unreached
from kingslayer.options.limits import cut
from kingslayer.promises.standing import PromiseState
from kingslayer.reports.results import Banner, CaseRow, CellEntry, ResultsPage, Untested, grids
from kingslayer.reports.words import amount
from kingslayer.text.printable import one_line
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

COMBINED: Final = Path("all-sessions")
_LINE_CHARS_MAX: Final = 200
_PROMISE_CHARS_MAX: Final = 500
_ANYWAY: Final = "invalid anyway"
"""The label of a run under faults whose anomalies also occur without any."""
_LEGEND: Final = (
    "Each entry below counts runs, their verified faults, and their successful operations, and opens the first report. "
    "A run appears under each fault that it had, so a red entry does not show which fault was the cause."
)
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
    RunFolder(folder).write(night.MARKDOWN, markdown(overview))
    return RunFolder(folder).write(night.HTML, page_of(folder, overview).html())


def page_of(folder: Path, overview: Overview) -> ResultsPage:
    """Return the page in `folder` of pytest sessions."""
    banner = Banner(
        *overview.status,
        counts=overview.headline(),
        evidence=overview.evidence() if overview.judged else "No run was judged",
        remarks=overview.remarks(),
        headers=[line for record in overview.records for line in record.header.splitlines()],
    )
    frame = ResultsPage(
        title="pytest",
        banner=banner,
        failures={cause: [_row(folder, test) for test in tests] for cause, tests in overview.failures.items()},
        situations=situation_rows(overview),
        untested=[*_undescribed(overview), *map(Untested._make, overview.unperformed().items()), *unreached(overview)],
        by_design=overview.by_design,
        legend=_LEGEND,
        row_title="injected",
        grids=grids(_entries(folder, overview)),
        tests=[_row(folder, test) for test in overview.cases if test.runs or test.state not in ("skipped", "not run")],
        errors=overview.errors_without_fault(),
        gaps=overview.gaps,
        additions=[
            *dict.fromkeys(astuple(addition) for record in overview.records for addition in record.scope.additions)
        ],
    )
    page = results_page(folder, overview.results, overview.outcomes, overview.standings, frame)
    return replace(page, untested=[*_deselected(overview), *page.untested])


def _deselected(overview: Overview) -> list[Untested]:
    """Return a line if the user has left tests out. Such a session lists no missed situations at its top."""
    if not overview.deselected:
        return []
    return [Untested("The tests that you deselected", "run pytest without -k, -m or --deselect, or add all shards")]


def _undescribed(overview: Overview) -> list[Untested]:
    """Return what the descriptions have kept the suite from testing."""
    lacks = (Untested(*lack) for record in overview.records for lack in record.scope.untested.items())
    return [*dict.fromkeys(lacks)]


def promise_lines(overview: Overview, *, is_short: bool = False) -> list[tuple[PromiseState, str]]:
    """Return the lines with which the terminal summary of a session begins."""
    if is_short:
        listed = [line for standings in overview.standings.values() for line in short_lines(standings)]
    else:
        listed = promises.lines(overview.standings)
    return [(state, one_line(cut(line, _PROMISE_CHARS_MAX))) for state, line in listed]


def lines(overview: Overview, *, is_short: bool = False) -> list[str]:
    """Return the rest of a session's summary: its status, findings, failures, and coverage."""
    return [*_finding_lines(overview), *_coverage_lines(overview, is_short=is_short)]


def _finding_lines(overview: Overview) -> list[str]:
    """Return the headline, and the lines that need attention."""
    results = overview.results
    by_category = {
        "failed": [f"{amount(len(tests), 'test')}: {cause}" for cause, tests in overview.failures.items()],
        "not tested": results.hindered,
        "known": [finding.line() for finding in results.known],
        "known, but absent": [finding.line() for finding in results.merely_absent],
        "note": [*(finding.resemblance for finding in results.new if finding.resemblance), *overview.remarks()],
        "not reached": [f"{what}: {change}" for what, change in unreached(overview)],
    }
    headline = f"{overview.status[0].capitalize()}. {overview.headline()}"
    found = [f"found: {finding.line()}" for finding in results.new]  # no limit may hide a new bug
    summary = [headline, *found, *night.listed(by_category, night.CHAT_ITEMS_MAX)]
    return [one_line(cut(line, _LINE_CHARS_MAX)) for line in summary]


def _coverage_lines(overview: Overview, *, is_short: bool = False) -> list[str]:
    """Return what was tested and excused, and then the advice."""
    results = overview.results
    by_category = {
        "tested": [overview.evidence()] if overview.judged else [],
        "changes of leader": [overview.leaders()] if overview.leaders() and not is_short else [],
        "hit at the lease": overview.lease_requests(),
        "unknown outcomes": [] if is_short else overview.errors_without_fault(),
        "allowed by a fault or by the description": [results.excused] if results.excused else [],
    }
    summary = night.listed(by_category, night.CHAT_ITEMS_MAX)
    advice = [f"not tested: {what}: {change}" for what, change in _undescribed(overview) if overview.judged]
    advice += [f"not performed: {what}: {change}" for what, change in overview.unperformed().items()]
    advice += [*(replayed.advice() for replayed in overview.results.replayed), overview.by_design]
    return [*(one_line(cut(line, _LINE_CHARS_MAX)) for line in summary), *map(one_line, filter(None, advice))]


def markdown(overview: Overview) -> str:
    """Return the Markdown summary for a CI job. Its table omits valid runs whose files were deleted."""
    headline, *findings = _finding_lines(overview)
    worst_first = sorted(promise_lines(overview), key=lambda line: [*PromiseState].index(line[0]))
    listed = [(state, line.replace(state, f"{state}:", 1)) for state, line in worst_first]
    # The promises that held would fill the first screen.
    held = [line for state, line in listed if state is PromiseState.HELD]
    not_held = [line for state, line in listed if state is not PromiseState.HELD]

    deselected = [f"{PromiseState.NOT_TESTED}: {what}: {change}" for what, change in _deselected(overview)]
    next_step = [f"next: {bug.next_command()}" for bug in overview.results.new[:1]]
    head = [headline, *deselected, *not_held, *findings, *next_step, *held, *_coverage_lines(overview)]
    return night.markdown(overview.results, [*filter(_is_listed, overview.outcomes)], head)


def _is_listed(outcome: Outcome) -> bool:
    """Return False for a valid run whose files were deleted."""
    return bool(outcome.summary.store) or outcome.summary.verdict != "valid"


def _row(folder: Path, test: RecordedTest) -> CaseRow:
    states = [(run.outcome, state_of(test, run)) for run in test.runs if _is_listed(run.outcome)]
    runs = [link_to(folder, outcome, state, state) for outcome, state in states]
    return CaseRow(short_id(test), test.state, test.why, runs, deleted=len(test.runs) - len(runs))


def _cells(overview: Overview) -> Iterator[tuple[tuple[str, str, str, str], Outcome, int]]:
    """Yield what each run contributes to the HTML result tables, which show faults against workloads.

    Each item is ((table title, fault family or scenario, workload, verdict label), outcome, verified fault count).
    """
    # A run's faults may matter only if one of its bugs never showed without faults.
    faultless_runs = {outcome.summary.store for outcome in overview.outcomes if not outcome.summary.faults}
    new = overview.results.new
    runs_needing_faults = {
        store for finding in new if faultless_runs.isdisjoint(finding.stores) for store in finding.stores
    }
    for test, run in overview.runs:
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


def _entries(folder: Path, overview: Overview) -> Iterator[CellEntry]:
    """Yield the cells of the result grids: faults as rows, workloads as columns, and the fullest rows first."""
    cells = defaultdict(list)
    for key, outcome, faults in _cells(overview):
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
