"""Ends a test as the conclusion from its run says."""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

import pytest

from kingslayer.api.errors import AnomalyFound, ContractError, Inconclusive, UsageError
from kingslayer.harness.session.conclusions import Conclusion, Meaning
from kingslayer.history.causes import Cause


class KnownAnomaly(AnomalyFound, pytest.xfail.Exception):  # type: ignore[misc,name-defined]
    """The anomaly of a known bug. A test may catch it like any other. If it does not, pytest reports an xfail."""

    def __init__(self, verdict: str, reason: str) -> None:
        super().__init__(verdict)
        self.msg = reason
        self.pytrace = False

    def __str__(self) -> str:
        return str(self.args[0])


def raise_unless_passed(conclusion: Conclusion, stop_session: Callable[[str], None]) -> None:
    """Raise the exception that stands for a conclusion. Stop the session if a signal has ended the run."""
    __tracebackhide__ = True
    message = conclusion.message
    if conclusion.stop:
        stop_session(conclusion.stop)

    match conclusion.meaning:
        case Meaning.SKIPPED:
            pytest.skip(message)
        case Meaning.KNOWN:
            raise KnownAnomaly(message, conclusion.excuse)
        case Meaning.ANOMALY if conclusion.stop:  # a test that expects AnomalyFound must not go on
            raise pytest.fail.Exception(message) from _anomaly(conclusion)
        case Meaning.ANOMALY:
            raise _anomaly(conclusion)
        case Meaning.INCONCLUSIVE:
            raise Inconclusive(message, cause=conclusion.cause)
        case Meaning.MISTAKE:
            raise UsageError(message) if conclusion.cause is Cause.REFUSED else ContractError(message)
        case Meaning.FAILED:
            pytest.fail(message, pytrace=False)


def raise_worse(failure: BaseException, conclusion: Conclusion | None) -> NoReturn:
    """Raise a timeout, or the exception of an own check. Neither takes the place of an anomaly."""
    __tracebackhide__ = True
    if conclusion is None or conclusion.meaning is not Meaning.ANOMALY:
        raise failure
    first_line = str(failure).partition("\n")[0]
    message = f"{conclusion.message}\n{type(failure).__name__}: {first_line}"
    raise pytest.fail.Exception(message) from _anomaly(conclusion)


def _anomaly(conclusion: Conclusion) -> AnomalyFound:
    anomaly = AnomalyFound(conclusion.message)
    anomaly.is_of_test = conclusion.is_of_test
    return anomaly
