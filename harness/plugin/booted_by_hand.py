"""Keeps the logs of the servers that a test has booted with the fixture `cluster`, and names their crashes.

Such a test is no run, and may crash a server on purpose. So a crash is named, but does not fail the test.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

from kingslayer.api.errors import HarnessError
from kingslayer.harness.plugin.text import near
from kingslayer.harness.run import store as files
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.subjects.cluster.evidence.logs import search
from kingslayer.harness.subjects.cluster.judging.alarms import Alarms
from kingslayer.harness.subjects.cluster.judging.notes import LogNotes
from kingslayer.harness.subjects.cluster.standing import StandingCluster
from kingslayer.text.printable import visible
from kingslayer.text.quoting import file_name

FOLDER: Final = "cluster-logs"
LINE_CHARS_MAX: Final = 200


class BootedByHand:
    """A pytest plugin. It looks at the servers after each test, and before each boot erases their logs."""

    def __init__(self, store: Path) -> None:
        self._store = store
        self._test = ""
        self._saved: list[Path] = []
        self._crashes: list[str] = []
        self._named: set[object] = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add the folder of the logs and the crashes to the report, with which pytest-xdist sends them on."""
        report = yield
        cluster = getattr(item, "funcargs", {}).get("cluster")
        if not isinstance(cluster, StandingCluster) or call.when == "teardown":
            return report
        self._test = item.nodeid
        cluster.before_erasing = lambda: self._leave(cluster)
        if call.when == "setup" and report.passed:
            return report

        self._look(cluster)
        logs = [f"logs: {near(path)}" for path in self._saved]
        if logs:
            report.sections.append(("kingslayer", "\n".join(map(visible, [*self._crashes, *logs]))))
        if self._crashes:
            vars(report)["kingslayer_crashes"] = visible("; ".join([*self._crashes, *logs]))
        self._saved = []
        self._crashes = []
        return report

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Name each crash, whatever the outcome of its test."""
        for reports in terminalreporter.stats.values():
            for report in reports:
                if crashes := getattr(report, "kingslayer_crashes", ""):
                    terminalreporter.write_line(f"CRASH    {visible(report.nodeid)}: {crashes}", red=True)

    def _leave(self, cluster: StandingCluster) -> None:
        self._look(cluster)
        self._named.clear()

    def _look(self, cluster: StandingCluster) -> None:
        if cluster.is_booted_by_hand:
            with suppress(HarnessError, OSError):  # the test may have broken its machines
                cluster.wait(self._save(cluster))

    async def _save(self, cluster: StandingCluster) -> None:
        folder = RunFolder.create(self._store / FOLDER, file_name(self._test))
        self._saved.append(folder.path)
        alarms = Alarms(cluster.system)
        for name, node in cluster.nodes.items():
            for log in cluster.system.logs:
                size = await node.size(log)
                folder.write(f"{name}/{Path(log).name}", await node.read(log, offset=max(0, size - files.LOG_BYTES)))
                found = [alarm async for alarm in search(node, log, size, alarms, LogNotes(alarms, last_start=0))]
                for alarm in [alarm for alarm in found if not (alarm.is_excused or alarm.is_bare)][:1]:
                    self._name((name, log, alarm.at), f"{name} logged {alarm.line[:LINE_CHARS_MAX]!r}")

            for number, end in enumerate(await node.ends()):
                how = f"was killed by signal {-end.code}" if end.code < 0 else f"exited with code {end.code}"
                self._name((name, number), f"the server of {name} {how}")

    def _name(self, identity: object, sentence: str) -> None:
        """Note a crash, unless an earlier test on the same servers has had it."""
        if identity not in self._named:
            self._named.add(identity)
            self._crashes.append(sentence)
