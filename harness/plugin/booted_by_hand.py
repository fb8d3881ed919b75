"""Keeps the logs of the servers that a test has booted with the fixture `cluster`, and looks for their crashes.

Such a test is no run, and may stop a server on purpose. So an exit is only named. A crash signal, also of a worker, or
an alarm in a log, such as a panic, fails the test unless it has the mark `expect_anomaly` for it.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from kingslayer.api.errors import AnomalyFound
from kingslayer.harness.bugs.crash_watch import CrashWatch, Seen
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.plugin.expected import advice_for, is_expected
from kingslayer.harness.session.views.messages import near
from kingslayer.text.printable import visible

NAMED_MAX: Final = 10
"""How many crashes a message names. A server may survive thousands of panics."""


class BootedByHand:
    """A pytest plugin. It looks at the servers after each test, and before each boot erases their logs."""

    def __init__(self, store: Path) -> None:
        self._watch = CrashWatch(store)
        self._owner: pytest.Item | None = None
        """The latest test with the fixture. What the servers do later still counts under its marks."""

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, request: pytest.FixtureRequest) -> Generator[None, object, object]:
        """Watch the cluster before any other fixture can boot it."""
        value = yield
        if request.fixturename == "cluster" and isinstance(value, StandingCluster):
            value.before_erasing = lambda: self._watch.leave(value)
        return value

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Note the test whose marks count from now on."""
        if self._owner is None or "cluster" in getattr(item, "fixturenames", ()):
            self._owner = item
            self._watch.test = item.nodeid

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None]:
        """Fail a test whose servers have crashed, however it has ended."""
        __tracebackhide__ = True
        with self._looking_after(item, saves_logs=True):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> Generator[None]:
        """Do the same for a crash in one of its fixtures."""
        __tracebackhide__ = True
        with self._looking_after(item, saves_logs=False):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add the folder of the logs and the crashes to the report, with which pytest-xdist sends them on."""
        report = yield
        if call.when == "setup" and not report.passed:
            self._watch.look(_cluster_of(item), saves_logs=True)

        crashes = [seen.sentence for seen in self._watch.seen[:NAMED_MAX]]
        logs = [f"logs: {near(path)}" for path in self._watch.saved]
        if logs:
            report.sections.append(("kingslayer", "\n".join(map(visible, [*crashes, *logs]))))
        if crashes and call.when == "teardown":
            vars(report)["kingslayer_crashes"] = visible("; ".join([*crashes, *logs]))
        if call.when == "teardown":
            self._watch.saved = []
            self._watch.seen = []
        return report

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Name each crash, whatever the outcome of its test."""
        for reports in terminalreporter.stats.values():
            for report in reports:
                if crashes := getattr(report, "kingslayer_crashes", ""):
                    terminalreporter.write_line(f"CRASH    {visible(report.nodeid)}: {crashes}", red=True)

    @contextmanager
    def _looking_after(self, item: pytest.Item, *, saves_logs: bool) -> Iterator[None]:
        """Raise AnomalyFound after a phase of a test, if there is a crash that has not failed it yet."""
        __tracebackhide__ = True
        try:
            yield
        except pytest.exit.Exception:
            raise
        except (Exception, pytest.skip.Exception, pytest.fail.Exception):
            self._watch.look(_cluster_of(item), saves_logs=saves_logs)
            self._require_no_crash()
            raise
        self._watch.look(_cluster_of(item), saves_logs=saves_logs)
        self._require_no_crash()

    def _require_no_crash(self) -> None:
        __tracebackhide__ = True
        if self._owner is None:  # another plugin has skipped the first test before its set-up came here
            return
        unexpected = {
            seen.anomaly: seen.sentence
            for seen in self._watch.seen
            if seen.anomaly and not is_expected(self._owner, seen.anomaly)
        }
        self._watch.seen = [Seen(seen.sentence) for seen in self._watch.seen]
        if unexpected:
            shown = [*unexpected][:NAMED_MAX]
            lines = [f"{anomaly.kind}: {unexpected[anomaly]}" for anomaly in shown]
            raise AnomalyFound(visible("\n".join([*lines, *advice_for(shown)])))


def _cluster_of(item: pytest.Item) -> StandingCluster | None:
    cluster = (getattr(item, "funcargs", None) or {}).get("cluster")
    return cluster if isinstance(cluster, StandingCluster) else None
