"""Builds the page of results for a session, a night, a campaign or a hunt."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.harness.session import campaign
from kingslayer.harness.session.findings import FoundBug, Results
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.views import promises
from kingslayer.harness.session.views.depth import depths
from kingslayer.harness.session.views.omissions import excuses_of
from kingslayer.harness.session.views.promise_grid import promise_grids
from kingslayer.promises.standing import Standing
from kingslayer.reports.results import FindingRow, Gap, ReportLink, ResultsPage

UNTESTED_MAX: Final = 3
"""The top of the page has this many lines about promises. The grid has all."""


def link_to(folder: Path, outcome: Outcome, label: str, colour: str) -> ReportLink:
    """Return the link from a page in `folder` to the report of a run."""
    url = campaign.report_link(folder, outcome.summary.store)
    return ReportLink(f"{label}, seed {outcome.config.seed}", colour, url, outcome.line())


def _finding_row(folder: Path, finding: FoundBug, colour: str) -> FindingRow:
    """Return the row of a bug for a page in `folder`."""
    url = campaign.report_link(folder, finding.store)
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
        source_url=campaign.file_link(folder, Path(case)),
    )


def results_page(
    folder: Path,
    results: Results,
    outcomes: Sequence[Outcome],
    standings: Mapping[str, Sequence[Standing]],
    frame: ResultsPage,
) -> ResultsPage:
    """Return the page in `folder`, with its promises, bugs, excuses and unjudged runs.

    Args:
        frame: the parts that depend on how the runs were chosen, such as the title and the grids of runs.
    """
    unjudged = [Gap("run", why, ["without a verdict"]) for why in results.unjudged]
    promises_untested = [change for of_system in standings.values() for change in promises.changes_to_make(of_system)]
    # A primitive that did not run matters least. It is named only if the question would otherwise have no answer.
    never_tried = [change for of_system in standings.values() for change in promises.not_run(of_system)]
    return replace(
        frame,
        banner=frame.banner and frame.banner._replace(promises=promises.totals(standings), excused=results.excused),
        promises=promise_grids(folder, standings),
        depths=depths(outcomes),
        untested=[*promises_untested[:UNTESTED_MAX], *frame.untested] or never_tried[:UNTESTED_MAX],
        next_command=results.new[0].next_command() if results.new else "",
        new=[_finding_row(folder, finding, "invalid") for finding in results.new],
        absent=[_finding_row(folder, finding, "unknown") for finding in results.merely_absent],
        fixed=[_finding_row(folder, finding, "valid") for finding in results.fixed],
        known=[_finding_row(folder, finding, "known") for finding in results.known],
        excuses=[
            (name, link_to(folder, outcome, outcome.config.workload, outcome.summary.verdict), check.why)
            for name, used in excuses_of(outcomes).items()
            for outcome, check in used
        ],
        gaps=[*frame.gaps, *unjudged],
    )
