"""Keeps the logs of the servers that a test has booted with the fixture `cluster`, and looks for their crashes.

Such a test is no run, and may stop a server on purpose. So an exit is only named. A crash signal, also of a worker, or
an alarm in a log, such as a panic, fails the test unless it has the mark `expect_anomaly` for it.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError
from kingslayer.api.nodes import ServerEnd
from kingslayer.checkers.every_run.log_patterns import KERNEL, LoggedLine
from kingslayer.checkers.every_run.server_ends import BY_SIGNAL, CRASH, CRASH_SIGNALS
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.bugs.bug import AnomalyTraits
from kingslayer.harness.cluster.evidence.child_crashes import ChildCrashes
from kingslayer.harness.cluster.evidence.logs import search
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.notes import LogNotes
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.plugin.expected import advice_for, is_expected
from kingslayer.harness.plugin.text import near
from kingslayer.harness.run import store as files
from kingslayer.harness.run.store import RunFolder
from kingslayer.platforms.signals import Signals
from kingslayer.promises.cluster import NO_CRASH
from kingslayer.text.printable import visible
from kingslayer.text.quoting import file_name

FOLDER: Final = "cluster-logs"
LINE_CHARS_MAX: Final = 200
NAMED_MAX: Final = 10
"""How many crashes a message names. A server may survive thousands of panics."""
_FATAL_SIGNALS: Final = (*CRASH_SIGNALS, Signals.SIGABRT)


class _Seen(NamedTuple):
    """An end of a server or an alarm. `anomaly` is None if it fails no test."""

    sentence: str
    anomaly: AnomalyTraits | None = None


class BootedByHand:
    """A pytest plugin. It looks at the servers after each test, and before each boot erases their logs."""

    def __init__(self, store: Path) -> None:
        self._store = store
        self._owner: pytest.Item | None = None
        """The latest test with the fixture. What the servers do later still counts under its marks."""
        self._saved: list[Path] = []
        self._seen: list[_Seen] = []
        self._named: set[object] = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, request: pytest.FixtureRequest) -> Generator[None, object, object]:
        """Watch the cluster before any other fixture can boot it."""
        value = yield
        if request.fixturename == "cluster" and isinstance(value, StandingCluster):
            value.before_erasing = lambda: self._leave(value)
        return value

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Note the test whose marks count from now on."""
        if self._owner is None or "cluster" in getattr(item, "fixturenames", ()):
            self._owner = item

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
            self._look(_cluster_of(item), saves_logs=True)

        crashes = [seen.sentence for seen in self._seen[:NAMED_MAX]]
        logs = [f"logs: {near(path)}" for path in self._saved]
        if logs:
            report.sections.append(("kingslayer", "\n".join(map(visible, [*crashes, *logs]))))
        if crashes and call.when == "teardown":
            vars(report)["kingslayer_crashes"] = visible("; ".join([*crashes, *logs]))
        if call.when == "teardown":
            self._saved = []
            self._seen = []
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
            self._look(_cluster_of(item), saves_logs=saves_logs)
            self._require_no_crash()
            raise
        self._look(_cluster_of(item), saves_logs=saves_logs)
        self._require_no_crash()

    def _require_no_crash(self) -> None:
        __tracebackhide__ = True
        if self._owner is None:  # another plugin has skipped the first test before its set-up came here
            return
        unexpected = {
            seen.anomaly: seen.sentence
            for seen in self._seen
            if seen.anomaly and not is_expected(self._owner, seen.anomaly)
        }
        self._seen = [_Seen(seen.sentence) for seen in self._seen]
        if unexpected:
            shown = [*unexpected][:NAMED_MAX]
            lines = [f"{anomaly.kind}: {unexpected[anomaly]}" for anomaly in shown]
            raise AnomalyFound(visible("\n".join([*lines, *advice_for(shown)])))

    def _leave(self, cluster: StandingCluster) -> None:
        self._look(cluster, saves_logs=True)
        self._named.clear()

    def _look(self, cluster: StandingCluster | None, *, saves_logs: bool) -> None:
        """Note what is new on the servers. Their logs are also saved if there is something."""
        if cluster is None or not cluster.is_booted_by_hand:
            return
        count_before = len(self._seen)
        for name in cluster.nodes:
            with suppress(HarnessError, OSError):  # the test may have broken this machine
                cluster.wait(self._search(cluster, name))
        if saves_logs or len(self._seen) > count_before:
            with suppress(HarnessError, OSError):
                cluster.wait(self._save(cluster))

    async def _search(self, cluster: StandingCluster, name: str) -> None:
        node = cluster.nodes[name]
        alarms = Alarms(cluster.system)
        # Only the servers on real nodes have children. All times count from now.
        crashes = (await node.child_crashes()).crashes if isinstance(node, RemoteNode) else ()
        children = ChildCrashes(crashes, 0, alarms)

        for log in cluster.system.logs:
            size = await node.size(log)
            ages = await node.arrivals(log) if isinstance(node, RemoteNode) else ()
            found = search(node, log, size, alarms, LogNotes(alarms, last_start=0))
            async for alarm in children.matched(found, log, [(offset, -ago_ns) for offset, ago_ns in ages], size):
                if not (alarm.is_excused or alarm.is_bare):
                    self._note((name, log, alarm.at), _seen_alarm(name, log, alarm))
        for (_, crash), alarm in await children.unlogged(node):
            if not alarm.is_excused:
                self._note((name, crash.name, crash.lived_ns), _seen_alarm(name, KERNEL, alarm))
        for number, end in enumerate(await node.ends()):
            self._note((name, number), _seen_end(name, end, alarms))

    async def _save(self, cluster: StandingCluster) -> None:
        assert self._owner is not None
        folder = RunFolder.create(self._store / FOLDER, file_name(self._owner.nodeid))
        self._saved.append(folder.path)
        for name, node in cluster.nodes.items():
            for log in cluster.system.logs:
                size = await node.size(log)
                folder.write(f"{name}/{Path(log).name}", await node.read(log, offset=max(0, size - files.LOG_BYTES)))

    def _note(self, identity: object, seen: _Seen) -> None:
        """Note a crash, unless an earlier look at the same servers has had it."""
        if identity not in self._named:
            self._named.add(identity)
            self._seen.append(seen)


def _cluster_of(item: pytest.Item) -> StandingCluster | None:
    cluster = (getattr(item, "funcargs", None) or {}).get("cluster")
    return cluster if isinstance(cluster, StandingCluster) else None


def _seen_alarm(node: str, log: str, alarm: Alarm) -> _Seen:
    sentence = f"on {node}, {alarm.line}" if log == KERNEL else f"{node} logged {alarm.line[:LINE_CHARS_MAX]!r}"
    if alarm.shortage:  # the machine is to blame, as for a full disk
        return _Seen(sentence)
    crash = msgspec.convert(alarm.value(log), LoggedLine).crash
    return _Seen(sentence, AnomalyTraits(NO_CRASH.name, alarm.pattern, crash=crash, place=alarm.place))


def _seen_end(node: str, end: ServerEnd, alarms: Alarms) -> _Seen:
    sentence = f"the server of {node} {how_ended(end.code)}"
    explained = alarms.explain(end, time_ns=0)
    is_fatal_signal = -end.code in _FATAL_SIGNALS or end.code - BY_SIGNAL in _FATAL_SIGNALS
    # The alarm before an end is judged in its place.
    if not is_fatal_signal or explained.is_excused or explained.alarm:
        return _Seen(sentence)
    return _Seen(sentence, AnomalyTraits(NO_CRASH.name, CRASH, crash=explained.crash))
