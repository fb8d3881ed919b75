"""Renders a campaign's results as JSON, HTML, JUnit XML, Markdown, and a short text for a chat message."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from kingslayer.harness.batch import campaign
from kingslayer.harness.batch.night.results import Results, is_judged
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.limits import cut
from kingslayer.reports.grid import Entry, grids
from kingslayer.reports.pages import page
from kingslayer.reports.words import amount, one_line
from kingslayer.text.printable import visible
from kingslayer.text.quoting import chat_line

JSON: Final = "results.json"
HTML: Final = "results.html"
MARKDOWN: Final = "summary.md"
CHAT_ITEMS_MAX: Final = 5
MARKDOWN_BYTES_MAX: Final = 900_000
"""GitHub refuses a job's summary of more than 1 MiB."""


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
    files.write(HTML, html(results, outcomes))


def headline(results: Results) -> str:
    """Return one line with a campaign's counts of new findings, known findings and verdicts."""
    verdicts = ", ".join(f"{count:,} {name}" for name, count in results.verdicts.items()) or "none"
    new = amount(len(results.new), "new finding") if results.new else "No new finding"
    unfinished = "" if results.is_finished else " The night is not finished."
    return f"{new}, {len(results.known)} known. Runs in {results.minutes:g} min: {verdicts}.{unfinished}"


def text(results: Results, items_max: int | None = None) -> str:
    """Return the headline, and up to `items_max` lines for each category of result."""
    return "".join(f"{one_line(line)}\n" for line in _lines(results, items_max))


def _lines(results: Results, items_max: int | None) -> list[str]:
    sorts = {
        "NEW": [f"{each.title}, in {each.hits} of {amount(each.runs, 'run')}: {each.store}" for each in results.new],
        "not judged": results.unjudged,
        "too few runs could be judged": results.untested,
        "known, but absent": [f"{finding.title}, in {amount(finding.runs, 'run')}" for finding in results.absent],
        "known": [f"{finding.title}, in {finding.hits} of {amount(finding.runs, 'run')}" for finding in results.known],
    }
    return [headline(results), *listed(sorts, items_max)]


def listed(sorts: Mapping[str, Sequence[str]], items_max: int | None) -> list[str]:
    """Return a "category: item" line for each item, at most `items_max` per category, and then "category: N more"."""
    lines = []
    for name, items in sorts.items():
        lines += [f"{name}: {item}" for item in items[:items_max]]
        if more := len(items) - len(items[:items_max]):
            lines.append(f"{name}: {more} more")
    return lines


def _state(results: Results, outcome: Outcome) -> str:
    """Return the verdict of a run, with "new" or "known" in place of "invalid"."""
    if not outcome.summary.anomalies:
        return outcome.summary.verdict
    stores = {summary.store or "" for summary in (outcome.summary, *outcome.others)}
    return "new" if any(stores.intersection(finding.stores) for finding in results.new) else "known"


def markdown(results: Results, outcomes: Sequence[Outcome], head: Sequence[str] = ()) -> str:
    """Return the findings and a table with each run's verdict, for the summary of a CI job. New findings come first.

    Args:
        head: the title and the items above the table, in place of the defaults for a campaign.
    """
    title, *items = map(_literal, head or text(results, CHAT_ITEMS_MAX).splitlines())
    lines = [f"### {title}", "", *(f"- {item}" for item in items), ""]
    lines += ["| verdict | system | workload | faults | seed | why |", "|---|---|---|---|---|---|"]
    states = [(_state(results, outcome), outcome) for outcome in outcomes]
    states.sort(key=lambda pair: (pair[0] != "new", pair[0] == "valid"))
    room = MARKDOWN_BYTES_MAX
    for number, (state, each) in enumerate(states):
        summary = each.summary
        verdict = state if state == summary.verdict else f"{summary.verdict} ({state})"
        row = f"| {' | '.join(map(_literal, (verdict, *each.combination, str(each.config.seed), cut(each.why()))))} |"
        if (room := room - len(row.encode()) - 1) < 0:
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

    A case fails if it has a new finding, and is skipped if it has only known findings.
    """
    suite = Element("testsuite", name="kingslayer")
    groups = {" ".join(row): group for row, group in campaign.by_row(outcomes).items()}
    for row, group in (dict.fromkeys(results.untested, ()) | groups).items():
        system, _, name = visible(row).partition(" ")
        seconds = sum(outcome.seconds for outcome in group)
        case = SubElement(suite, "testcase", classname=system, name=name, time=f"{seconds:.1f}")
        first = {_state(results, each): each for each in reversed(group)}
        if "new" not in first and row in results.untested:
            why = next(
                (outcome.line() for outcome in group if not is_judged(outcome)),
                "the campaign ended before this combination was run",
            )
            SubElement(case, "error", message=visible(why))
        elif shown := first.get("new") or first.get("known"):
            result = SubElement(case, "failure" if "new" in first else "skipped", message=visible(shown.line()))
            result.text = visible(f"{shown.config.command()}\n{shown.summary.store}")
    for name, path in {"tests": "*", "failures": "*/failure", "errors": "*/error", "skipped": "*/skipped"}.items():
        suite.set(name, str(len(suite.findall(path))))
    indent(suite)
    return tostring(suite, encoding="unicode") + "\n"


def html(results: Results, outcomes: Sequence[Outcome]) -> str:
    """Return an HTML page with a campaign's findings and its grid of verdicts, linked to the run reports."""

    def link(store: str | None) -> str:
        return f"../{campaign.report_link(store)}" if store else ""

    entries = []
    for row, group in sorted(campaign.by_row(outcomes).items()):
        states = [_state(results, outcome) for outcome in group]
        for state in sorted(set(states)):
            colour, first = "invalid" if state == "new" else state, group[states.index(state)]
            entries.append(Entry(*row, colour, f"{states.count(state)} {state}", link(first.summary.store)))
    return page("night.html", grids=grids(entries), results=results, headline=headline(results), link=link)
