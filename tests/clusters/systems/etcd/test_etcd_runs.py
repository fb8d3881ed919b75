"""Whole runs on real etcd: it keeps its promises under faults, and its stale reads are found."""

from __future__ import annotations

import json
import re
from collections import Counter
from datetime import datetime
from pathlib import Path

import pytest

from kingslayer.harness.run.store import RunFolder
from kingslayer.history.op import DIGEST, NEMESIS
from tests.harness.cluster.test_whole_runs import kingslayer
from tests.support.real.judged import judged, latest, under
from tests.support.real.remains import servers_on_host
from tests.wording import gives

pytestmark = pytest.mark.soak

ETCD = ("run", "etcd", "--nemesis", "partition,pause,kill", "--interval", "3", "--seed", "7", "--rate", "200")
AT_FULL_RATE = ("--rate", "500")
UNPAUSED = ("--nemesis", "partition,kill")
"""For what rests on leases: a leader of etcd that was paused for as long as they live takes them away (findings.md)."""


def test_a_correct_system_under_faults_is_valid(tmp_path: Path, backend_name: str) -> None:
    """etcd stays valid under partitions, pauses and kills, all of them verified, and the store holds everything."""
    words = (*ETCD[1:], *AT_FULL_RATE, "--backend", backend_name)
    _, summary = judged(tmp_path, *words, limit_s=12, interval_s=3, ok=500, shows=under("partition", "pause", "kill"))
    assert all(fault["verified"] for fault in summary["faults"])
    folder = latest(tmp_path)
    names = {path.name for path in folder.path.iterdir()}
    assert names == {"run.json", "history.jsonl", "schedule.json", "verdict.json", "report.html", "nodes"}
    assert set(folder.logs(1000)) == {"n1", "n2", "n3", "n4", "n5"}
    assert not servers_on_host(tmp_path)
    again = json.loads(kingslayer(tmp_path, "check", "store/latest", "--json").stdout)
    assert (again["verdict"], again["ops"]) == ("valid", summary["ops"])


@pytest.mark.netns
@pytest.mark.parametrize("variety", ["native", "recipe"])
def test_the_locks_of_etcd_keep_their_promise(tmp_path: Path, variety: str) -> None:
    """Both varieties stay valid under faults, and the record says which one it was, for a replay too."""
    words = (*UNPAUSED, "--workload", "lock", "--facet", f"lock={variety}", "--nodes", "3", "--backend", "netns")
    _, summary = judged(tmp_path, *ETCD[1:], *words, limit_s=8, interval_s=3, ok=50)
    assert (summary["verdict"], summary["engine"]) == ("valid", "certain holds + lifetimes of leases")
    record = latest(tmp_path).record()
    assert record is not None
    assert record.config.facets == {"lock": variety}
    assert f"--facet lock={variety}" in record.config.command()


@pytest.mark.netns
def test_tasks_on_etcd_are_claimed_by_one_and_all_done(tmp_path: Path) -> None:
    """Under faults no promise is broken, claims run out and are taken over, and the drain reaches every task."""

    def shows_all(_: object) -> bool:  # the drain has a time limit
        oks = [op for op in latest(tmp_path).history().events if op.type == "ok" and isinstance(op.process, int)]
        claimed = Counter(op.value["task"] for op in oks if op.f == "claim")
        last = {op.key: op.value["state"] for op in oks if op.f == "status" and op.value is not None}
        ends = {last.get(op.value["id"]) for op in oks if op.f == "submit"}
        return max(claimed.values(), default=0) >= 2 and ends == {"completed", "failed"}

    words = (*UNPAUSED, "--workload", "task-claim", "--nodes", "3", "--backend", "netns", "--seed", "3")
    judged(tmp_path, *ETCD[1:], *words, limit_s=9, interval_s=3, shows=shows_all)


@pytest.mark.netns
def test_the_elections_of_etcd_keep_their_promise(tmp_path: Path) -> None:
    """Under faults nobody is accused, and in the end the nodes' data is compared and found the same."""

    def digests() -> list[object]:
        return [op.value for op in latest(tmp_path).history().events if op.f == DIGEST and op.value][-3:]

    words = (*UNPAUSED, "--workload", "election", "--nodes", "3", "--backend", "netns")
    judged(tmp_path, *ETCD[1:], *words, limit_s=6, interval_s=3, shows=lambda _: len(digests()) == 3)
    assert digests() == digests()[:1] * 3


def test_the_positive_control_is_invalid(tmp_path: Path, backend_name: str) -> None:
    """Serializable reads are found out, with witnesses in the history, and the history checks invalid again."""
    words = ("--backend", backend_name, "--reads", "serializable", *AT_FULL_RATE)
    judged(tmp_path, *ETCD[1:], *words, limit_s=12, verdicts=["invalid"])
    summary = latest(tmp_path).summary()
    assert summary is not None
    events = latest(tmp_path).history().events
    for anomaly in summary.anomalies:
        assert 2 <= len(anomaly.witness) <= 60
        assert {events[index].key for index in anomaly.witness} == {anomaly.key}
    again = kingslayer(tmp_path, "check", "store/latest/history.jsonl", "--model", "cas-register", code=1)
    assert "INVALID" in again.stdout


AIMED = """
[[fault]]
kind = "partition"
at = 2
lasts = 4
params = { shape = "isolate-leader" }

[[fault]]
kind = "pause"
when = "became leader"
delay_ms = 50
lasts = 1
params = { target = "moment" }

[[fault]]
kind = "kill"
when = "log line"
pattern = "this never happens"
until = 5
lasts = 1
params = { target = "moment" }
"""


@pytest.mark.netns
def test_the_new_leader_is_paused_right_after_its_election(tmp_path: Path) -> None:
    """A fault that waits for an election hits the new leader, and a moment that did not come is reported."""
    (tmp_path / "mine.toml").write_text(AIMED)
    words = ("etcd", "--backend", "netns", "--nodes", "3", "--rate", "200", "--nemesis", "mine.toml", "--seed", "1")
    _, summary = judged(tmp_path, *words, limit_s=10, shows=under("partition", "pause"))
    assert any(gives(reason, "kill", "not injected", "this never happens") for reason in summary["reasons"])
    folder = RunFolder(tmp_path / "store/latest")
    history, record = folder.history(), folder.record()
    assert record is not None
    (pause,) = [fault for fault in history.faults if fault.kind == "pause"]
    moment = pause.params["moment"]
    assert pause.params["nodes"] == [moment["node"]]
    log = (folder.path / "nodes" / moment["node"] / "server.log").read_text()
    line = re.search(rf'"ts":"([^"]+)".*became leader at term {moment["term"]}"', log)
    assert line is not None
    elected_ns = datetime.fromisoformat(line[1]).timestamp() * 1e9 - record.epoch_ns
    lag_ms = (pause.inject_ns - elected_ns) / 1e6
    assert lag_ms >= 49, f"injected {lag_ms:.1f} ms after the election"
    assert [op.type for op in history.non_client_events if op.process == NEMESIS and op.f == "await"].count("ok") == 1
