"""The fault lag on etcd, and the options of etcd that need a real server: users, and slow watches."""

from __future__ import annotations

import pytest

from tests.support.real.judged import judged, latest, scheduled, verified

pytestmark = [pytest.mark.soak, pytest.mark.netns]
SMALL = ("--nodes", "3", "--backend", "netns", "--rate", "100", "--seed", "1", "--option", "settings=small")
WATCHES = ("--workload", "watch", "--option", "watches=long")


def lag(folder, **params):
    """Return the options for one lag of n2."""
    params = {"target": "one", "nodes": ["n2"], "within_s": 10} | params
    return scheduled(folder, {"kind": "lag", "start_s": 2, "stop_s": 3, "params": params})


def test_a_member_is_killed_while_it_installs_a_snapshot(tmp_path):
    """The member restarts and catches up, with users too. The entries that fill the log disturb no watch."""
    faults = lag(tmp_path, action="kill", pattern="rename .*snap.db")
    judged(tmp_path, "etcd", *SMALL, *WATCHES, "--option", "auth=on", *faults, limit_s=5, shows=verified(1))
    (fault,) = latest(tmp_path).history().faults
    assert fault.params["site"] == "rename of data/member/snap/*.snap.db"
    assert fault.params["evidence"]["entries"] > 600


def test_a_watch_of_an_old_etcd_goes_back_after_a_snapshot(tmp_path):
    """A run reproduces etcd's issue 15271."""
    faults = lag(tmp_path, action="delay")
    _, said = judged(tmp_path, "etcd:3.5.1", *SMALL, *WATCHES, *faults, limit_s=20, verdicts=("invalid",))
    assert {"delivered twice", "before its start"} & {each["kind"] for each in said["anomalies"]}


@pytest.mark.parametrize("workload", ["register", "lock", "election", "task-claim", "lease", "membership", "keyspace"])
def test_clients_log_in_again_after_a_restart(tmp_path, workload):
    """A restarted member has forgotten its tokens."""
    kill = {"kind": "kill", "start_s": 1, "stop_s": 1.2, "params": {"target": "all", "nodes": ["n1"]}}
    words = ("--nodes", "1", "--backend", "netns", "--rate", "50", "--option", "auth=on", "--workload", workload)
    judged(tmp_path, "etcd", *words, *scheduled(tmp_path, kill), limit_s=5, shows=verified(1))
    assert "enabled authentication" in latest(tmp_path).logs()["n1"]["server.log"]


def test_slow_watches_get_every_change(tmp_path):
    """After its stall, a watch goes on with hundreds of changes that were held back."""
    words = ("--nodes", "1", "--backend", "netns", "--nemesis", "none", "--rate", "400", "--workload", "watch")
    judged(tmp_path, "etcd", *words, "--option", "watches=slow", limit_s=7)
    history = latest(tmp_path).history()
    slow = [each for each in history.operations(("watch",)) if each.answer and "stall_s" in each.invocation.value]
    assert max(len(each.answer.value["changes"]) for each in slow) > 100


@pytest.mark.parametrize(
    ("system", "kind", "params"),
    [("coordinator", "lag", {}), ("zookeeper", "crash-point", {"during": "start", "within_s": 0.2})],
)
def test_a_point_is_reached_where_its_work_shows_late_or_not_at_all(tmp_path, system, kind, params):
    """The coordinator catches up with its usual calls, and Java starts slowly."""
    params = {"target": "one", "nodes": ["n2"], "action": "kill"} | params
    faults = scheduled(tmp_path, {"kind": kind, "start_s": 1, "stop_s": 2, "params": params})
    judged(tmp_path, system, *SMALL[:8], *faults, limit_s=8, shows=verified(1))
    assert latest(tmp_path).history().faults[0].params["hits"]
