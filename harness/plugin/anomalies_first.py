"""Lets an anomaly outrank however else a test or a session ends: by a skip, an xfail, a rerun or `pytest.exit`.

A test has caught an anomaly only if it has gone on afterwards. An exception that it raises while it handles the
anomaly, as `finally: pytest.skip()` does, has that anomaly as its context.

Each session loads this module, so it imports little.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final

import pytest

from kingslayer.api.errors import AnomalyFound

_FLAG: Final = "kingslayer_has_anomaly"
"""The attribute of a report that an anomaly has failed. pytest-xdist sends it to its controller."""
_FAILURE: Final[pytest.StashKey[str]] = pytest.StashKey()
"""The message of the anomaly that has failed a test."""


class AnomaliesFirst:
    """The pytest plugin. Its wrapper of reports is the outermost, so that it sees what xfail has made of them."""

    def __init__(self) -> None:
        self._has_anomaly = False

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Fail the report of a phase or a subtest that has ended with an anomaly that no mark covers."""
        report = yield
        ending = call.excinfo.value if call.excinfo else None
        anomaly = next(filter(_must_fail, _chain_of(ending, set())), None)
        if anomaly is not None:
            item.stash[_FAILURE] = str(anomaly)
            is_shown = report.failed and not _is_skip_or_xfail(ending)
            if not is_shown:
                _fail(report, item, anomaly)
            vars(report)[_FLAG] = True
        elif call.when == "setup" and _FAILURE in item.stash:
            _fail(report, item, AnomalyFound(f"{item.stash[_FAILURE]}\nA second try cannot take this back."))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note a failure by an anomaly."""
        self._has_anomaly |= getattr(report, _FLAG, False)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Fail a session with an anomaly, even if a later test has called `pytest.exit` with the code 0."""
        if self._has_anomaly and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED


def _chain_of(error: BaseException | None, seen: set[int]) -> Iterator[BaseException]:
    """Yield an exception, those that it groups, and those during whose handling it was raised."""
    if error is None or id(error) in seen:
        return
    seen.add(id(error))
    yield error
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for other in (*members, error.__cause__, error.__context__):
        yield from _chain_of(other, seen)


def _must_fail(error: BaseException) -> bool:
    """Return whether an exception reports an anomaly that is neither known, nor found by the test itself."""
    return isinstance(error, AnomalyFound) and not (error.is_of_test or _is_skip_or_xfail(error))


def _is_skip_or_xfail(error: BaseException | None) -> bool:
    return isinstance(error, pytest.skip.Exception | pytest.xfail.Exception)


def _fail(report: pytest.TestReport, item: pytest.Item, anomaly: BaseException) -> None:
    """Turn a report into a failure with the message of an anomaly."""
    try:
        raise pytest.fail.Exception(str(anomaly), pytrace=False)
    except pytest.fail.Exception:
        report.longrepr = item.repr_failure(pytest.ExceptionInfo.from_current())
    report.outcome = "failed"
    vars(report).pop("wasxfail", None)
