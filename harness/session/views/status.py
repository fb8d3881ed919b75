"""Tells during a session what is running, about how long is left, and each anomaly as soon as it is known.

A terminal gets a status line that is rewritten in place. Any other output, such as the log of a CI job, gets plain
lines. No thread is needed: whoever waits for a run calls `show`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.harness.request import Request
from kingslayer.harness.run.store import REPORT
from kingslayer.harness.session.record import RecordedRun
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.views.forecast import RunTime, time_left_s
from kingslayer.harness.session.views.github import inert
from kingslayer.harness.session.views.messages import near
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.promises.facts import AWAITED_S
from kingslayer.text.printable import one_line

FIRST_LINE_S: Final = 5.0
"""The delay before the first status, so that a quick session prints none."""
PLAIN_EVERY_S: Final = 30.0
"""The time between status lines in a log, where each one stays."""
TERMINAL_EVERY_S: Final = 1.0
"""The time between updates of a terminal's status line, which shows whole seconds."""
_MINUTES_FROM_S: Final = 90
"""A longer estimate is shown in minutes. A shorter one would be rounded to a misleading "1 min"."""
_NAMED_FAULTS_MAX: Final = 2
"""More faults of a run are only counted, so that the status fits on a line."""
USUAL_RUN_S: Final = 30.0
"""The guess for the length of a run that has no planned one."""
LEASES_PER_RUN: Final = 2
"""A run waits for about this many expiries in a row, if the server fixes the time to live."""

_ERASE: Final = "\x1b[J"
_BELOW: Final = "\x1bD\x1b[A\x1b7\x1b[E\x1b[?7l{}\x1b[K\x1b[?7h\x1b8"
"""Writes a line below the cursor without wrapping it, and returns to where pytest writes next."""


class _Running(NamedTuple):
    """A run that is executing, and when it started by `time.monotonic`."""

    planned_s: float
    started_s: float


class StatusLine:
    """Prints the progress of a session. It writes to a copy of stderr, because pytest captures that of tests.

    Args:
        is_silent: nothing is printed, as in a worker of pytest-xdist, whose lines would mix with the others'.

    Attributes:
        until_s: when the budget ends, by `time.monotonic`; None without a budget.
        lengths_s: the length of each test's run by the test's id, if a stated takeover decides that.
        unfinished_tests: the tests with runs that have not ended.
    """

    def __init__(self, system: System, *, is_silent: bool, is_verbose: bool) -> None:
        fixed_ttls_s = [features.ttl_s or 0.0 for features in info_of(system).features.values()]
        lease_s = max((ttl_s for ttl_s in fixed_ttls_s if ttl_s <= AWAITED_S), default=0.0)
        self._usual_s = USUAL_RUN_S + LEASES_PER_RUN * lease_s
        self.until_s: float | None = None
        self.lengths_s: Mapping[str, float] = {}
        self.unfinished_tests: set[str] = set()

        self._stderr = os.dup(2)
        self._is_silent = is_silent
        self._is_verbose = is_verbose
        self._is_terminal = os.isatty(self._stderr) and not os.environ.get("CI") and os.environ.get("TERM") != "dumb"
        self._due_s = time.monotonic() + FIRST_LINE_S
        self._is_mid_line = True

        self._started_s: dict[str, float] = {}
        self._ended: dict[str, RunTime] = {}
        self._lines_seen = 0
        self._announced_folders: set[str] = set()
        self._announced_kinds: set[str] = set()
        self._reported_folders: set[str] = set()

    def close(self) -> None:
        """Close the copy of stderr."""
        os.close(self._stderr)

    def begin_test(self, test: str) -> None:
        """Note that a test runs."""
        self._is_mid_line = True
        if test in self.unfinished_tests:
            self._started_s[test] = time.monotonic()

    def end_test(self, test: str, runs: Sequence[RecordedRun]) -> None:
        """Note that a test has ended, and tell what its runs have found."""
        self._is_mid_line = True
        self.unfinished_tests.discard(test)
        self._started_s.pop(test, None)
        for run in runs:
            store = run.outcome.summary.store or ""
            self._reported_folders.add(store)
            self._ended.setdefault(store, RunTime(self._planned_s(test), run.outcome.seconds))
            if run.verdict == "invalid" and store:
                self._announce_anomalies(run.outcome.summary, store)

    def show(self) -> None:
        """Show the tests that pytest is running."""
        running = {
            test.rpartition("::")[2]: _Running(self._planned_s(test), started_s)
            for test, started_s in self._started_s.items()
        }
        waiting = sorted(self.unfinished_tests - self._started_s.keys())
        self._show(running, [*map(self._planned_s, waiting)], len(self.unfinished_tests))

    def watch(self, session: Session, waiting: Sequence[Request]) -> None:
        """Show the runs in a pool, and tell what they have found, even if their tests come much later."""
        lines = session.journal.lines[self._lines_seen :]
        self._lines_seen += len(lines)
        for line in lines:
            if line.test and (store := line.outcome.summary.store):
                self._ended[store] = RunTime(self._planned_s(line.test), line.outcome.seconds)
                self._announce_anomalies(line.outcome.summary, store)

        running = {}
        riders = 0
        for group, started_s in session.running.values():
            host = group[0].request
            age_s = session.journal.now_s() - started_s
            running[_label(host.config, len(group) - 1)] = _Running(
                self._planned_s(host.test), time.monotonic() - age_s
            )
            riders += len(group) - 1
        # The tests whose runs have ended take no more time, so they are not "to go".
        finished_ahead = len(self._ended.keys() - self._reported_folders)
        waiting_s = [self._planned_s(request.test) for request in waiting]
        self._show(running, waiting_s, len(self.unfinished_tests) - finished_ahead - riders)

    def _planned_s(self, test: str) -> float:
        """Return how long the run of a test should take."""
        return self.lengths_s.get(test, self._usual_s)

    def _time_left(self, running: Sequence[RunTime], waiting_s: Sequence[float]) -> str:
        """Return the forecast for the status line."""
        # Runs that have shared a cluster have the same duration, and count once.
        ended = [*{run.spent_s: run for run in self._ended.values()}.values()]
        if self.until_s is not None:  # further seeds fill the budget
            left_s = max(self.until_s - time.monotonic(), time_left_s(ended, running, []))
            return f"about {_rough_duration(left_s)} left"

        left = f"about {_rough_duration(time_left_s(ended, running, waiting_s))} left"
        if ended:
            return left
        # An estimate from the age alone would grow for as long as the first run lasts.
        is_overdue = any(run.spent_s > run.planned_s for run in running)
        return "no estimate until a run has ended" if is_overdue else f"{left} (a guess until a run has ended)"

    def _show(self, running: Mapping[str, _Running], waiting_s: Sequence[float], unfinished: int) -> None:
        """Print the status if it is due. `running` has each run by its label, and `waiting_s` the planned lengths."""
        now_s = time.monotonic()
        if now_s < self._due_s or not running:
            return
        self._due_s = now_s + (TERMINAL_EVERY_S if self._is_terminal else PLAIN_EVERY_S)

        times = {label: RunTime(run.planned_s, now_s - run.started_s) for label, run in running.items()}
        unfinished = max(unfinished, len(running))
        unplanned = unfinished - len(running) - len(waiting_s)  # such as the user's own tests
        left = self._time_left([*times.values()], [*waiting_s, *[self._usual_s] * unplanned])
        names = ", ".join(f"{label} ({run.spent_s:.0f} s)" for label, run in times.items())
        status = f"{unfinished} to go, {left}; running {names}"
        if self._is_terminal:
            self._write(_BELOW.format(one_line(status)))
        else:
            self.print_line(status)

    def show_cases(self, summary: Summary, undecided: int) -> None:
        """Tell what a run of a regression case has found, and now and then how many cases are left."""
        self._announce_anomalies(summary, summary.store or "")
        if undecided and time.monotonic() >= self._due_s:
            self._due_s = time.monotonic() + PLAIN_EVERY_S
            self.print_line(f"running regression cases, {undecided} to go")

    def _announce_anomalies(self, summary: Summary | None, store: str) -> None:
        """Print the first anomaly of each kind and its report's path: once in a session, or with `-v` once in a run."""
        if summary is None or not summary.anomalies or store in self._announced_folders:
            return
        self._announced_folders.add(store)
        first_of_kind: dict[str, str] = {}
        for anomaly in summary.anomalies:
            if self._is_verbose or anomaly.kind not in self._announced_kinds:
                first_of_kind.setdefault(anomaly.kind, anomaly.summary)
        if not first_of_kind:
            return

        self._announced_kinds.update(first_of_kind)
        for kind, sentence in first_of_kind.items():
            self.print_line(f"found {kind}: {sentence}")
        self.print_line(f"report: {near(Path(store) / REPORT)}")

    def print_line(self, text: str) -> None:
        """Print a line that stays. The text may come from a server, so it is escaped."""
        self.erase()
        if self._is_mid_line:  # pytest has not ended its row of dots
            self._write("\n")
        self._is_mid_line = False
        self._write(f"cluster: {inert(one_line(text))}\n")

    def erase(self) -> None:
        """Remove the status line, which is below the cursor."""
        if self._is_terminal:
            self._write(_ERASE)

    def _write(self, text: str) -> None:
        """Write to the real stderr."""
        if not self._is_silent:
            with suppress(OSError):  # nobody reads it any more
                os.write(self._stderr, text.encode(errors="replace"))


def _rough_duration(seconds: float) -> str:
    """Format an estimate in whole minutes or tens of seconds, because more digits would feign precision."""
    if seconds > _MINUTES_FROM_S:
        return f"{seconds / 60:.0f} min"
    return f"{max(10, round(seconds, -1)):.0f} s"


def _label(config: RunConfig, riders: int = 0) -> str:
    """Return a run's name in the status line, such as "lock under kill and pause"."""
    who = f"{1 + riders} workloads" if riders else config.workload
    faults = [name for name in config.nemesis if name != "none"]
    if not faults:
        return f"{who} without faults"
    if len(faults) > _NAMED_FAULTS_MAX:
        return f"{who} under {len(faults)} kinds of faults"
    return f"{who} under {' and '.join(Path(name).stem for name in faults)}"
