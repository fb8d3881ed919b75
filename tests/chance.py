"""Tells bad luck from a failure. It is also a plugin of pytest, which notes the bad luck of each test in its report.

A run in real time may miss a planted race, or have too few operations. In the gate that fails the test, like any other
error. `make soak` counts it in a rate: see tests/rates.py.
"""

from __future__ import annotations

from collections.abc import Generator

import pytest

from kingslayer import AnomalyFound, Cause, Inconclusive

PROPERTY = "bad luck"
MISSED = "race-missed"
CAUSES = (Cause.TOO_FEW_OPERATIONS, Cause.FAULT_MISSED, Cause.UNDECIDED)
"""Why a correct harness may be unable to judge a run. Every other cause is an error."""


class Unlucky(AssertionError):
    """A run accused nobody and had no error, but did not show what its test needs."""

    def __init__(self, message: str, why: str = MISSED) -> None:
        super().__init__(message)
        self.why = why


def bad_luck(raised: pytest.ExceptionInfo[BaseException]) -> str:
    """Return the kind of bad luck that ended a test; "" if it was a failure."""
    error = raised.value
    if isinstance(error, Unlucky):
        return str(error.why)  # xdist cannot send a Cause
    if isinstance(error, Inconclusive):
        return str(error.cause) if error.cause in CAUSES else ""
    if isinstance(error, pytest.fail.Exception):  # `pytest.raises(AnomalyFound)` around a valid run
        expected = (getattr(entry.locals.get("self"), "expected_exceptions", ()) for entry in raised.traceback)
        return MISSED if (AnomalyFound,) in expected else ""
    return ""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Note bad luck as a property of the test."""
    if call.excinfo and (why := bad_luck(call.excinfo)):
        item.user_properties.append((PROPERTY, why))
    return (yield)
