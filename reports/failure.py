"""An invalid run on one screen: the promise, one script or proof, the fault that matters, and the advice."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import Final

from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.onset import after_first_crashes
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.promises.standing import PromiseRun, promise_broken_by
from kingslayer.reports import words
from kingslayer.reports.text import anomaly_lines, errors, reasons, verdict_line
from kingslayer.reports.vocabulary import vocabulary
from kingslayer.text.quoting import command_line

ADVICE: Final = "if that is by design, declare it"
"""These words mark the advice among the reasons of a verdict."""


def main_anomaly(summary: Summary, history: History, among: Sequence[int] = ()) -> int:
    """Return the number of the anomaly to look at first, from 1. `among` limits the choice, such as to new bugs."""
    numbers = among or range(1, len(summary.anomalies) + 1)
    after_crashes = after_first_crashes(summary.anomalies, history)
    has_crash = any(summary.anomalies[number - 1].kind == "server crashed" for number in numbers)

    def may_follow_from_crash(number: int) -> bool:
        return number - 1 in after_crashes or (has_crash and summary.anomalies[number - 1].kind == "stuck")

    def rank(number: int) -> tuple[bool, bool]:
        # A checker's proof says more than a test's assertion, which pytest shows anyway.
        return about(summary.anomalies[number - 1].kind).is_of_test, may_follow_from_crash(number)

    return min(numbers, key=rank)


def failure_lines(run: PromiseRun, history: History, number: int, columns: int) -> list[str]:
    """Return the verdict and the anomaly with this number, for a terminal. The report has all the rest."""
    summary = run.summary
    anomaly = summary.anomalies[number - 1]
    lines = [verdict_line(summary, columns), *textwrap.wrap(_promise(anomaly, run, history), columns)]
    lines += ["", *anomaly_lines(anomaly, history, columns, is_short=True), ""]

    lines += _notes(summary, columns)
    return [words.one_line(line) for line in lines]


def _notes(summary: Summary, columns: int) -> list[str]:
    """Return the notes on which a user can act."""
    lines = []
    if not summary.promises:
        # The notes on a library or a program are about the user's own code, and often name the cause.
        for remark in map(words.sentence, (*errors(summary), *reasons(summary))):
            lines += textwrap.wrap(f"- {remark}", columns, subsequent_indent="  ")
        return lines

    for error in errors(summary):
        lines += textwrap.wrap(f"The run also had an error: {error}", columns)
    # The advice is not wrapped, so that it can be pasted.
    return lines + [reason for reason in summary.reasons if ADVICE in reason]


def shrink_command(folder: str, number: int) -> str:
    """Return the command that shrinks one anomaly of a stored run."""
    return command_line(["kingslayer", "shrink", folder, "--anomaly", str(number)])


def _promise(anomaly: Anomaly, run: PromiseRun, history: History) -> str:
    """Return a sentence with the broken promise. A library has no table of promises, so it gets the kind's rule."""
    if run.summary.promises:
        promise = promise_broken_by(anomaly, run)
        return f"Broken promise: {promise.sentence} ({promise.name})."
    nouns = vocabulary(history)
    return f"The {nouns.subject} broke a promise. {about(anomaly.kind, nouns.of_workers).rule}"
