"""The lines with which a session, a night or a hunt ends in the terminal."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.record import RecordedTest
from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.suite.entry import LEFT, Function
from kingslayer.harness.session.views import phrases, promises
from kingslayer.harness.session.views.messages import doubt_of, run_line
from kingslayer.harness.session.views.short_promises import short_lines
from kingslayer.harness.session.views.situations import unreached
from kingslayer.options.limits import cut
from kingslayer.promises.standing import PromiseState
from kingslayer.reports import words
from kingslayer.reports.words import amount
from kingslayer.text.printable import one_line
from kingslayer.text.quoting import command_line

_LINE_CHARS_MAX: Final = 200
_PROMISE_CHARS_MAX: Final = 500
RUN_LINES_MAX: Final = 4
"""Without `-v`, a session lists its runs, and its reasons for skipping, only up to this number."""


def promise_lines(result: SessionResult, *, is_short: bool = False) -> list[tuple[PromiseState, str]]:
    """Return the lines with which the terminal summary of a session begins."""
    if is_short:
        listed = [line for standings in result.standings.values() for line in short_lines(standings)]
    else:
        listed = promises.lines(result.standings)
    return [(state, one_line(cut(line, _PROMISE_CHARS_MAX))) for state, line in listed]


def lines(result: SessionResult, *, is_short: bool = False) -> list[str]:
    """Return the rest of a session's summary: its status, findings, failures, and coverage."""
    return [*finding_lines(result), *coverage_lines(result, is_short=is_short)]


def finding_lines(result: SessionResult) -> list[str]:
    """Return the headline, and the lines that need attention."""
    by_category = {
        "failed": [f"{amount(len(tests), 'test')}: {cause}" for cause, tests in result.failures.items()],
        "not tested": result.hindered,
        "known": [finding.line() for finding in result.known],
        "known, but absent": [finding.line() for finding in result.merely_absent],
        "note": [*(finding.resemblance for finding in result.new if finding.resemblance), *phrases.remarks(result)],
        "not reached": [f"{what}: {change}" for what, change in unreached(result)],
    }
    headline = f"{phrases.LABELS[result.status].capitalize()}. {phrases.headline(result)}"
    found = [f"found: {line}" for line in _told_apart(result.new)]  # no limit may hide a new bug
    summary = [headline, *found, *phrases.listed(by_category, phrases.CHAT_ITEMS_MAX)]
    return [one_line(cut(line, _LINE_CHARS_MAX)) for line in summary]


def _told_apart(bugs: Sequence[FoundBug]) -> Iterator[str]:
    """Yield a line for each bug. Bugs with one title also name their promises, or else an example."""
    for found in bugs:
        namesakes = [other for other in bugs if other.title == found.title and other is not found]
        broken = found.bug.promises if found.bug else ()
        if not namesakes:
            yield found.line()
        elif all(other.bug and other.bug.promises != broken for other in namesakes):
            yield f"{found.line()}; it breaks {', '.join(broken)}"
        else:
            yield f"{found.line()}; for example, {found.example}"


def coverage_lines(result: SessionResult, *, is_short: bool = False) -> list[str]:
    """Return what was tested and excused, and then the advice."""
    by_category = {
        "tested": [phrases.evidence(result)] if result.judged else [],
        "changes of leader": [phrases.leaders(result)] if phrases.leaders(result) and not is_short else [],
        "hit at the lease": phrases.lease_requests(result),
        "unknown outcomes": [] if is_short else phrases.errors_without_fault(result),
        "allowed by a fault or by the description": [result.excused] if result.excused else [],
    }
    summary = phrases.listed(by_category, phrases.CHAT_ITEMS_MAX)
    advice = [f"not tested: {what}: {change}" for what, change in phrases.undescribed(result) if result.judged]
    advice += [f"not performed: {what}: {change}" for what, change in phrases.unperformed(result).items()]
    advice += [*(replayed.advice() for replayed in result.replayed), result.by_design]
    return [*(one_line(cut(line, _LINE_CHARS_MAX)) for line in summary), *map(one_line, filter(None, advice))]


def details(tests: Sequence[RecordedTest], *, is_short: bool) -> Iterator[tuple[str, str]]:
    """Yield the lines about single runs and skipped scenarios, each with the verdict that gives its colour, or ""."""
    runs = [run for test in tests for run in test.runs]
    if len(runs) <= RUN_LINES_MAX or not is_short:
        yield from ((run_line(run), run.verdict) for run in runs)
    for doubt, count in Counter(filter(None, (doubt_of(run.outcome.summary) for run in runs))).items():
        yield f"NOTE     in {amount(count, 'run')}, {doubt}", ""
    if full_suite_has_more(tests) and not is_short:
        yield "NOT RUN  the other tests of the full suite; --cluster-full runs them", ""

    scenarios_by_reason: dict[str, list[str]] = {}
    for test in tests:
        scenario = test.id.partition(f"::{Function.SCENARIO.value}[")[2].partition("]")[0]
        if scenario and test.state == "skipped":
            scenarios_by_reason.setdefault(test.why, []).append(scenario)
    if is_short and len(scenarios_by_reason) > RUN_LINES_MAX:
        yield f"SKIPPED  scenarios, for {len(scenarios_by_reason)} reasons; -v lists them", ""
    else:
        yield from ((f"SKIPPED  {', '.join(names)}: {why}", "") for why, names in scenarios_by_reason.items())


def full_suite_has_more(tests: Sequence[RecordedTest]) -> bool:
    """Return whether tests were left to the full suite."""
    return any(test.state == "not run" and test.why == LEFT for test in tests)


def next_steps(result: SessionResult, folder: Path | str) -> Iterator[str]:
    """Yield the commands to try after a session whose results are in `folder` has found new bugs."""
    if any(bug.can_be_marked for bug in result.new):
        yield f"to mark bugs as known: {command_line(['kingslayer', 'triage', folder])}"
    if result.new:
        yield f"next: {result.new[0].next_command()}"


def _night_headline(result: SessionResult) -> str:
    """Return one line with a campaign's counts of new bugs, known bugs and verdicts."""
    new = amount(len(result.new), "new bug") if result.new else "No new bug"
    unfinished = "" if result.is_finished else f" {phrases.NIGHT_UNFINISHED}"
    return f"{new}, {len(result.known)} known. {phrases.runs_of_night(result)}{unfinished}"


def night_text(result: SessionResult, items_max: int | None = None) -> str:
    """Return the headline, and up to `items_max` lines for each category of result."""
    return "".join(f"{words.one_line(line)}\n" for line in night_lines(result, items_max))


def night_lines(result: SessionResult, items_max: int | None) -> list[str]:
    """Return the lines of `night_text`."""
    by_category = {
        "NEW": _new_bugs(result),
        "note": [finding.resemblance for finding in result.new if finding.resemblance],
        "not judged": result.unjudged,
        phrases.TOO_FEW: result.untested,
        "not tested": result.hindered,
        "allowed by a fault or by the description": [result.excused] if result.excused else [],
        "known, but absent": [f"{finding.title}, in {amount(finding.runs, 'run')}" for finding in result.merely_absent],
        "known": [finding.line() for finding in result.known],
    }
    return [_night_headline(result), *phrases.listed(by_category, items_max), *case_lines(result)[:items_max]]


def new_lines(result: SessionResult) -> list[str]:
    """Return a line for each new bug."""
    return [*map(words.one_line, phrases.listed({"NEW": _new_bugs(result)}, None))]


def _new_bugs(result: SessionResult) -> list[str]:
    return [f"{finding.line()}: {finding.store}" for finding in result.new]


def case_lines(result: SessionResult) -> list[str]:
    """Return a line for each new case, and for each older one that needs attention."""
    lines = [f"shrunk: {finding.case}" for finding in result.new if finding.case]
    for replayed in result.replayed:
        if replayed.answer in ("back", "not judged"):
            lines.append(f"{replayed.answer}: {replayed.entry.bug}: {replayed.entry.source}")
        elif advice := replayed.advice():
            lines.append(advice)
    return lines
