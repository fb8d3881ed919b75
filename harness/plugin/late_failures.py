"""Adds the failure of a test to its valid runs, so that none of them is shown as valid beside the failed test."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive, describe
from kingslayer.harness.plugin.text import RunProperties, runs_of, with_verdict, without_runs
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.own_checks import amended, first_lines
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.config import OwnCheck, OwnFinding


def is_failed_assertion(error: BaseException) -> bool:
    """Return whether an exception says that the test's claim is wrong. pytest-timeout uses the same class."""
    if isinstance(error, pytest.fail.Exception):
        return not (isinstance(error, pytest.xfail.Exception) or str(error).startswith("Timeout"))
    return isinstance(error, AssertionError)


def add_to_runs(item: pytest.Item, report: pytest.TestReport, error: BaseException, repeated_by: str) -> None:
    """Let a test's last runs say how it has failed, unless the verdict of a run is that failure."""
    if isinstance(error, AnomalyFound | Inconclusive):
        return
    if is_failed_assertion(error):
        failure = OwnCheck("", (OwnFinding(first_lines(error)),))
    else:
        failure = OwnCheck("", error=f"after this run, the test raised {describe(error)}")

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
