"""The summary of a CI job."""

from __future__ import annotations

import re
from typing import Final

from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.views import phrases, terminal
from kingslayer.options.limits import cut
from kingslayer.promises.standing import PromiseState
from kingslayer.reports.words import amount
from kingslayer.text.printable import visible

MARKDOWN_BYTES_MAX: Final = 900_000
"""GitHub refuses a job's summary of more than 1 MiB."""


def markdown(result: SessionResult) -> str:
    """Return the findings and a table with each run's verdict. New bugs come first."""
    if result.has_tests:
        head = _head(result)
        outcomes = [*filter(phrases.is_listed, result.outcomes)]
    else:
        head = terminal.night_text(result, phrases.CHAT_ITEMS_MAX).splitlines()
        outcomes = result.of_search
    title, *items = map(_literal, head)
    lines = [f"### {title}", "", *(f"- {item}" for item in items), ""]
    lines += ["| verdict | system | workload | faults | seed | why |", "|---|---|---|---|---|---|"]
    states = [(phrases.state_in_night(result, outcome), outcome) for outcome in outcomes]
    # New bugs come first, and valid runs last.
    states.sort(key=lambda pair: (pair[0] != "new", pair[0] == "valid"))

    bytes_left = MARKDOWN_BYTES_MAX
    for number, (state, run) in enumerate(states):
        summary = run.summary
        verdict = state if state == summary.verdict else f"{summary.verdict} ({state})"
        row = f"| {' | '.join(map(_literal, (verdict, *run.combination, str(run.config.seed), cut(run.why()))))} |"
        if (bytes_left := bytes_left - len(row.encode()) - 1) < 0:
            lines += ["", f"{amount(len(states) - number, 'more run')}: see results.html."]
            break
        lines.append(row)
    return "\n".join(lines) + "\n"


def _literal(words: str) -> str:
    """Escape a string as one line of Markdown, in which GitHub finds no link and no mention."""
    escaped = re.sub(r"(?i)([\\`*_\[\]<>|&~$]|:(?=//)|(?<=www)\.)", r"\\\1", " ".join(visible(words).split()))
    return escaped.replace("@", "@&#8203;")  # GitHub finds mentions after it has removed the backslashes


def _head(result: SessionResult) -> list[str]:
    """Return the title and the items above the table of a session with tests."""
    headline, *findings = terminal.finding_lines(result)
    worst_first = sorted(terminal.promise_lines(result), key=lambda line: [*PromiseState].index(line[0]))
    listed = [(state, line.replace(state, f"{state}:", 1)) for state, line in worst_first]
    # The promises that held would fill the first screen.
    held = [line for state, line in listed if state is PromiseState.HELD]
    not_held = [line for state, line in listed if state is not PromiseState.HELD]

    deselected = [f"{PromiseState.NOT_TESTED}: {what}: {change}" for what, change in phrases.deselected(result)]
    next_step = [f"next: {bug.next_command()}" for bug in result.new[:1]]
    return [headline, *deselected, *not_held, *findings, *next_step, *held, *terminal.coverage_lines(result)]
