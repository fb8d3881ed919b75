"""The checkers that repeat what a user's test has found, so that its run never looks valid beside the failed test."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.op import ASSERT
from kingslayer.history.verdict import Verdict
from kingslayer.options.config import OwnCheck

FAILED_TEST: Final = "failed test"
FAILED_CHECK: Final = "failed check"


class OwnAssertions:
    """No assertion of the test fails while the test drives the run.

    Detects: "failed test": an `assert` failed, or a wait timed out.

    Cannot detect: whether the test is right.

    Cost: one pass over the events that are not clients'.

    Why it is sound: it only repeats what the test has said. If the test may have taken an unknown outcome for a
    failure, and no fault explains that outcome, the verdict is unknown.
    """

    name = "test's assertions"

    def check(self, history: History) -> Verdict:
        """Report each event of a failed assertion."""
        findings = []
        doubts = []
        for op in (op for op in history.non_client_events if op.f == ASSERT):
            failed = f"at {seconds(op.time)[0]}, the test failed in {op.key}"
            if op.type == "info":
                why = f"{failed}, but just before, {op.value}. No fault was active, so the machine may have been busy"
                doubts.append(checks.not_checked(self.name, why))
            else:
                findings.append(Finding(FAILED_TEST, f"{failed}: {op.error}", (op,)))
        passed = [] if findings else [checks.passed(self.name, tests=1)]
        return verdict_of(self.name, findings, checks=doubts or passed)


class OwnChecks:
    """The user's own checks have found nothing in the finished run, and its test has not failed afterwards.

    Detects: "failed check": a check has found something. "failed test": an assertion failed after the run.

    Cannot detect: whether they are right. It does not call them again, because a stored run has only their results.

    Cost: none.

    Why it is sound: it only repeats what they have said. If one has raised an exception, the verdict is unknown.
    """

    name = "own checks"

    def __init__(self, results: Sequence[OwnCheck]) -> None:
        self._results = results

    def check(self, history: History) -> Verdict:
        """Report each finding with its events."""
        findings = []
        for result in self._results:
            kind = FAILED_CHECK if result.name else FAILED_TEST
            who = f"the check `{result.name}` failed" if result.name else "the test failed after this run"
            for found in result.findings:
                events = [history.events[index] for index in found.witness if 0 <= index < len(history.events)]
                findings.append(Finding(kind, f"{who}: {found.sentence}", events))

        missing = [checks.not_checked(self.name, result.error) for result in self._results if result.error]
        return verdict_of(self.name, findings, checks=missing or [checks.passed(self.name, checks=len(self._results))])
