"""A plugin that measures the CPU time of each test, with that of its child processes, and can record it."""

from __future__ import annotations

import fcntl
import json
import os
import time
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path

import pytest

from tests import inner
from tests.costs import CHEAP_S, FILE, cost_of

RECORDED_S = 0.02
"""A cheaper test gets no entry."""
COSTLY_FIXTURE_S = 0.3

_spent_s = 0.0
_shared_fixtures_s: dict[str, float] = {}


def cpu_s_of(pid: int) -> float:
    """Return the CPU time of a process, with that of its children that have ended; 0 without Linux's /proc."""
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
    return 0.0


def cpu_s() -> float:
    """Return the CPU time of this process, and of the commands that its tests have run."""
    times = os.times()
    forker = inner.FORKER._process
    return time.process_time() + times.children_user + times.children_system + (cpu_s_of(forker.pid) if forker else 0)


def pytest_configure(config):
    """Let the controller gather what the workers measure."""
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Account(config), "account of costs")


def pytest_collection_finish():
    """Charge no test for the collection."""
    global _spent_s
    _spent_s = cpu_s()


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef):
    """Measure a fixture that several tests share, so that the first of them need not pay for all."""
    global _spent_s
    if fixturedef.scope == "function":
        return (yield)
    before_s = cpu_s()
    try:
        return (yield)
    finally:
        _shared_fixtures_s[fixturedef.argname] = cpu_s() - before_s
        _spent_s += _shared_fixtures_s[fixturedef.argname]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Attach the times to the report, which xdist sends to the controller."""
    global _spent_s
    report = yield
    before_s, _spent_s = _spent_s, cpu_s()
    report.cpu_s = max(_spent_s - before_s, 0)
    used = getattr(item, "fixturenames", ())  # a case file has none
    fixtures = [name for name in used if _shared_fixtures_s.get(name, 0) >= COSTLY_FIXTURE_S]
    report.shared_s = sum(_shared_fixtures_s[name] for name in fixtures)
    return report


class Account:
    """The times of this session's tests."""

    def __init__(self, config):
        self._config = config
        self._cpu_s = Counter()
        self._wall_s = Counter()
        self._shared_s = defaultdict(dict)

    def pytest_runtest_logreport(self, report):
        self._cpu_s[report.nodeid] += getattr(report, "cpu_s", 0.0)
        self._wall_s[report.nodeid] += report.duration
        if getattr(report, "shared_s", 0.0):
            self._shared_s[report.fspath][report.nodeid] = report.shared_s

    def pytest_sessionfinish(self):
        for tests in self._shared_s.values():
            for test, shared_s in tests.items():
                # Each could be the only one to run, so none of them is cheap.
                self._cpu_s[test] += max(shared_s / len(tests), CHEAP_S)
        if self._config.getoption("record_costs"):
            self._record(self._config.rootpath)

    def pytest_terminal_summary(self, terminalreporter):
        if count := self._config.getoption("costs"):
            by_file = Counter()
            for test, seconds in self._cpu_s.items():
                by_file[test.partition("::")[0]] += seconds
            terminalreporter.section(f"{by_file.total():.0f} CPU seconds in tests; the most expensive files")
            for name, seconds in by_file.most_common(count):
                terminalreporter.line(f"{seconds:6.1f}  {name}")

    def _record(self, root):
        """Renew the entries of the tests that ran, and drop those of tests that are gone."""
        with (root / FILE).open("r+", encoding="utf-8") as stored:
            fcntl.flock(stored, fcntl.LOCK_EX)  # the parts of `make costs` run side by side
            files = json.load(stored)
            for test, seconds in self._cpu_s.items():
                file, _, name = test.partition("::")
                files.setdefault(file, {})[name] = [round(seconds, 2), round(self._wall_s[test], 2)]

            tables = []
            for file, tests in sorted(files.items()):
                source = (root / file).read_text(encoding="utf-8") if (root / file).exists() else ""
                rows = [
                    f"    {json.dumps(name)}: {times}"
                    for name, times in sorted(tests.items())
                    if cost_of(*times) >= RECORDED_S and name.partition("[")[0].partition("::")[0] in source
                ]
                if rows:
                    tables.append(f'  "{file}": {{\n' + ",\n".join(rows) + "\n  }")
            stored.seek(0)
            stored.truncate()
            stored.write("{\n" + ",\n".join(tables) + "\n}\n")
