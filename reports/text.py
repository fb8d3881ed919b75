"""The verdict in sentences, for terminals, failed tests and the HTML report."""

from __future__ import annotations

import re
import textwrap
from collections import Counter
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from kingslayer.history.causes import Cause
from kingslayer.history.checks import CheckResult
from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.op import CONDITION, FOREIGN_NEMESIS
from kingslayer.history.verdict import Anomaly, Coverage, Summary
from kingslayer.reports import words
from kingslayer.reports.clues import LOST, clues, is_alarm
from kingslayer.reports.foreign_faults import faults_of
from kingslayer.reports.messages import figures
from kingslayer.reports.script_story import SCRIPT_TITLE, WRONG
from kingslayer.reports.vocabulary import has_only_polls, vocabulary
from kingslayer.reports.witness import Events, WitnessSpan, latest

COVERAGE: Final = {
    "verified": "verified",
    "leader": "hit leader",
    "follower": "hit follower",
    "electing": "in election",
    "recovering": "in recovery",
    "beside": "overlapping",
    "elections": "leaderless",
}
"""Titles of the columns of the coverage, by their names in a summary."""

KINDS_MAX: Final = 5
_SPANS_MAX: Final = 40
COLUMNS: Final = 100
_CELL_CHARS: Final = 70
_SHORT_SPANS_MAX: Final = 8
_SHORT_SCRIPT_LINES: Final = 12
"""These limits keep a failure within a window of about 25 lines."""
_TOO_LITTLE: Final = (Cause.FAULT_MISSED, Cause.TOO_FEW_OPERATIONS)
"""These causes say that a run has tested too little, which an anomaly refutes."""
_UNLISTED: Final = re.compile(r"(\d+) more anomal\w+ \w+ found")


def explain(summary: Summary, history: History, columns: int = COLUMNS) -> list[str]:
    """Return the verdict for a terminal: the result, one anomaly of each kind with its witness, and the faults.

    Args:
        summary: the verdict.
        history: what was checked.
        columns: width of the window.

    Returns:
        Lines of plain text, without colours. The first one is the verdict in a few words.
    """
    lines = [verdict_line(summary, columns)]
    lines += textwrap.wrap(sentence(summary, history), columns)
    notes = [
        line for remark in remarks(summary) for line in textwrap.wrap(f"- {remark}", columns, subsequent_indent="  ")
    ]
    is_decided = summary.verdict in ("valid", "invalid")
    lines += [] if is_decided else notes
    lines += _anomalies(summary, history, columns)
    if faults_text := faults(summary, history):
        lines += ["", *textwrap.wrap(faults_text, columns), *coverage_table(summary, columns)]
    if summary.store and summary.checks:
        lines += ["", *textwrap.wrap(checked(summary), columns)]
    if summary.statistics:
        lines += ["", *(f"{name:<15}{number:>11}  ({note})" for name, number, note in figures(summary.statistics))]
    lines += ["", "Notes:", *notes] if is_decided and notes else []
    return [words.one_line(line) for line in lines]


def verdict_line(summary: Summary, columns: int = COLUMNS) -> str:
    """Return the first line of every verdict, such as "VALID: no anomaly found"."""
    return textwrap.shorten(f"{summary.verdict.upper()}: {headline(summary)}", columns, placeholder=" …")


def name_of(anomaly: Anomaly) -> str:
    """Return the kind and the key of an anomaly: "stale read on key k6"."""
    return anomaly.kind if anomaly.key is None else f"{anomaly.kind} on key {words.key_text(anomaly.key)}"


def headline(summary: Summary) -> str:
    """Return the verdict in a few words."""
    if summary.verdict == "invalid":
        kinds = Counter(anomaly.kind for anomaly in summary.anomalies)
        listing = ", ".join(f"{kind} ({count} times)" if count > 1 else kind for kind, count in kinds.items())
        has_unlisted = any(re.match(r"\d+ more (anomal|key.* not )", reason) for reason in summary.reasons)
        listing += ", and more" if has_unlisted else ""
        return f"{'anomaly' if len(summary.anomalies) == 1 else 'anomalies'} found: {listing}"
    if summary.verdict == "unknown" and summary.interrupted:
        return "interrupted; no anomaly was found so far"
    return {
        "valid": "no anomaly found",
        "unknown": "the checkers could not decide",
        "error": "this run cannot be judged",
    }[summary.verdict]


def sentence(summary: Summary, history: History) -> str:
    """Return in a few sentences what was checked and what the verdict means."""
    keys = history.columns.keys
    where = "" if [*keys] == [None] else f" on {words.amount(len(keys), vocabulary(history).key)}"
    size = f"The history has {words.amount(summary.ops.invoke, 'operation')}{where}."
    if has_only_polls(history):
        size = f"The history has {words.amount(summary.ops.invoke, 'poll')} of the nodes' roles."
    subject = vocabulary(history).subject
    meaning = {
        "valid": " ".join(summary.proved) or f"All of them agree with what the {subject} promises.",
        "invalid": f"The {subject} broke a promise. The operations below each anomaly prove it.",
        "unknown": "No anomaly was found, but not everything could be checked:",
        "error": f"No anomaly was found, but that is not evidence of a correct {subject}:",
    }
    if summary.anomalies and all(about(anomaly.kind).is_of_test for anomaly in summary.anomalies):
        meaning["invalid"] = "The test's own assertion or check has failed. kingslayer's checkers found nothing."
    is_of_logs = not keys and not history.clock.unit  # the logs of servers have no operations
    return meaning[summary.verdict] if is_of_logs else f"{size} {meaning[summary.verdict]}"


def remarks(summary: Summary) -> tuple[str, ...]:
    """Return the reasons for the verdict and what else a reader should know, as sentences."""
    gaps = [check.why for check in summary.checks if not check.required and check.why not in summary.reasons]
    notes = (*errors(summary), *reasons(summary), *gaps[:KINDS_MAX])
    return tuple(words.sentence(note) for note in notes if note)


def errors(summary: Summary) -> list[str]:
    """Return what has gone wrong with the run itself."""
    if not summary.problems:
        return [summary.error] if summary.error else []
    return [problem.message for problem in summary.problems if not (summary.anomalies and problem.cause in _TOO_LITTLE)]


def reasons(summary: Summary) -> Sequence[str]:
    """Return a verdict's reasons. An invalid run loses those that it refutes, and counts its other anomalies once."""
    if not (summary.anomalies and summary.store):
        return summary.reasons

    refuted = {check.why for check in summary.checks if check.cause in _TOO_LITTLE}
    kept = []
    unlisted_count = 0
    for reason in summary.reasons:
        if unlisted := _UNLISTED.fullmatch(reason):
            unlisted_count += int(unlisted[1])
        elif reason not in refuted:
            kept.append(reason)
    if unlisted_count:
        kept.append(f"further anomalies, which are not listed: {unlisted_count}")
    return kept


def checked(summary: Summary) -> str:
    """Return how many checks passed, and the names of all others."""
    names_by_result: dict[str, dict[str, None]] = {}
    unchecked = {check.name for check in summary.checks if check.is_missing}
    for check in sorted(summary.checks, key=lambda check: [*CheckResult].index(check.result)):
        # A check that is not required is a gap. It is left out if the whole check of that name is missing.
        if check.required or check.name not in unchecked:
            names_by_result.setdefault(check.result if check.required else "not fully checked", {})[check.name] = None
    passed = words.amount(len(names_by_result.pop(CheckResult.PASSED, ())), "check")
    others = (f"{title.capitalize()}: {', '.join(names)}." for title, names in names_by_result.items())
    return " ".join([f"{passed} passed.", *others])


def faults(summary: Summary, history: History) -> str:
    """Return in a few sentences which faults the run had, and whether they took effect. Empty if nothing is known."""
    if not summary.faults:
        # Only a run has a store. Anything else is a history file.
        return "No fault was injected." if summary.store else _nemesis_of_file(history)
    kinds = Counter(fault.kind for fault in summary.faults)
    listed = words.listed(
        f"{words.cut(kind)} ({count})" if count > 1 else words.cut(kind) for kind, count in kinds.items()
    )
    count = len(summary.faults)
    verified = sum(fault.verified for fault in summary.faults)
    done = sum(bool(fault.is_done) for fault in summary.faults)
    if done:
        return f"Faults: {listed}; {verified} verified, {done} done without proof."
    if verified < count:
        share = f"only {verified} of {count}"
    elif count > 1:
        share = "all"
    else:
        share = "which was"
    return f"Faults: {listed}, {share} verified.{_recovered(history) if verified == count else ''}"


def _nemesis_of_file(history: History) -> str:
    """Say what the nemesis of another tool recorded. Whether its faults took effect is not known."""
    names = Counter(op.f for op in history.non_client_events if op.process == FOREIGN_NEMESIS)
    return f"The file has events of a nemesis: {', '.join(f'{f} ({n})' for f, n in names.items())}." if names else ""


def _recovered(history: History) -> str:
    """Say that every node was as before the faults, if the run compared them."""
    outcomes = {op.type for op in history.non_client_events if op.f == CONDITION and op.type != "invoke"}
    return " Afterwards every node was in its original condition." if outcomes == {"ok"} else ""


def coverage_table(summary: Summary, columns: int = COLUMNS) -> list[str]:
    """Return a table of the states of the cluster that each kind of fault met. Empty if nodes report no status."""
    if not summary.coverage:
        return []
    width = max(len(words.cut(row.kind)) for row in summary.coverage)
    lines = [f"  {'':{width}}  {'  '.join(COVERAGE.values())}"]
    if len(lines[0]) > columns:
        return [line for row in summary.coverage for line in _indented(_coverage_sentence(row), columns)]
    for row in summary.coverage:
        counts = (f"{getattr(row, name) or '-':>{len(title)}}" for name, title in COVERAGE.items())
        lines.append(f"  {words.cut(row.kind):{width}}  {'  '.join(counts)}")
    return lines


def _coverage_sentence(row: Coverage) -> str:
    counts = (f"{getattr(row, name)} {title}" for name, title in COVERAGE.items() if getattr(row, name))
    return f"{words.cut(row.kind)}: {', '.join(counts) or 'none verified'}"


def _anomalies(summary: Summary, history: History, columns: int) -> list[str]:
    """Return the lines for the first anomaly of each kind."""
    first_of_kind = {anomaly.kind: anomaly for anomaly in reversed(summary.anomalies)}
    shown = [anomaly for anomaly in summary.anomalies if first_of_kind[anomaly.kind] is anomaly][:KINDS_MAX]
    lines = [line for anomaly in shown for line in ("", *anomaly_lines(anomaly, history, columns))]
    if len(shown) < len(summary.anomalies):
        lines += ["", f"The report shows {len(summary.anomalies)} anomalies."]
    return lines


def anomaly_lines(anomaly: Anomaly, history: History, columns: int, *, is_short: bool = False) -> list[str]:
    """Return one anomaly for a terminal: its summary, its witness, its faults, and the story of its key.

    The short form has no story. But if a script has met the anomaly, that script takes the place of the witness.
    """
    anomaly_clues = clues(anomaly, history, Events(history), faults_of(history))
    lost_note = LOST if anomaly_clues.is_lost else ""
    lines = [name_of(anomaly) + lost_note, *_indented(words.sentence(anomaly.summary), columns)]

    if is_short and SCRIPT_TITLE in anomaly_clues.story:
        lines += _short_script(anomaly_clues.story, columns)
    elif not is_alarm(anomaly, history):  # an alarm's summary already says all that its event does
        lines += _witness(anomaly_clues.spans, history, columns, is_short=is_short)

    lines += _listed(anomaly_clues.sentences, columns)
    return lines if is_short else lines + _listed(anomaly_clues.story, columns)


def _witness(spans: Sequence[WitnessSpan], history: History, columns: int, *, is_short: bool) -> list[str]:
    """Return the table of a witness. A short one keeps the first operation, which the later ones often contradict."""
    shown = [*spans[:1], *latest(spans[1:], _SHORT_SPANS_MAX - 1)] if is_short else latest(spans, _SPANS_MAX)
    timed = bool(history.clock.unit)
    of_workers = vocabulary(history).of_workers
    lines = []
    for row in _table(shown, columns - 4, timed=timed, of_workers=of_workers):
        lines += textwrap.wrap(f"    {row}", columns, subsequent_indent=" " * 8)
    if left_out := len(spans) - len(shown):
        lines.append(f"    and {words.amount(left_out, 'other operation' if is_short else 'earlier operation')}")
    return lines


def _short_script(story: Sequence[str], columns: int) -> list[str]:
    """Return a script's steps up to the wrong answer. A long script keeps its first step and its last ones."""
    steps = []
    for step in takewhile(lambda line: line.startswith("- "), story[1:]):
        steps.append(step)
        if WRONG in step:
            break

    kept = list(steps)
    while len(kept) > 2 and len(_listed(kept, columns)) > _SHORT_SCRIPT_LINES:
        del kept[1]
    if len(kept) < len(steps):
        kept.insert(1, f"- … {words.amount(len(steps) - len(kept), 'step')}, which the report shows")
    return _listed([SCRIPT_TITLE, *kept], columns)


def _listed(sentences: Sequence[str], columns: int) -> list[str]:
    lines = []
    for sentence in sentences:
        indent = "    " if sentence.startswith("- ") else "  "
        lines += textwrap.wrap(sentence, columns, initial_indent="  ", subsequent_indent=indent)
    return lines


def _indented(text: str, columns: int) -> list[str]:
    return textwrap.wrap(text, columns, initial_indent="  ", subsequent_indent="  ")


def _table(spans: Sequence[WitnessSpan], columns: int, *, timed: bool, of_workers: bool) -> list[str]:
    """Return a table of operations with their times, or with the indexes of their events if there are no times."""
    if not spans:
        return []
    caller_titles = ("who",) if of_workers else ("process", "node")
    rows = [(*(("start", "end") if timed else ("events",)), *caller_titles, "operation", "outcome")]
    rows += [
        (
            *((span.start, span.end) if timed else (span.events,)),
            *(words.cut(span.process), words.cut(span.node) or "-")[: len(caller_titles)],
            words.cut(span.asked, _CELL_CHARS),
            words.cut(span.outcome_text, _CELL_CHARS),
        )
        for span in spans
    ]

    widths = [max(len(row[at]) for row in rows) for at in range(len(rows[0]))]
    if sum(width + 2 for width in widths[:-1]) + len(rows[0][-1]) > columns:
        # The table is too wide. Do not pad the operations, or one long one would push all outcomes to new lines.
        widths[-2] = 0
    right_aligned_count = 2 if timed else 1
    return [
        "  ".join(
            cell.rjust(width) if at < right_aligned_count else cell.ljust(width)
            for at, (cell, width) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in rows
    ]
