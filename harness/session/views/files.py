"""Renders a campaign's results as JSON, HTML, JUnit XML, Markdown, and a short text for a chat message."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from kingslayer.harness.bugs.known import Known
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session import campaign
from kingslayer.harness.session.findings import BatchStatus, FoundBug, Results, counted
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.views import promises
from kingslayer.harness.session.views.omissions import gaps_of, missing_checks
from kingslayer.harness.session.views.page import results_page
from kingslayer.options.limits import cut
from kingslayer.reports.results import Banner, CellEntry, ResultsPage, grids
from kingslayer.reports.words import amount, one_line
from kingslayer.text.printable import visible
from kingslayer.text.quoting import chat_line

JSON: Final = "results.json"
HTML: Final = "results.html"
MARKDOWN: Final = "summary.md"
CHAT_ITEMS_MAX: Final = 5
MARKDOWN_BYTES_MAX: Final = 900_000
"""GitHub refuses a job's summary of more than 1 MiB."""
_UNFINISHED: Final = "The night is not finished."
_TOO_FEW: Final = "too few runs could be judged"


def write(folder: Path, results: Results, outcomes: Sequence[Outcome]) -> None:
    """Write a campaign's results into `folder` as JSON, Markdown, plain text, JUnit XML and HTML.

    Raises:
        ClusterError: a file cannot be written.
    """
    files = RunFolder(folder)
    files.write_json(JSON, results)
    files.write(MARKDOWN, markdown(results, outcomes))
    files.write("summary.txt", "".join(f"{chat_line(line)}\n" for line in _lines(results, CHAT_ITEMS_MAX)))
    files.write("junit.xml", junit(results, outcomes))
    files.write(HTML, page_of(folder, results, outcomes).html())


def write_campaign_page(store: Path, results: Results, outcomes: Sequence[Outcome]) -> Path:
    """Write a campaign's page once more at the top of the store, where scripts look for it. Return its path."""
    name = f"campaign-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"[:-3]  # cut to milliseconds
    return RunFolder(store).write(f"{name}.html", page_of(store, results, outcomes).html())


def headline(results: Results) -> str:
    """Return one line with a campaign's counts of new bugs, known bugs and verdicts."""
    new = amount(len(results.new), "new bug") if results.new else "No new bug"
    unfinished = "" if results.is_finished else f" {_UNFINISHED}"
    return f"{new}, {len(results.known)} known. {_runs(results)}{unfinished}"


def _runs(results: Results) -> str:
    return f"Runs in {results.minutes:g} min: {counted(results.verdicts)}."


def text(results: Results, items_max: int | None = None) -> str:
    """Return the headline, and up to `items_max` lines for each category of result."""
    return "".join(f"{one_line(line)}\n" for line in _lines(results, items_max))


def _lines(results: Results, items_max: int | None) -> list[str]:
    by_category = {
        "NEW": _new_bugs(results),
        "note": [finding.resemblance for finding in results.new if finding.resemblance],
        "not judged": results.unjudged,
        _TOO_FEW: results.untested,
        "not tested": results.hindered,
        "allowed by a fault or by the description": [results.excused] if results.excused else [],
        "known, but absent": [
            f"{finding.title}, in {amount(finding.runs, 'run')}" for finding in results.merely_absent
        ],
        "known": [finding.line() for finding in results.known],
    }
    return [headline(results), *listed(by_category, items_max), *case_lines(results)[:items_max]]


def new_lines(results: Results) -> list[str]:
    """Return a line for each new bug."""
    return [*map(one_line, listed({"NEW": _new_bugs(results)}, None))]


def _new_bugs(results: Results) -> list[str]:
    return [f"{finding.line()}: {finding.store}" for finding in results.new]


def case_row(entry: Known) -> str:
    """Return the name of a regression case among the rows of `Results.untested`."""
    return f"case {entry.source}"


def case_lines(results: Results) -> list[str]:
    """Return a line for each new case, and for each older one that needs attention."""
    lines = [f"shrunk: {finding.case}" for finding in results.new if finding.case]
    for replayed in results.replayed:
        if replayed.answer in ("back", "not judged"):
            lines.append(f"{replayed.answer}: {replayed.entry.bug}: {replayed.entry.source}")
        elif advice := replayed.advice():
            lines.append(advice)
    return lines


def listed(sorts: Mapping[str, Sequence[str]], items_max: int | None) -> list[str]:
    """Return a "category: item" line for each item, at most `items_max` per category, and then "category: N more"."""
    lines = []
    for category, items in sorts.items():
        lines += [f"{category}: {item}" for item in items[:items_max]]
        if more := len(items) - len(items[:items_max]):
            lines.append(f"{category}: {more} more")
    return lines


def _state(results: Results, outcome: Outcome) -> str:
    """Return the verdict of a run, with "new" or "known" in place of "invalid"."""
    if not outcome.summary.anomalies:
        return outcome.summary.verdict
    stores = {summary.store or "" for summary in (outcome.summary, *outcome.others)}
    return "new" if any(stores.intersection(finding.stores) for finding in results.new) else "known"


def markdown(results: Results, outcomes: Sequence[Outcome], head: Sequence[str] = ()) -> str:
    """Return the findings and a table with each run's verdict, for the summary of a CI job. New bugs come first.

    Args:
        head: the title and the items above the table, in place of the defaults for a campaign.
    """
    title, *items = map(_literal, head or text(results, CHAT_ITEMS_MAX).splitlines())
    lines = [f"### {title}", "", *(f"- {item}" for item in items), ""]
    lines += ["| verdict | system | workload | faults | seed | why |", "|---|---|---|---|---|---|"]
    states = [(_state(results, outcome), outcome) for outcome in outcomes]
    # New bugs come first, and valid runs last.
    states.sort(key=lambda pair: (pair[0] != "new", pair[0] == "valid"))

    bytes_left = MARKDOWN_BYTES_MAX
    for number, (state, run) in enumerate(states):
        summary = run.summary
        verdict = state if state == summary.verdict else f"{summary.verdict} ({state})"
        row = f"| {' | '.join(map(_literal, (verdict, *run.combination, str(run.config.seed), cut(run.why()))))} |"
        if (bytes_left := bytes_left - len(row.encode()) - 1) < 0:
            lines += ["", f"{amount(len(states) - number, 'more run')}: see {HTML}."]
            break
        lines.append(row)
    return "\n".join(lines) + "\n"


def _literal(words: str) -> str:
    """Escape a string as one line of Markdown, in which GitHub finds no link and no mention."""
    escaped = re.sub(r"(?i)([\\`*_\[\]<>|&~$]|:(?=//)|(?<=www)\.)", r"\\\1", " ".join(visible(words).split()))
    return escaped.replace("@", "@&#8203;")  # GitHub finds mentions after it has removed the backslashes


def junit(results: Results, outcomes: Sequence[Outcome]) -> str:
    """Return JUnit XML with one test case for each combination of system, workload and faults.

    The first rule that applies decides a test case:

    - It fails if one of its runs has a new bug.
    - It is an error if the combination was not tested.
    - It is skipped if one of its runs has a known bug.
    - Otherwise it passes.

    A failed or skipped test case shows the first such run, with its command and its folder. A regression case
    gets a test case if its bug is back, or if it could not be judged. So does another bug that only its runs have.
    """
    suite = Element("testsuite", name="kingslayer")
    groups = {" ".join(row): group for row, group in campaign.by_row(outcomes).items()}
    case_rows = {case_row(replayed.entry) for replayed in results.replayed}
    groups_with_untested = dict.fromkeys(results.untested, ()) | groups
    for row, group in groups_with_untested.items():
        system, _, name = visible(row).partition(" ")
        seconds = sum(outcome.seconds for outcome in group)
        case = SubElement(suite, "testcase", classname=system, name=name, time=f"{seconds:.1f}")
        # The runs are reversed so that the earliest run in each state overwrites the later ones.
        first_by_state = {_state(results, outcome): outcome for outcome in reversed(group)}
        if "new" not in first_by_state and row in results.untested:
            why = next(
                (outcome.line() for outcome in group if not is_judged(outcome)),
                _TOO_FEW if row in case_rows else "the campaign ended before this combination was run",
            )
            SubElement(case, "error", message=visible(why))
        elif example := first_by_state.get("new") or first_by_state.get("known"):
            tag = "failure" if "new" in first_by_state else "skipped"
            result = SubElement(case, tag, message=visible(example.line()))
            result.text = visible(f"{example.config.command()}\n{example.summary.store}")

    for replayed in results.replayed:
        if replayed.answer == "back":
            case = SubElement(suite, "testcase", classname="case", name=visible(replayed.entry.source))
            SubElement(case, "failure", message=visible(f"back: {replayed.entry.bug}"))

    for finding in _only_beside_cases(results, outcomes):
        case = SubElement(suite, "testcase", classname="bug", name=visible(finding.title))
        SubElement(case, "failure", message=visible(finding.line())).text = visible(finding.store)

    for name, path in {"tests": "*", "failures": "*/failure", "errors": "*/error", "skipped": "*/skipped"}.items():
        suite.set(name, str(len(suite.findall(path))))
    indent(suite)
    return tostring(suite, encoding="unicode") + "\n"


def _only_beside_cases(results: Results, outcomes: Sequence[Outcome]) -> list[FoundBug]:
    """Return the new bugs that only the runs of regression cases have shown, and that are not those cases' own."""
    stores = {summary.store or "" for outcome in outcomes for summary in (outcome.summary, *outcome.others)}
    return [finding for finding in results.new if stores.isdisjoint(finding.stores) and not finding.is_back]


def page_of(folder: Path, results: Results, outcomes: Sequence[Outcome]) -> ResultsPage:
    """Return the page in `folder` of a night or a hunt: its findings, and its grids of verdicts."""
    entries = []
    for row, group in sorted(campaign.by_row(outcomes).items()):
        states = [_state(results, outcome) for outcome in group]
        for state in sorted(set(states)):
            first_run = group[states.index(state)]
            link = campaign.report_link(folder, first_run.summary.store)
            entries.append(
                CellEntry(*row, "invalid" if state == "new" else state, f"{states.count(state)} {state}", link)
            )
    gaps = gaps_of((*(("combination", _TOO_FEW, name) for name in results.untested), *missing_checks(outcomes)))
    unfinished = [_UNFINISHED] if results.new and not results.is_finished else []
    outcomes_with_is_known = [(outcome, _state(results, outcome) == "known") for outcome in outcomes]

    status = results.status()
    labels = {
        BatchStatus.FAILED: amount(len(results.new), "new bug"),
        BatchStatus.UNFINISHED: "not finished",
        BatchStatus.UNTESTED: "incomplete",
        BatchStatus.PASSED: "no new bug",
    }
    banner = Banner(
        labels[status],
        results.colour(status),
        counts=_runs(results),
        evidence=f"{amount(len(results.known), 'known bug') if results.known else 'No known bug'} appeared",
        remarks=[
            *unfinished,
            *results.hindered,
            *listed({"Not judged": results.unjudged, _TOO_FEW.capitalize(): results.untested}, CHAT_ITEMS_MAX),
        ],
    )
    legend = "For each system, a row is a workload and a column is a choice of faults. Each entry opens its first run."
    frame = ResultsPage(title="Night", banner=banner, legend=legend, grids=grids(entries), gaps=gaps)
    return results_page(folder, results, outcomes, promises.standings_of(outcomes_with_is_known, {}), frame)
