"""What the commands print: results on stdout, progress and warnings on stderr."""

from __future__ import annotations

import logging
import re
import sys
import textwrap
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from kingslayer.text.printable import one_line
from kingslayer.text.progress import still
from kingslayer.text.quoting import command_line
from kingslayer.text.terminal import columns, say

if TYPE_CHECKING:
    from kingslayer.harness.run.observer import Progress, Result
    from kingslayer.history.history import History
    from kingslayer.history.verdict import Summary

_COLOURS = {"valid": "green", "invalid": "red"}


class Console(logging.Handler):
    """Prints the progress of a run. Times are those of the history, as in the report.

    It also prints what kingslayer logs meanwhile, such as downloads.

    Args:
        as_json: print the verdict as a JSON object.
    """

    def __init__(self, *, as_json: bool = False) -> None:
        super().__init__(logging.INFO)
        self._as_json = as_json
        logger = logging.getLogger("kingslayer")
        logger.setLevel(logging.INFO)
        logger.addHandler(self)
        self._printed: dict[str, int] = {}
        self._idle = 0

    def phase(self, text: str) -> None:
        """Print what begins now."""
        say(wrapped(text, sys.stderr), err=True)

    def emit(self, record: logging.LogRecord) -> None:
        """Print a log record.

        A record with `since_s` only says that a step still goes on. On a terminal, it takes no line of its own.
        """
        since_s = getattr(record, "since_s", None)
        if since_s is None or not still(record.getMessage(), since_s):
            self.phase(record.getMessage())

    def progress(self, progress: Progress) -> None:
        """Print how many operations ended since the last line, by outcome, and which faults are active.

        While nothing happens, a line every ten seconds is enough.
        """
        counts = {outcome: progress.clients[outcome] for outcome in ("ok", "fail", "info")}
        self._idle = self._idle + 1 if counts == self._printed and not progress.faults else 0
        if self._idle and self._idle % 10 != 1:
            return
        parts = [f"{outcome} {total - self._printed.get(outcome, 0):>5,}" for outcome, total in counts.items()]
        self._printed = counts
        faults = f"   active: {', '.join(progress.faults)}" if progress.faults else ""
        self.phase(f"{progress.seconds:6.1f} s  {'  '.join(parts)}{faults}")

    def warn(self, text: str) -> None:
        """Print what went wrong."""
        warn(text)

    def verdict(self, found: Result) -> None:
        """Print the result."""
        from kingslayer.harness.sandboxes.exact.choice import replay_command

        if self._as_json:
            json_result(found.summary)
            return

        config = found.record.config
        command = replay_command(found.folder.path) if config.exact else config.command()
        # A Maelstrom program is also measured by its statistics, so it gets the whole verdict.
        if found.summary.anomalies and not found.summary.statistics:
            _failure(found, command)
        else:
            result(found.summary, found.history, command=command)


def _failure(found: Result, replay: str) -> None:
    """Print an invalid run on one screen."""
    from kingslayer.promises.standing import PromiseRun
    from kingslayer.reports.failure import failure_lines, main_anomaly, shrink_command

    number = main_anomaly(found.summary, found.history)
    run = PromiseRun(found.record.config.workload, found.summary)
    headline, *details = failure_lines(run, found.history, number, columns())

    say("")
    say(headline, fg=_COLOURS["invalid"], bold=True)
    lines(details)
    say(one_line(f"report: {found.folder.path / 'report.html'}"))
    say(one_line(f"next: {shrink_command(str(found.folder.path), number)}"))
    say(f"replay: {replay}")


def warn(text: str) -> None:
    """Print a warning."""
    say(labelled("warning", text), err=True, fg="yellow")


def labelled(label: str, text: str) -> str:
    """Return a warning or an error for stderr. Its further lines are indented, so that none can pose as a result."""
    return wrapped(re.sub(r"\n(?=\S)", "\n  ", f"{label}: {text}"), sys.stderr)


def wrapped(text: str, stream: TextIO, indent: int = 4) -> str:
    """Return a message that fits the window. In a file, each message stays one line."""
    if not stream.isatty():
        return text
    wrapper = textwrap.TextWrapper(
        columns(), subsequent_indent=" " * indent, break_long_words=False, break_on_hyphens=False
    )
    return "\n".join(map(wrapper.fill, text.split("\n")))


def lines(texts: Iterable[str]) -> None:
    """Print lines of text."""
    for text in texts:
        say(text)


def result(summary: Summary, history: History, *, title: str = "", command: str = "") -> None:
    """Print a verdict with its evidence, where its report is, and the command that replays the run.

    Args:
        summary: the verdict.
        history: what was checked.
        title: a line above it.
        command: the command that replays the run.
    """
    from kingslayer.reports.text import explain

    headline, *details = explain(summary, history, columns())
    say(f"\n{title}" if title else "")
    print_verdict = partial(say, headline, fg=_COLOURS.get(summary.verdict, "yellow"), bold=True)
    print_verdict()
    lines(details)
    if summary.store:
        report = Path(summary.store) / "report.html"
        has_report = command or report.is_file()  # after a run, it is written next
        how_to_write = f"To write a report, type: kingslayer report {command_line([summary.store])}"
        say(f"\nreport: {one_line(str(report))}" if has_report else f"\n{how_to_write}")
    if command or summary.anomalies:  # repeat the verdict, which may have scrolled out of the window
        print_verdict()
    if command:
        say(f"replay: {command}")


def json_result(summary: Summary) -> None:
    """Print a verdict as one JSON object."""
    from kingslayer.migrations.format_version import stamped

    say(stamped(summary).decode())
