"""Findings that are published: which anomalies fit them, and how the shipped suite reports those."""

import re
import tomllib

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.checkers.every_run.divergence import Divergence
from kingslayer.harness.bugs import published
from kingslayer.harness.bugs.published import Published, explanation, why_unpromised
from kingslayer.harness.cli.findings import triage
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.registry import find_system
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly
from kingslayer.options.config import RunConfig
from kingslayer.reports import html  # noqa: F401 (inner sessions must find numpy loaded)
from tests.checkers.histories import NO_CALL, Did, fault, history, status
from tests.source import ROOT

pytest_plugins = ["pytester"]

ETCD = RunConfig(system="etcd", version="3.5.30", workload="lease")


@pytest.fixture(scope="module")
def paused(tmp_path_factory):
    """A history with one pause of the leader, which begins after the first event and before the last one."""
    config = RunConfig(system="memory", nemesis=("pause",), nodes=1, time_limit_s=2, rate=30)
    return testbeds.run(config, tmp_path_factory.mktemp("store"), has_report=False).history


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
    """A known anomaly needs the kind, the release and the options of an entry, and must come after its fault."""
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
    kinds = {
        kind
        for topic in tomllib.loads((ROOT / "src/kingslayer/history/kinds.toml").read_text()).values()
        for kind in topic
    }
    for each in published.published():
        system = find_system(each.system)
        assert {*each.kinds} <= kinds
        assert {*each.workloads} <= {*workloads.WORKLOADS}
        only_on_conda = ["6.2.5"] if each.system == "redis" else []
        assert {*each.versions} <= {*system.info.versions, *only_on_conda}
        offered = {**system.info.options, **workloads.find("keyspace")({}).options}
        assert all(any(re.fullmatch(value, one) for one in offered[name]) for name, value in each.options.items())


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


def test_the_suites_lock_run_is_dense(pytester):
    """Hot keys give it several times the operations. Time is virtual, so the numbers are the same on each machine."""

    def successes(*more):
        cluster = ("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", "--cluster-time-limit=2")
        said = pytester.runpytest(*cluster, "--cluster-rate=250", "-k", "test_workload and lock", *more).stdout.str()
        return int(re.search(r"VALID .* ([\d,]+) ok", said)[1].replace(",", ""))

    assert successes() > 3 * successes("--cluster-option=hot_keys=0")


def digests():
    """Return the events in which n3 differs from n1 and n2 at 20 s."""
    return [
        Did("digest", None, None, "ok", {"at": 7, "digest": digest}, NO_CALL, 20, f"digest:{node}", node)
        for node, digest in (("n1", "a"), ("n2", "a"), ("n3", "b"))
    ]


def divergence(*parts):
    """Return whether that difference is known for etcd, in a history with these parts."""
    events = history([*parts, *digests()])
    (anomaly,) = Divergence().check(events).anomalies
    return bool(explanation(anomaly, replace(ETCD, options={"settings": "small"}), events))


def installed(node, at):
    return Did("installed", None, None, "ok", 1, NO_CALL, at, f"installed:{node}", node)


def test_a_divergence_is_known_only_after_a_snapshot_and_a_power_failure_of_the_odd_node():
    """Another node's fault or snapshot, and one at another time, do not explain it."""
    power = fault("power", 10, 12, ["n3"])
    assert divergence(power, installed("n3", 9))
    assert not any(
        divergence(power, *each) for each in ([], [installed("n1", 9)], [installed("n3", 2)], [installed("n3", 15)])
    )
    assert not divergence(fault("power", 10, 12, ["n1"]), installed("n1", 9))
    assert not divergence(fault("kill", 10, 12, ["n3"]), installed("n3", 9))


@pytest.mark.parametrize(("apart", "is_known"), [("n1", True), ("n3", False)])
def test_a_partition_hits_the_leader_only_if_that_is_on_the_small_side(apart, is_known):
    """A leader that keeps its majority is not replaced."""
    others = [node for node in ("n1", "n2", "n3") if node != apart]
    value = {"kind": "partition", "unheard": {apart: others, **{node: [apart] for node in others}}}
    cut = [each._replace(value=value, answer=value) for each in fault("partition", 2, 6)]
    roles = [status(node, 0, 1, "leader" if node == "n1" else "follower", 1) for node in ("n1", "n2", "n3")]
    events = history([cut, *roles, Did("keep_alive", "s1", begin=4, end=5)])
    anomaly = Anomaly(
        checker="", kind="denied", summary="", witness=tuple(op.index for op in events.events if op.key == "s1")
    )
    assert bool(explanation(anomaly, ETCD, events)) == is_known


@pytest.mark.parametrize(("renewed_at", "is_known"), [(2.5, True), (1, False)])
def test_the_finding_of_consul_needs_a_renewal_that_returned_late(renewed_at, is_known):
    """A lock that is lost after a timely renewal is another bug."""
    grant = Did("acquire", "l", {"ttl_s": 2}, "ok", {"token": 1, "ttl_s": 2}, 0, 0.1, 0)
    events = history([grant, Did("extend", "l", None, "ok", {"held": True}, 0.9, renewed_at, 0)])
    anomaly = Anomaly(checker="", kind="lost early", summary="", witness=(2, 3), key="l")
    assert bool(explanation(anomaly, RunConfig(system="consul", version="1.8.7", workload="lock"), events)) == is_known


def test_a_session_reads_the_users_known_findings(pytester):
    """`triage` writes them from a failed session. The same bug is then an expected failure, and the next one is not."""
    words = (
        "--cluster=3",
        "--cluster-system=memory",
        "--cluster-seed=1",
        "--cluster-nemesis=none",
        "--cluster-time-limit=2",
    )
    first = (*words, "--cluster-option=bug=txn-own-writes-unseen", "-k", "txn-register")
    pytester.makeini("[pytest]")
    pytester.runpytest(*first).assert_outcomes(failed=1)
    assert CliRunner().invoke(triage, ["--yes", "store/latest-session"], catch_exceptions=False).exit_code == 0
    again = pytester.runpytest(*first)
    assert (again.parseoutcomes()["xfailed"], again.ret) == (2, 0)  # the suite's test, and the case
    pytester.runpytest(*words, "--cluster-option=bug=stale-reads", "-k", "workload[register]").assert_outcomes(failed=1)
    assert pytester.runpytest(*first, "--cluster-known=other.toml").ret == pytest.ExitCode.USAGE_ERROR


def stored(folder, parts, logs):
    """Return the history of some parts as that of a stored run, with these lines in the logs of its nodes."""
    for node, lines in logs.items():
        (folder / "nodes" / node).mkdir(parents=True)
        (folder / "nodes" / node / "server.log").write_text("\n".join(lines))
    return History(history(parts).events, str(folder / "history.jsonl"))


@pytest.mark.parametrize(
    ("changes", "is_known"),
    [
        ({}, True),
        ({"kind": "double grant", "checker": "mutual exclusion"}, True),
        ({"kind": "term went back", "checker": "elections"}, True),
        ({"kind": "late expiry", "checker": "expiry"}, True),
        ({"kind": "late expiry", "checker": "expiry", "was_renamed": False}, False),
        ({"kind": "term went back", "checker": "single leader"}, False),
        ({"kind": "two leaders in one term", "checker": "elections"}, False),
        ({"kind": "never recovered", "checker": "recovery"}, False),
        ({"kind": "stuck", "checker": "liveness"}, False),
        ({"kind": "fatal error", "checker": "log patterns"}, False),
        ({"kind": "panic", "checker": "log patterns"}, False),
        ({"was_renamed": False}, False),
        ({"deleted": "0a"}, False),
        ({"hit": "n2"}, False),
        ({"read_at": 5}, False),
    ],
    ids=str,
)
def test_a_lost_snapshot_explains_only_lost_writes_after_the_loss(tmp_path, changes, is_known):
    """n1 keeps the snapshot 0a in a first power failure, and loses 0b in a second one. Any node may answer wrongly."""
    case = {"kind": "stale read", "checker": "linearizable", "read_at": 20}
    case |= {"was_renamed": True, "deleted": "0b", "hit": "n1"} | changes
    lines = ["applied snapshot", "Running: ", '"saved database snapshot to disk","path":"/snap/0b.snap.db"']
    lines += ["opened snapshot backend"] * case["was_renamed"]
    lines += [
        "applied snapshot",
        "Running: ",
        f'"found orphaned .snap.db file; deleting","path":"{case["deleted"]}.snap.db"',
    ]
    parts = [
        installed("n1", 1),
        fault("power", 2, 3, ["n1"]),
        installed("n1", 9),
        fault("power", 10, 12, [case["hit"]], 1),
    ]
    read = Did("read", "k", begin=case["read_at"], end=case["read_at"] + 1, node="n3")
    events = stored(tmp_path, [*parts, read], {"n1": lines})
    witness = tuple(op.index for op in events.events if op.f == "read")
    anomaly = Anomaly(kind=case["kind"], checker=case["checker"], summary="", witness=witness)
    assert bool(explanation(anomaly, ETCD, events)) == is_known


@pytest.mark.parametrize(
    ("changes", "is_known"),
    [
        ({}, True),
        ({"kind": "two leaders in one term"}, False),
        ({"thread": "CommitProcessor:3"}, False),
        ({"logger": "n1"}, False),
        ({"logger": "n1", "killed": "n1", "cut": "n1"}, False),
        ({"killed": "n1"}, False),
        ({"cut": "n1"}, False),
        ({"kill_at": 15}, False),
        ({"cut_at": 25}, False),
    ],
    ids=str,
)
def test_a_hole_in_the_log_explains_only_the_divergence_of_its_own_server(tmp_path, changes, is_known):
    """The odd server, n3, was killed, then lost power, and logged a mismatch when it loaded its log."""
    case = {"kind": "divergence", "thread": "main", "logger": "n3"}
    case |= {"killed": "n3", "kill_at": 5, "cut": "n3", "cut_at": 10} | changes
    kill = fault("kill", case["kill_at"], case["kill_at"] + 1, [case["killed"]])
    power = fault("power", case["cut_at"], case["cut_at"] + 1, [case["cut"]], 1)
    line = f"[{case['thread']}] ERROR org.apache.zookeeper.server.DataTree - First digest mismatch on txn"
    events = stored(tmp_path, [kill, power, *digests()], {case["logger"]: [line]})
    (anomaly,) = Divergence().check(events).anomalies
    config = RunConfig(system="zookeeper", version="3.9.6")
    assert bool(explanation(replace(anomaly, kind=case["kind"]), config, events)) == is_known
