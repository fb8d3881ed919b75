"""Findings that are published: which anomalies fit them, and how the shipped suite reports those."""

import re
import tomllib

import pytest
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.harness.batch.night import published
from kingslayer.harness.batch.night.published import Published, explanation, why_unpromised
from kingslayer.harness.subjects.cluster import session
from kingslayer.harness.subjects.cluster.registry import find_system
from kingslayer.history.verdict import Anomaly
from kingslayer.options.config import RunConfig
from kingslayer.reports import html  # noqa: F401 (inner sessions must find numpy loaded)
from tests.source import ROOT

pytest_plugins = ["pytester"]

ETCD = RunConfig(system="etcd", version="3.5.30", workload="lease")


@pytest.fixture(scope="module")
def paused(tmp_path_factory):
    """A history with one pause of the leader, which begins after the first event and before the last one."""
    config = RunConfig(system="memory", nemesis=("pause",), nodes=1, time_limit_s=2, rate=30)
    return session.run(config, tmp_path_factory.mktemp("store"), has_report=False).history


@pytest.mark.parametrize(
    ("kind", "is_late", "changes", "is_known"),
    [
        ("lost early", True, {}, True),
        ("lost early", False, {}, False),
        ("lost early", True, {"version": "3.6.0"}, False),
        ("lost early", True, {"binary": "./etcd"}, False),
        ("stale read", True, {}, False),
        ("divergence", False, {"options": {"old_reads": "in-writes"}}, True),
        ("divergence", False, {"options": {"old_reads": "alone"}}, False),
        ("stale read", True, {"system": "nats"}, True),
        ("stale read", True, {"system": "nats", "options": {"reads": "direct"}}, False),
        ("lost update", True, {"system": "redis"}, True),
        ("server crashed", True, {"system": "redis"}, False),
    ],
)
def test_only_an_anomaly_with_all_signs_is_known(paused, kind, is_late, changes, is_known):
    """It needs the kind, the release and the options of an entry, and must come after its fault."""
    anomaly = Anomaly(checker="", kind=kind, summary="", witness=(len(paused.events) - 1 if is_late else 0,))
    assert bool(explanation(anomaly, replace(ETCD, **changes), paused)) == is_known


def test_a_promise_depends_on_the_options():
    """NATS survives a power failure only if it flushes."""
    nats = RunConfig(system="nats", version="2.15.1")
    assert why_unpromised(nats, "power")
    assert not why_unpromised(replace(nats, options={"fsync": "on"}), "power")
    assert not why_unpromised(nats, "partition")


def test_the_entries_name_what_exists():
    """A misspelt name would make an entry fit nothing."""
    kinds = {kind for topic in tomllib.loads((ROOT / "reports/kinds.toml").read_text()).values() for kind in topic}
    for each in published.published():
        system = find_system(each.system)
        assert {*each.kinds} <= kinds
        assert {*each.workloads} <= {*workloads.WORKLOADS}
        assert {*each.versions} <= {*system.info.versions}
        offered = {**system.info.options, **workloads.find("keyspace")({}).options}
        assert all(any(re.fullmatch(value, one) for one in offered[name]) for name, value in each.options.items())


@pytest.mark.slow
def test_the_suite_passes_with_a_known_finding(pytester, monkeypatch):
    """Another anomaly fails it, and so does the same one in a test of the user's."""
    entries = [Published(system="memory", note="as everybody knows")]
    monkeypatch.setattr(published, "published", lambda: entries)
    cluster = ("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", "--cluster-time-limit=0.5")
    cluster += ("--cluster-option=bug=stale-reads", "-k", "register and not (txn or scenario)", "-rx")
    result = pytester.runpytest(*cluster)
    assert (result.ret, result.parseoutcomes()["xfailed"]) == (0, 1)
    result.stdout.fnmatch_lines(["KNOWN *report.html", "XFAIL*known*docs findings*as everybody knows*"])
    mine = pytester.makepyfile("def test_register(run_workload): run_workload()")
    assert pytester.runpytest(*cluster).parseoutcomes()["failed"] == 1
    mine.unlink()
    entries[0] = replace(entries[0], kinds=("denied",))
    assert pytester.runpytest(*cluster).parseoutcomes()["failed"] == 1


@pytest.mark.slow
def test_the_suites_lock_run_is_dense(pytester):
    """Hot keys give it several times the operations. Time is virtual, so the numbers are the same on each machine."""

    def successes(*more):
        cluster = ("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", "--cluster-time-limit=2")
        said = pytester.runpytest(*cluster, "--cluster-rate=250", "-k", "lock", *more).stdout.str()
        return int(re.search(r"VALID .* ([\d,]+) ok", said)[1].replace(",", ""))

    assert successes() > 3 * successes("--cluster-option=hot_keys=0")
