"""Reports the results of a session: as a page, in the terminal, and in GitHub Actions."""

from __future__ import annotations

import secrets
import threading
import time
from collections import Counter
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.plugin import github, options
from kingslayer.harness.plugin.collection import reports_results
from kingslayer.harness.plugin.items import IS_EXTRA
from kingslayer.harness.plugin.repeats import shorten_repeats
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import OVER_BUDGET, STOPPED
from kingslayer.harness.plugin.suite_journal import BATCH, LISTENER
from kingslayer.harness.plugin.tally import Tally
from kingslayer.harness.plugin.text import near
from kingslayer.harness.run.store import REPORT, RunFolder
from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.journal import RUNS, RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import (
    FURTHER_SEEDS,
    LATEST,
    PREFIX,
    RECORD,
    RecordedTest,
    SessionRecord,
    read_record,
)
from kingslayer.harness.session.result import Overview
from kingslayer.harness.session.suite.entry import LEFT, UNFIT
from kingslayer.harness.session.suite.scope import scope_of
from kingslayer.harness.session.views import terminal as formats
from kingslayer.platforms.files import point_link
from kingslayer.primitives.registry import own_sentences
from kingslayer.promises.standing import PromiseState
from kingslayer.reports.words import amount
from kingslayer.text.printable import one_line, visible
from kingslayer.text.quoting import command_line
from kingslayer.workloads import suite

RUN_LINES_MAX: Final = 4
"""Without `-v`, a session lists its runs, and its reasons for skipping, only up to this number."""
_SAVE_EVERY_S: Final = 10.0
"""The time between saves while tests pass. Each save rewrites the results of all tests."""
_UNREPORTED: Final = f"{suite.__name__}::unreported_bugs"
_COLOURS: Final = {"valid": "green", "invalid": "red", PromiseState.HELD: "green", PromiseState.BROKEN: "red"}


class SessionSummary:
    """The plugin that reports the results of a session."""

    def __init__(self, cluster: ClusterSession, config: pytest.Config) -> None:
        self._cluster = cluster
        self._config = config
        self._tally = Tally(config, cluster.config.system, cluster.name)
        config.pluginmanager.register(self._tally)
        started = f"{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"
        self._folder = options.store(config) / f"{PREFIX}{started}"
        self._start_s = time.monotonic()
        self._saved_s = self._start_s
        self._record: SessionRecord | None = None
        self._overview: Overview | None = None
        self._page = Path()
        self._write_error = ""
        self._why_stopped = ""
        self._resume_token = ""
        self._extra_tests = {FURTHER_SEEDS}

        self._journal: RunJournal | None = None
        self._shown_bugs: set[str] = set()
        self._lock = threading.RLock()  # runs end in a background thread
        config.stash[LISTENER] = self._keep_run

    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self) -> None:
        """Write the initial results page if `--cluster` is on the command line.

        If the option comes from the ini file, the page waits for the first cluster test, because there may be none.
        """
        if options.is_typed(self._config):
            self._begin()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Mark the report of a test that only uses up a budget. pytest-xdist sends the mark to its controller."""
        report = yield
        if item.stash.get(IS_EXTRA, False):
            vars(report)["is_extra"] = True
        return report

    def _keep_run(self, outcome: Outcome, label: str) -> None:
        """Put a finished run of the suite into the journal, unless the batch has done so, and show its bugs."""
        self._begin()
        if self._record is None:
            return
        with self._writing():
            if BATCH not in self._config.stash:
                if self._journal is None:
                    file = (self._folder / RUNS).open("a+b")
                    self._config.add_cleanup(file.close)
                    self._journal = RunJournal(self._folder, self._cluster.config.seed, file)
                    self._journal.start_s = self._start_s
                self._journal.add(outcome, label=label)
        self._show_bugs([outcome])

    def _show_bugs(self, outcomes: Iterable[Outcome]) -> None:
        """Write the page again if stored runs have a bug that it lacks. A kill may come at any time."""
        known = options.known(self._config)
        sightings = (seen for outcome in outcomes for seen in outcome.sightings(known, with_published=True))
        bugs = {repr(Bug.of(seen.traits)) for seen in sightings if not seen.known}
        with self._writing():
            if not bugs <= self._shown_bugs:
                self._shown_bugs |= bugs
                formats.write(self._folder, Overview([read_record(self._folder)]))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Save session.json periodically and after each failure, so that a killed session keeps its results."""
        if getattr(report, "is_extra", False):
            self._extra_tests.add(report.nodeid)
        if getattr(report, "needs_cluster", False) or report.nodeid in self._tally.runs:
            self._begin()
            if self._record and (report.failed or time.monotonic() > self._saved_s + _SAVE_EVERY_S):
                self._save_record(self._record)
            is_users_test = not report.nodeid.startswith(f"{suite.__name__}::")
            if self._record and report.failed and (is_users_test or hasattr(report, "node")):  # `node` is xdist's
                self._show_bugs(run.outcome for run in self._tally.cases[report.nodeid].runs)

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, object, object]:
        """Add a failure if the session has found a new bug for which no test has failed.

        For example, a run starts ahead of its test, and a fixture may then skip that test.
        """
        result = yield
        if self._record and not session.testsfailed and (bugs := self._new_bugs(self._record)):
            lines = [f"{bug.line()}; report: {near(Path(bug.store) / REPORT)}" for bug in bugs]
            message = visible("\n".join(["runs have found bugs, although no test has failed", *lines]))
            location = (suite.__name__, None, _UNREPORTED.rpartition("::")[2])
            report = pytest.TestReport(_UNREPORTED, location, {}, "failed", message, "call")
            session.config.hook.pytest_runtest_logreport(report=report)
        return result

    def _new_bugs(self, record: SessionRecord) -> list[FoundBug]:
        self._write_error = ""
        record = self._with_journal(self._save_record(record))
        has_anomaly = any(run.outcome.summary.anomalies for test in record.cases for run in test.runs)
        return Overview([record]).results.new if has_anomaly else []

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        """Note why the session ends early. pytest also calls this hook for `pytest.exit`."""
        self._why_stopped = visible(str(excinfo.value)) or "it was interrupted"

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Write the final results page and, in GitHub Actions, the annotations and the job summary."""
        if self._record:
            record = replace(self._record, stopped=self._why_stopped, is_whole=self._is_whole(), cut=self._cut_count())
            # Skipped tests alone would let a session pass that has left a promise of the system untested.
            # A promise is "evaded" if the whole suite ran, and the server never let the situation arise that tests it.
            if session.exitstatus == pytest.ExitCode.OK:
                overview = Overview([self._save_record(record)])
                if overview.evaded() or overview.results.hindered:
                    session.exitstatus = pytest.ExitCode.TESTS_FAILED
            self._overview = self._write_page(replace(record, exit_code=int(session.exitstatus)))
            # Otherwise CI would be green, and its artifact would have no page, or that of an unfinished session.
            if self._write_error and session.exitstatus == pytest.ExitCode.OK:
                session.exitstatus = ClusterError.exit_code
                self._overview = Overview([replace(self._overview.records[0], exit_code=ClusterError.exit_code)])
            if github.is_active():
                self._report_to_github(self._overview)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print a "consistency" section with the verdict of each run."""
        errors = terminalreporter.stats.get("error", ())
        if not self._tally.runs and any(report.when == "collect" for report in errors):
            hint = f"to run only kingslayer's suite, without the tests of this folder, add --pyargs {suite.__name__}"
            terminalreporter.write_line(f"hint: {hint}", yellow=True)
        if details := [*self._details()]:
            terminalreporter.section("consistency")
            for line, verdict in details:
                terminalreporter.write_line(visible(line), **{_COLOURS.get(verdict, "yellow"): True})

    @pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_terminal_summary")
    def pytest_terminal_summary_end(self, terminalreporter: pytest.TerminalReporter) -> Generator[None]:
        """Print the "kingslayer" section with the promises and the result, below pytest's list of failed tests."""
        if self._overview and self._is_short:
            shorten_repeats(terminalreporter.stats.get("failed", ()), self._overview.results.new)
        yield
        if self._overview:
            terminalreporter.section("kingslayer")
            for state, line in formats.promise_lines(self._overview, is_short=self._is_short):
                terminalreporter.write_line(line, **{_COLOURS.get(state, "yellow"): True})
            headline, *rest = formats.lines(self._overview, is_short=self._is_short)
            verdict = self._overview.status[1]
            terminalreporter.write_line(headline, **{_COLOURS.get(verdict, "yellow"): True})
            where = f"the results were not stored: {self._write_error}" if self._write_error else ""
            for line in (*rest, one_line(where or f"results: {near(self._page)}"), *self._next_steps(self._overview)):
                terminalreporter.write_line(line)

    @pytest.hookimpl(trylast=True)
    def pytest_unconfigure(self) -> None:
        """Re-enable GitHub Actions workflow commands if this plugin has disabled them."""
        if self._resume_token:
            self._print(f"::{self._resume_token}::")

    @property
    def _is_short(self) -> bool:
        return bool(self._config.option.verbose < 1)

    def _next_steps(self, overview: Overview) -> Iterator[str]:
        """Yield the commands to try next."""
        if overview.results.new:
            if any(bug.can_be_marked for bug in overview.results.new):
                yield f"to mark bugs as known: {command_line(['kingslayer', 'triage', near(self._folder)])}"
            yield f"next: {overview.results.new[0].next_command()}"
        elif self._is_short and self._full_suite_has_more():
            yield "more: -v lists each promise and run; --cluster-full runs the full suite"

    def _begin(self) -> None:
        """Write the initial HTML results page, so that a killed session does not leave an older page as the latest."""
        if self._record or not reports_results(self._config):
            return
        if batch := self._config.stash.get(BATCH, None):
            # A session with a budget keeps its results beside its journal, so a resumed session continues them.
            self._folder = batch.journal.folder
            self._start_s = batch.journal.start_s
        cluster = self._cluster
        self._record = SessionRecord(
            system=cluster.name or cluster.config.system_and_version(),
            header=visible(cluster.pytest_report_header().removeprefix("cluster: ")),
            scope=scope_of(cluster.system, cluster.catalog.impossible, cluster.config.nodes),
            promises=cluster.promises(),
            own_promises=own_sentences(cluster.promises()),
            known=tuple(options.known(self._config)),
        )
        self._write_page(self._record)
        with self._writing():
            point_link(self._folder.with_name(LATEST), Path(self._folder.name), self._folder / LATEST)

    def _is_whole(self) -> bool:
        """Return whether all tests of the short suite ran, as the suite would run them by itself.

        The short suite is the default selection of kingslayer's own tests. It does not include those that are LEFT to
        `--cluster-full`, or UNFIT for this system. Only a whole session can fail for a promise that it has not tested.
        """
        has_named_tests = any("::" in word for word in self._config.args)
        if has_named_tests or self._why_stopped or not self._cluster.has_usual_load:
            return False

        cases = self._short_suite()
        for case in cases:
            is_dropped = case.state == "not run" and not case.why.startswith((LEFT, UNFIT))
            if is_dropped or OVER_BUDGET in case.why or STOPPED in case.why:
                return False
        return bool(cases)

    def _short_suite(self) -> list[RecordedTest]:
        """Return the tests of the suite, without those that only use up a budget."""
        of_suite = (case for case in self._tally.cases.values() if case.id.startswith(f"{suite.__name__}::"))
        return [case for case in of_suite if case.id not in self._extra_tests]

    def _cut_count(self) -> int:
        return sum(case.why == OVER_BUDGET for case in self._short_suite())

    def _save_record(self, record: SessionRecord) -> SessionRecord:
        """Add the tests' outcomes so far to the record, write it to session.json, and return it."""
        self._saved_s = time.monotonic()
        record = replace(record, seconds=self._saved_s - self._start_s, cases=tuple(self._tally.cases.values()))
        if batch := self._config.stash.get(BATCH, None):
            record = replace(record, tried=tuple(batch.tried))
        with self._writing():
            RunFolder(self._folder).write_json(RECORD, record)
        return record

    def _write_page(self, record: SessionRecord) -> Overview:
        """Save the record, write the results page, and keep the page's path for the terminal."""
        self._write_error = ""
        overview = Overview([self._with_journal(self._save_record(record))])
        with self._writing():
            self._page = formats.write(self._folder, overview)
        return overview

    def _with_journal(self, record: SessionRecord) -> SessionRecord:
        """Return a record that was just saved, with the runs that only the journal has."""
        with self._writing():
            if not self._write_error:  # otherwise the folder has an older record
                return read_record(self._folder)
        return record

    @contextmanager
    def _writing(self) -> Iterator[None]:
        """Catch write errors, because a full disk must not hide pytest's own report."""
        try:
            with self._lock:
                yield
        except (OSError, HarnessError) as error:
            self._write_error = str(getattr(error, "message", error))

    def _details(self) -> Iterator[tuple[str, str]]:
        """Yield the lines of the section "consistency", each with the verdict that gives its colour, or ""."""
        runs = [run for runs in self._tally.runs.values() for run in runs]
        if len(runs) <= RUN_LINES_MAX or not self._is_short:
            for run in runs:
                yield run.line(), run.verdict
        for line in self._doubts():
            yield f"NOTE     {line}", ""
        if self._full_suite_has_more() and not self._is_short:
            yield "NOT RUN  the other tests of the full suite; --cluster-full runs them", ""

        skipped = [*self._skipped_lines()]
        if self._is_short and len(skipped) > RUN_LINES_MAX:
            skipped = [f"SKIPPED  scenarios, for {len(skipped)} reasons; -v lists them"]
        for line in skipped:
            yield line, ""

    def _doubts(self) -> Iterator[str]:
        """Yield why runs could not confirm that their faults had the intended effect."""
        doubts = Counter(run.doubt for runs in self._tally.runs.values() for run in runs if run.doubt)
        for doubt, count in doubts.items():
            yield f"in {amount(count, 'run')}, {doubt}"

    def _full_suite_has_more(self) -> bool:
        return any(case.state == "not run" and case.why == LEFT for case in self._tally.cases.values())

    def _skipped_lines(self) -> Iterator[str]:
        """Yield a line for each reason to skip scenarios."""
        scenarios_by_reason: dict[str, list[str]] = {}
        for case in self._tally.cases.values():
            # The id of a scenario test has the form "...::test_scenario[NAME]".
            scenario = case.id.partition(f"::{suite.test_scenario.__name__}[")[2].partition("]")[0]
            if scenario and case.state == "skipped":
                scenarios_by_reason.setdefault(case.why, []).append(scenario)
        for why, names in scenarios_by_reason.items():
            yield f"SKIPPED  {', '.join(names)}: {why}"

    def _report_to_github(self, overview: Overview) -> None:
        """Write GitHub Actions annotations and the step summary.

        Also disable workflow commands, because pytest is about to print untrusted server output.
        """
        failed = {test: case for test, case in self._tally.cases.items() if case.state == "failed"}
        commands = [github.annotation(case.id, case.why, self._tally.places.get(test)) for test, case in failed.items()]
        # A session can fail without a failed test, for example if it has tested nothing.
        if not failed and overview.records[0].exit_code:
            commands.append(github.annotation("kingslayer", "\n".join(formats.lines(overview))))
        self._resume_token = secrets.token_hex(16)
        self._print("\n".join(["", *commands, f"::stop-commands::{self._resume_token}"]))
        try:
            github.add_summary(formats.markdown(overview))
        except OSError as error:
            self._print(f"the step summary was not written: {error}")

    def _print(self, text: str) -> None:
        if reporter := self._config.pluginmanager.get_plugin("terminalreporter"):
            reporter.write_line(text)
