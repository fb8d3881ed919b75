"""Adds the failure of a test to its runs, so that none of them is shown as valid beside the failed test."""

from __future__ import annotations

import unittest
from contextlib import suppress
from typing import Final

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive, describe
from kingslayer.harness.cluster.experiment.running import DirectedRun, Ending
from kingslayer.harness.cluster.judging.checks_of_test import amended
from kingslayer.harness.plugin import handed_in
from kingslayer.harness.run.own_checks import first_lines
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RecordedRun
from kingslayer.options.config import OwnCheck, OwnFinding
from kingslayer.text.printable import visible

OPEN_RUNS: Final[pytest.StashKey[list[DirectedRun]]] = pytest.StashKey()
"""The experiments whose blocks a test is in. A block does not see the failure of a subtest, or a fixture's `yield`."""


def is_failed_assertion(error: BaseException) -> bool:
    """Return whether an exception says that the test's claim is wrong. pytest-timeout uses the same class."""
    if isinstance(error, pytest.fail.Exception):
        return not (isinstance(error, pytest.xfail.Exception) or str(error).startswith("Timeout"))
    return isinstance(error, AssertionError)


def is_skip(error: BaseException) -> bool:
    """Return whether a test has ended itself without a failure, by `pytest.skip` or `pytest.xfail`."""
    return isinstance(error, pytest.skip.Exception | pytest.xfail.Exception | unittest.SkipTest)


def may_xfail(item: pytest.Item, error: BaseException) -> bool:
    """Return whether the mark `xfail` may cover an exception of a test. No other mark covers a test's own failure.

    A condition in a string, and a `raises` that is no class, count as met. That costs only time.
    """
    for mark in item.iter_markers("xfail"):
        conditions = (mark.kwargs["condition"],) if "condition" in mark.kwargs else mark.args
        raises = mark.kwargs.get("raises")
        is_for_other_errors = isinstance(raises, type | tuple) and not isinstance(error, raises)
        if (any(conditions) or not conditions) and not is_for_other_errors:
            return True
    return False


def ending_of(error: BaseException) -> Ending:
    """Return what an exception of a test means for its experiment."""
    if is_skip(error):
        return Ending.SKIPPED
    if is_failed_assertion(error):
        return Ending.ASSERTION_FAILED
    is_urgent = isinstance(error, pytest.exit.Exception) or not isinstance(error, Exception)  # Ctrl-C, or a timeout
    return Ending.STOPPED if is_urgent else Ending.RAISED


def add_to_runs(item: pytest.Item, error: BaseException, repeated_by: str) -> None:
    """Let a test's open run, or else its last runs, say how it has failed, unless a run's verdict is that failure."""
    if isinstance(error, AnomalyFound | Inconclusive) or is_skip(error):
        return
    if open_runs := item.stash.get(OPEN_RUNS, []):
        for directed in open_runs:
            directed.note(error)
        return

    if is_failed_assertion(error):
        failure = OwnCheck("", (OwnFinding(first_lines(error)),))
    else:
        failure = OwnCheck("", error=visible(f"after this run, the test raised {describe(error)}"))

    # The test has gone on after any run that was not valid, or has failed with it.
    runs = handed_in.of_item(item).runs
    first = max((number for number, run in enumerate(runs, 1) if run.verdict != "valid"), default=0)
    handed_in.update(item, runs=(*runs[:first], *(_amended(run, failure, repeated_by) for run in runs[first:])))


def _amended(run: RecordedRun, failure: OwnCheck, repeated_by: str) -> RecordedRun:
    outcome = run.outcome
    with suppress(HarnessError, OSError):
        if result := outcome.result():
            return replace(run, outcome=Outcome.of_result(amended(result, [failure], repeated_by), outcome.seconds))
    unknown = replace(outcome.summary, verdict="unknown", store=None)  # the test has removed the folder
    return replace(run, outcome=replace(outcome, summary=unknown))
