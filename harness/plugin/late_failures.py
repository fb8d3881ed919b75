"""Adds the failure of a test to its runs, so that none of them is shown as valid beside the failed test."""

from __future__ import annotations

import unittest
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive, describe
from kingslayer.harness.cluster.experiment.running import DirectedRun, Ending
from kingslayer.harness.cluster.judging.checks_of_test import amended
from kingslayer.harness.plugin.text import RunProperties, runs_of, with_verdict, without_runs
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.own_checks import first_lines
from kingslayer.harness.run.store import RunFolder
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


def ending_of(error: BaseException) -> Ending:
    """Return what an exception of a test means for its experiment."""
    if is_skip(error):
        return Ending.SKIPPED
    if is_failed_assertion(error):
        return Ending.ASSERTION_FAILED
    is_urgent = isinstance(error, pytest.exit.Exception) or not isinstance(error, Exception)  # Ctrl-C, or a timeout
    return Ending.STOPPED if is_urgent else Ending.RAISED


def add_to_runs(item: pytest.Item, report: pytest.TestReport, error: BaseException, repeated_by: str) -> None:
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

    runs = runs_of(item.user_properties)
    first = _first_of_last_valid(runs)
    runs[first:] = [_amended(run, failure, repeated_by) for run in runs[first:]]
    item.user_properties[:] = [*without_runs(item.user_properties), *(pair for run in runs for pair in run.as_pairs())]
    report.user_properties = [*item.user_properties]


def _first_of_last_valid(runs: Sequence[RunProperties]) -> int:
    """Return where the valid runs at the end begin. The test has gone on after any other run, or has failed with it."""
    return max((number for number, run in enumerate(runs, 1) if run.verdict != "valid"), default=0)


def _amended(run: RunProperties, failure: OwnCheck, repeated_by: str) -> RunProperties:
    folder = RunFolder(Path(run.store))
    with suppress(HarnessError, OSError):
        summary = folder.summary()
        record = folder.record()
        if summary and record:
            result = Result(folder, folder.history(), summary, record)
            return with_verdict(run, amended(result, [failure], repeated_by).summary)
    return run._replace(verdict="unknown")  # the test has removed the folder
