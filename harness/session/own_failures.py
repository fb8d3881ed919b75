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
    """The message of each failed test."""

    by_test: dict[str, str] = {}


class OwnFailures:
    """The failures in the folder of a session that can resume. Raises HarnessError if their file is damaged."""

    def __init__(self, session: Session) -> None:
        self._session = session
        path = session.journal.folder / FAILED
        self._failures = read_json(path, _File) if path.exists() else _File()
        self._earlier = deepcopy(self._failures)

    def add(self, test: str, message: str, runs: Sequence[RecordedRun]) -> None:
        """Store a failure, unless a signal has caused it: the journal has those anomalies. Its bugs get cases."""
        session = self._session
        assert session.bugs is not None
        outcomes = [run.outcome for run in runs if run.outcome.summary.store]
        for outcome in outcomes:
            session.bugs.notice(outcome)

        if any(outcome.summary.interrupted for outcome in outcomes):
            return
        self._failures.by_test[test] = message
        with suppress(HarnessError):  # a full disk must not hide pytest's own report
            RunFolder(session.journal.folder).write_json(FAILED, self._failures)

    def earlier(self, test: str) -> str:
        """Return the message of a test's failure from before the interruption; "" if it has none."""
        return self._earlier.by_test.get(test, "")
