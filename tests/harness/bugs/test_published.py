"""A published bug covers the anomalies of its cause, and none that only look like them."""

import pytest

from kingslayer import History, RunConfig
from kingslayer.harness.bugs.published import matching
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly

ETCD = RunConfig(system="etcd", version="3.5.30")
TIMED_OUT = (
    '{"level":"warn","msg":"failed to revoke lease","lease-id":"6d70","error":"etcdserver: request timed out"}\n'
)
NOT_FOUND = TIMED_OUT.replace("etcdserver: request timed out", "lease not found")
STARTED = '{"level":"info","msg":"Running: ","args":["etcd"]}\n'
REMOVED = '{"level":"warn","msg":"data-dir used by this member must be removed"}\n'
NIL = "panic: runtime error: invalid memory address or nil pointer dereference"
BUCKET = "bbolt.(*Tx).Bucket"
IN_READ = f"""{NIL}
[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0xbd4176]

goroutine 13171 [running]:
go.etcd.io/bbolt.(*Tx).Bucket(...)
\tgo.etcd.io/bbolt/tx.go:112
go.etcd.io/etcd/server/mvcc/backend.(*baseReadTx).UnsafeRange(0x24826419a690, 0x0)
\tgo.etcd.io/etcd/server/mvcc/backend/read_tx.go:102 +0x236
"""


def bug_of(folder, fault, seen_s, logs, **anomaly):
    """Return the published bug of an anomaly on n1. n1 leads, and the fault lasts from 1 s to 4 s."""
    for node, text in logs.items():
        (folder / "nodes" / node).mkdir(parents=True)
        (folder / "nodes" / node / "server.log").write_text(text)

    status = {"role": "leader", "term": 1, "leader": "n1"}
    calls = [(0, "status:n1", "status", "n1", None, status), (1, "nemesis", "inject", None, 0, fault)]
    calls += [(4, "nemesis", "heal", None, 0, fault), (seen_s, 0, "acquire", "n1", "l0", {})]
    rows = [(at * 10**9, process, kind, *rest) for at, process, *rest in calls for kind in ("invoke", "ok")]
    history = History([Op(index, *row) for index, row in enumerate(rows)], source=str(folder / "history.jsonl"))

    bug = matching(Anomaly(checker="", summary="", witness=(6, 7), **anomaly), ETCD, history)
    return bug and bug.name


def cut(node):
    return {"kind": "partition", "nodes": [node]}


def test_a_lease_that_a_former_leader_revokes_from_its_queue_is_known(tmp_path):
    assert bug_of(tmp_path, cut("n1"), 10, {"n1": TIMED_OUT * 16}, kind="lost early") == "etcd-queued-revocations"


@pytest.mark.parametrize(
    ("fault", "seen_s", "logs"),
    [
        pytest.param(cut("n1"), 10, {"n1": TIMED_OUT * 15}, id="nothing was queued"),
        pytest.param(cut("n1"), 10, {"n1": (TIMED_OUT * 8 + STARTED * 100) * 2}, id="two small batches"),
        pytest.param(cut("n1"), 10, {"n1": NOT_FOUND * 16}, id="another error"),
        pytest.param(cut("n1"), 10, {"n1": STARTED, "n2": TIMED_OUT * 16}, id="the queue of another member"),
        pytest.param(cut("n2"), 10, {"n2": TIMED_OUT * 16}, id="a follower was cut off"),
        pytest.param(cut("n1"), 5, {"n1": TIMED_OUT * 16}, id="before the queue can move"),
        pytest.param(cut("n1"), 30, {"n1": TIMED_OUT * 16}, id="long afterwards"),
        pytest.param({"kind": "kill", "nodes": ["n1"]}, 10, {"n1": TIMED_OUT * 16}, id="a kill"),
    ],
)
def test_a_lease_that_ends_for_another_reason_is_new(fault, seen_s, logs, tmp_path):
    assert bug_of(tmp_path, fault, seen_s, logs, kind="lost early") is None


@pytest.mark.parametrize(
    ("logs", "place", "bug"),
    [
        pytest.param({"n1": REMOVED + IN_READ}, BUCKET, "etcd-read-after-close", id="a read after the removal"),
        pytest.param({"n1": STARTED + IN_READ}, BUCKET, None, id="no removal"),
        pytest.param({"n1": REMOVED + STARTED + IN_READ}, BUCKET, None, id="the next process"),
        pytest.param({"n1": REMOVED + IN_READ.replace("baseReadTx", "batchTx")}, BUCKET, None, id="a write"),
        pytest.param({"n1": IN_READ, "n2": REMOVED + IN_READ}, BUCKET, None, id="another member was removed"),
        pytest.param({"n1": REMOVED + IN_READ}, "lease.(*lessor).Renew", None, id="a second panic elsewhere"),
    ],
)
def test_a_panic_in_bbolt_is_known_only_in_a_read_of_a_removed_member(logs, place, bug, tmp_path):
    removal = {"kind": "membership", "nodes": ["n1"]}
    assert bug_of(tmp_path, removal, 5, logs, kind="panic", logged=NIL, place=place) == bug
