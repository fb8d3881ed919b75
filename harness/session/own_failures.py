"""Keeps the failures of the user's own tests. These tests run again when a session resumes, and may pass by luck."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from copy import deepcopy
from typing import Final

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.record import RecordedRun
from kingslayer.harness.session.session import Session
from kingslayer.options.settings_files import read_json

FAILED: Final = "failed.json"


class _File(msgspec.Struct):
    """The message of each failed test.

    Attributes:
        cut_short: those of tests whose run was stopped with an anomaly. Such a test may have expected it.
    """

    by_test: dict[str, str] = {}
    cut_short: dict[str, str] = {}


class OwnFailures:
    """The failures in the folder of a session that can resume. Raises HarnessError if their file is damaged."""

    def __init__(self, session: Session) -> None:
        self._session = session
        path = session.journal.folder / FAILED
        self._failures = read_json(path, _File) if path.exists() else _File()
        self._earlier = deepcopy(self._failures)

    def add(self, test: str, message: str, runs: Sequence[RecordedRun]) -> None:
        """Store a failure, unless the test's interrupted runs showed only known bugs. Its bugs get their cases."""
        session = self._session
        assert session.bugs is not None
        outcomes = [run.outcome for run in runs if run.outcome.summary.store]
        for outcome in outcomes:
            session.bugs.notice(outcome)

        cut_short = [seen for run in outcomes if run.summary.interrupted for seen in run.sightings(session.known)]
        if not cut_short:
            self._failures.by_test[test] = message
        elif not all(sighting.known for sighting in cut_short):
            self._failures.cut_short[test] = message
        with suppress(HarnessError):  # a full disk must not hide pytest's own report
            RunFolder(session.journal.folder).write_json(FAILED, self._failures)

    def earlier(self, test: str, runs: Sequence[RecordedRun]) -> str:
        """Return the message of an earlier failure of a test that has now passed, if that still counts."""
        if test in self._earlier.by_test:
            return self._earlier.by_test[test]
        # A test that passes despite an invalid run expects the anomaly, so its interrupted attempt does not count.
        expects_anomaly = any(run.verdict == "invalid" for run in runs)
        return "" if expects_anomaly else self._earlier.cut_short.get(test, "")
