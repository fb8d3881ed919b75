"""Finds the lines in which a server reports a fatal signal. A kill may come before the end of its crash report."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from kingslayer.harness.cluster.judging.stacks import COLOUR, LINE_CHARS_MAX
from kingslayer.platforms.signals import Signals

_SPELLINGS: Final = {
    Signals.SIGSEGV: r"SIGSEGV|Segmentation fault",
    Signals.SIGBUS: r"SIGBUS|(?-i:Bus) error",
    Signals.SIGILL: r"SIGILL|Illegal instruction",
    Signals.SIGFPE: r"SIGFPE|Floating point exception",
    Signals.SIGABRT: r"SIGABRT",
}
_WORDS: Final = (b"ignal", b"SIG", b"Segmentation fault")
"""Each report has one of these. A search for them is much faster than one for the patterns."""


def _report_of(signal: Signals) -> re.Pattern[str]:
    """Return a pattern that says that the signal came. A line about its handler does not."""
    name = rf"(?:{_SPELLINGS[signal]})\b"
    forms = [
        rf"(?:crashed|killed|terminated|exited|died|fatal)(?: by| on| with| from)? signal:? {signal.value}\b",
        rf"\d {name} +\(core dumped\)",
        rf"(?:got|caught|received|(?:crashed|killed|terminated|died) \w+|fatal)(?: signal)?[ :(\d]+{name}",
        rf"(?:^|\*\*\* |\[BUG\] ){name}(?: received| at |: |(?: \(core dumped\))?$| \(@)",
    ]
    if signal is Signals.SIGSEGV:  # a workflow engine has signals with numbers, too. So only this form counts
        forms.append(r"got signal:? 11 ?;")
    return re.compile("|".join(forms), re.IGNORECASE)


_REPORTS: Final = {signal: _report_of(signal) for signal in _SPELLINGS}
_NO_CRASH: Final = re.compile(
    r"\b(INFO|DEBUG|TRACE)\b|(?i:\b(handlers?|install\w*|register\w*|job|task|child|script)\b)"
)
"""A server also logs its handlers, its probes of the CPU, and the end of a job that it has run for somebody else."""


def is_faulthandler_report(line: str, signal: int) -> bool:
    """Return whether Python's faulthandler says in a line that its process dies of this signal."""
    spelling = "Aborted" if signal == Signals.SIGABRT else _SPELLINGS.get(signal)
    return bool(spelling and re.match(rf"Fatal Python error: (?:{spelling})\b", line))


class LoggedSignal(NamedTuple):
    """A line that reports a fatal signal, with its offset in the log."""

    at: int
    line: str
    signal: int


def signals_in(log: bytes) -> Iterator[LoggedSignal]:
    """Yield the lines of a log that report a fatal signal, in order."""
    starts = {log.rfind(b"\n", 0, match.start()) + 1 for word in _WORDS for match in re.finditer(word, log)}
    for start in sorted(starts):
        line = log[start : start + LINE_CHARS_MAX].partition(b"\n")[0].decode(errors="replace")
        line = COLOUR.sub("", line).strip()
        reported = next((signal for signal, report in _REPORTS.items() if report.search(line)), None)
        if reported is not None and not _NO_CRASH.search(line):
            yield LoggedSignal(start, line, reported.value)
