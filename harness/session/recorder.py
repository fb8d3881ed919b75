"""Keeps the record of a session with tests, and its files in the store. A kill may come at any time."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.conclusions import STOPPED
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import (
    FURTHER_SEEDS,
    LATEST,
    RECORD,
    SWARM_RUNS,
    UNREACHED,
    PytestOutcome,
    RecordedTest,
    SessionRecord,
    with_journal,
)
from kingslayer.harness.session.result import SessionResult, result_of, short_id, state_of
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.suite.entry import LEFT, UNFIT
from kingslayer.harness.session.suite.rules import OVER_BUDGET
from kingslayer.harness.session.suite.under_test import UnderTest
from kingslayer.harness.session.views import files
from kingslayer.harness.session.written_cases import written_in
from kingslayer.options.limits import cut
from kingslayer.platforms.files import point_link
from kingslayer.text.printable import visible

WHY_CHARS_MAX: Final = 4000
"""The longest message that is kept for a test, so that a huge traceback does not swamp the results page."""
SAVE_EVERY_S: Final = 10.0
"""The time between saves while tests pass. Each save rewrites the results of all tests."""


class Recorder:
    """Collects how each test has ended, and with which runs. It writes nothing before `begin`.

    Attributes:
        tests: by their ids in pytest.
        extra_tests: the ids of the suite's tests that only use up a budget.
        write_error: why the last page could not be written. A full disk must not hide pytest's own report.
    """

    def __init__(self, session: Session, under_test: UnderTest, *, needs_evidence: bool) -> None:
        self.tests: dict[str, RecordedTest] = {}
        self.extra_tests = {FURTHER_SEEDS, SWARM_RUNS}
        self.write_error = ""
        self._session = session
        self._under_test = under_test
        self._needs_evidence = needs_evidence
        self._frame: SessionRecord | None = None
        self._saved_s = 0.0
        self._shown_bugs: set[str] = set()
        self._lines_seen = 0

    @property
    def has_begun(self) -> bool:
        """Whether the session has a folder."""
        return self._frame is not None

    @property
    def folder(self) -> Path:
        """That folder. It also has the journal, so a resumed session continues its results."""
        return self._session.journal.folder

    def begin(self) -> None:
        """Write the first page, so that a killed session does not leave an older page as the latest."""
        if self._frame is None:
            empty = self._under_test.empty_record(self._session.known)
            self._frame = replace(empty, needs_evidence=self._needs_evidence)
            self.write(self.record())
            with self._writing():
                point_link(self.folder.with_name(LATEST), Path(self.folder.name), self.folder / LATEST)

    def expect(self, test: str, why: str = UNREACHED) -> RecordedTest:
        """Return a test's entry. A new one begins as "not run" for this reason."""
        return self.tests.setdefault(test, RecordedTest(visible(test), "not run", why, is_idle=True))

    def set_state(self, test: str, state: PytestOutcome, why: str = "") -> None:
        """Record how a test has ended. A failure is final, so that no later phase or rerun hides it."""
        entry = self.expect(test)
        if entry.state != "failed":
            why = re.sub(r"^(Skipped|kingslayer\.api\.errors\.\w+): ", "", why)
            self.tests[test] = replace(entry, state=state, why=visible(cut(why, WHY_CHARS_MAX)))

    def hand_in(self, test: str, so_far: RecordedTest) -> None:
        """Take over the runs and marks that a test has so far. A later failure may have changed a run's verdict."""
        entry = self.expect(test)
        runs = []
        for run in so_far.runs:
            is_of_system = run.outcome.config.system == self._under_test.config.system
            runs.append(replace(run, outcome=replace(run.outcome, name=self._under_test.name)) if is_of_system else run)

        # A rerun on another worker of pytest-xdist does not know the earlier runs.
        folders = {run.outcome.summary.store for run in runs}
        earlier = [run for run in entry.runs if run.outcome.summary.store not in (None, *folders)]
        self.tests[test] = replace(entry, runs=(*earlier, *runs), marks=so_far.marks, replayed=so_far.replayed)

    def end_test(self, test: str) -> None:
        """Tell the journal which of its anomalies a user's test has caught."""
        entry = self.expect(test)
        for run in entry.runs:
            if state_of(entry, run) == "expected":
                self._session.journal.add_own(entry.id, run.outcome, is_caught=True)

    def record(self) -> SessionRecord:
        """Return the record so far. It lacks the runs that only the journal has."""
        assert self._frame is not None
        bugs = self._session.bugs
        tests = tuple(self.tests.values())
        return replace(
            self._frame, seconds=self._session.journal.now_s(), tests=tests, tried=(*(bugs.tried if bugs else ()),)
        )

    def final_record(self, why_stopped: str, *, is_selected: bool) -> SessionRecord:
        """Return the record at the end of the session, without its exit code.

        The session is *whole* if all tests of the short suite ran, as the suite would run them by itself. Only then can
        it fail for a promise that it has not tested.
        """
        short = [
            test for name, test in self.tests.items() if short_id(test) != test.id and name not in self.extra_tests
        ]
        is_whole = bool(short) and not (is_selected or why_stopped) and self._under_test.has_usual_load
        for test in short:
            is_dropped = test.state == "not run" and not test.why.startswith((LEFT, UNFIT))
            if is_dropped or OVER_BUDGET in test.why or STOPPED in test.why:
                is_whole = False
        cut_count = sum(test.why == OVER_BUDGET for test in short)
        return replace(self.record(), stopped=why_stopped, is_whole=is_whole, cut=cut_count)

    def result(self, record: SessionRecord) -> SessionResult:
        """Return the result of a record together with the journal."""
        record = replace(record, written=tuple(written_in(self.folder)))
        return result_of(with_journal(record, self._session.journal.lines))

    def save(self, *, is_urgent: bool) -> None:
        """Write session.json, if that is urgent or due."""
        if is_urgent or self._session.journal.now_s() > self._saved_s + SAVE_EVERY_S:
            self._save(self.record())

    def write(self, record: SessionRecord) -> SessionResult:
        """Write session.json and the page, and return the result that the page shows."""
        self.write_error = ""
        self._save(record)
        result = self.result(record)
        with self._writing():
            files.write(self.folder, result)
        return result

    def show_bugs(self, outcomes: Iterable[Outcome] = ()) -> None:
        """Write the page again if it lacks a bug of these runs, or of those that the journal has got."""
        lines = self._session.journal.lines[self._lines_seen :]
        self._lines_seen += len(lines)
        outcomes = [*outcomes, *(line.outcome for line in lines if line.test)]
        sightings = (seen for run in outcomes for seen in run.sightings(self._session.known, with_published=True))
        bugs = {repr(Bug.of(seen.traits)) for seen in sightings if not seen.known}
        if self.has_begun and not bugs <= self._shown_bugs:
            self._shown_bugs |= bugs
            self.write(self.record())

    def _save(self, record: SessionRecord) -> None:
        self._saved_s = record.seconds
        with self._writing():
            RunFolder(self.folder).write_json(RECORD, record)

    @contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except (OSError, HarnessError) as error:
            self.write_error = str(getattr(error, "message", error))
