"""A crash during a boot is an anomaly. A server that was started in the wrong way is an error of the set-up."""

import asyncio
import signal
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kingslayer import ClusterError, check
from kingslayer.api.nodes import ChildCrash, ServerEnd
from kingslayer.api.system_info import SystemInfo
from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.boot_crashes import crashes_in_boot, is_crash
from kingslayer.harness.cluster.configure import configure
from kingslayer.history.causes import Cause
from tests.harness.cluster.test_rider import together
from tests.wording import gives

ASSERTION = "db: log.c:12: append: Assertion `batch > 1' failed."


class Fragile(Coordinator):
    """With the option `batch=1`, which `small` names, n2 logs a line and ends while it boots."""

    info = replace(Coordinator.info, options={**Coordinator.info.options, "batch": ("100", "1")}, small={"batch": "1"})
    line, code = ASSERTION, -6
    default_batch = "100"

    def __init__(self, version="", options=None):
        super().__init__(version, options or {})
        self.batch = (options or {}).get("batch", self.default_batch)

    async def boot(self, nodes):
        await super().boot(nodes)
        if self.batch == "1":
            nodes[1].log(self.line)
            nodes[1].ended(self.code)
            raise ClusterError("n1 has found no peer")


SYSTEM = f"{__name__}:Fragile"


def config(workload="register", **values):
    common = {"backend": "simulated", "nodes": 3, "seed": 1, "nemesis": "kill", "options": {"batch": "1"}}
    return configure(SYSTEM, common | {"workload": workload} | values)


def ends_with(monkeypatch, line, code):
    monkeypatch.setattr(Fragile, "line", line)
    monkeypatch.setattr(Fragile, "code", code)


@pytest.mark.parametrize(
    ("line", "code"),
    [(ASSERTION, -6), ("starting", -11), ("starting", 139), ("panic: runtime error: integer divide by zero", 2)],
)
def test_a_crash_makes_the_run_invalid(tmp_path, monkeypatch, line, code):
    """The anomaly names the node that has crashed, although the boot's error names another."""
    ends_with(monkeypatch, line, code)
    result = testbeds.run(config(), tmp_path)
    (crash,) = result.summary.anomalies
    assert (result.summary.verdict, crash.kind) == ("invalid", "server crashed")
    assert gives(crash.summary, "n2")
    assert line in result.folder.logs()["n2"]["server.log"]
    assert not any(result.summary.evidence.values())
    assert check(result.folder.path, "", None, pytest.fail)[0].anomalies == result.summary.anomalies


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("unknown flag --batch", 2),
        ("panic: open db.conf: no such file or directory", 2),
        ("panic: runtime error: index out of range [1] with length 1", 2),
        ("Traceback (most recent call last):\n  File \"db.py\", line 1, in <module>\nKeyError: 'PORT'", 1),
        ("Traceback (most recent call last):\n  File \"db.py\", line 1, in <module>\nModuleNotFoundError: 'raft'", 1),
        ("FATAL: --data is missing", -6),
        (f"address already in use\n{ASSERTION}", -6),
        ("starting", -4),
        ("starting", -9),
    ],
)
def test_a_wrong_start_accuses_nobody(tmp_path, monkeypatch, line, code):
    ends_with(monkeypatch, line, code)
    with pytest.raises(ClusterError) as raised:
        testbeds.run(config(), tmp_path)
    assert raised.value.cause is Cause.BOOT_FAILED
    assert not [*tmp_path.rglob("verdict.json")]


def test_an_abort_without_a_word_is_a_crash():
    assert is_crash(EndedEvent(time_ns=0, born_ns=0, code=-6, error=""))


def test_each_run_on_a_shared_cluster_has_the_crash(tmp_path):
    results = together(tmp_path, [config("register", nemesis="none"), config("lock", nemesis="none")])
    results.append(testbeds.run(config(beside=("lock",)), tmp_path))
    for result in results:
        assert [anomaly.kind for anomaly in result.summary.anomalies] == ["server crashed"]
        assert ASSERTION in result.folder.logs()["n2"]["server.log"]


def test_a_failed_assertion_of_a_thread_before_an_exit_makes_the_run_invalid(tmp_path, monkeypatch):
    ends_with(monkeypatch, 'Exception in thread "w" java.lang.AssertionError: batch', 1)
    summary = testbeds.run(config(), tmp_path).summary
    assert (summary.verdict, [anomaly.kind for anomaly in summary.anomalies]) == ("invalid", ["failed assertion"])


def lines_of_boot(number, log, **declared):
    """Return the lines that report crashes in a boot whose master exits after its worker has died of a signal."""
    node = AsyncMock(RemoteNode)
    node.state.return_value = "dead"
    node.ends.return_value = [ServerEnd(0, 1, output="worker failed to boot\n")]
    node.child_crashes.return_value = SimpleNamespace(crashes=[ChildCrash(0, "worker", number)])
    node.arrivals.return_value = [(0, 1)]
    node.size.return_value = len(log)
    node.read.return_value = log.encode()
    system = SimpleNamespace(info=SystemInfo(**declared), logs=["server.log"])
    cluster = SimpleNamespace(system=system, services={}, nodes={"n1": node})
    return [crash.value["line"] for crash in asyncio.run(crashes_in_boot(cluster, begin_s=0))]


@pytest.mark.parametrize("log", ["", "starting\n", "worker 7 was terminated by signal 11\n"])
def test_a_worker_that_crashes_in_a_failed_boot_counts_unless_it_is_declared(log):
    assert len(lines_of_boot(signal.SIGSEGV, log)) == 1
    assert not lines_of_boot(signal.SIGSEGV, log, children_may_crash=["worker"])


def test_a_worker_that_was_started_in_the_wrong_way_accuses_nobody():
    assert lines_of_boot(signal.SIGABRT, f"{ASSERTION}\n") == [ASSERTION]
    assert not lines_of_boot(signal.SIGABRT, "FATAL: --data is missing\n")
    assert not lines_of_boot(signal.SIGILL, "")
