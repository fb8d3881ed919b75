"""etcd on disks that fail: what it promised holds, and the control that flushes nothing shows that we would see it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from kingslayer.history.op import NEMESIS
from tests.support.real.judged import judged, latest, scheduled, verified

pytestmark = [pytest.mark.soak, pytest.mark.netns]

NODES = ["n1", "n2", "n3"]
RUN = ("etcd", "--nodes", "3", "--backend", "netns", "--rate", "200", "--seed", "1")


@pytest.mark.parametrize(("fsync", "verdict"), [("on", "valid"), ("off", "invalid")])
def test_what_was_acknowledged_outlives_the_power_of_all_nodes_where_it_was_flushed(
    tmp_path: Path, fsync: str, verdict: str
) -> None:
    """When all nodes lose their power at once, etcd keeps every acknowledged write, and without fsync it loses some."""
    step = {"kind": "power", "start_s": 4, "stop_s": 4.5, "params": {"target": "all", "nodes": NODES}}
    words = (*RUN, *scheduled(tmp_path, step), "--option", f"fsync={fsync}")
    _, said = judged(tmp_path, *words, limit_s=8, verdicts=[verdict])
    assert said["faults"] == [{"kind": "power", "verified": True}]
    assert ("linearizable" in {anomaly["checker"] for anomaly in said["anomalies"]}) == (fsync == "off")


def test_every_trouble_of_a_disk_is_survived(tmp_path: Path) -> None:
    """Full, read-only and slow disks crash etcd or slow it down, and it keeps its promise; all are measured."""
    steps: list[dict[str, object]] = [
        {"kind": "disk", "start_s": at, "stop_s": at + 2, "params": {"target": "one", "nodes": [node]} | params}
        for at, node, params in (
            (1, "n1", {"trouble": "full"}),
            (4, "n2", {"trouble": "read-only"}),
            (7, "n3", {"trouble": "slow", "hold_ms": 100}),
        )
    ]
    _, said = judged(tmp_path, *RUN, *scheduled(tmp_path, *steps), limit_s=10, shows=verified(3))
    assert (said["verdict"], said["faults"]) == ("valid", [{"kind": "disk", "verified": True}] * 3)


def test_a_damaged_node_is_replaced(tmp_path: Path) -> None:
    """A node in whose log a bit flipped is a new member after the heal, and what its own log says counts as no bug."""
    params = {"target": "one", "nodes": ["n2"], "how": "flip", "files": "log", "share": 0.3}
    step = {"kind": "damage", "start_s": 6, "stop_s": 8, "params": params}
    _, said = judged(tmp_path, *RUN, *scheduled(tmp_path, step), limit_s=14)
    assert (said["verdict"], said["faults"]) == ("valid", [{"kind": "damage", "verified": True}])
    events = [json.loads(line) for line in (latest(tmp_path).path / "history.jsonl").read_text().splitlines()]
    injected, healed = (
        event["value"]["evidence"] for event in events if (event["process"], event["type"]) == (NEMESIS, "ok")
    )
    (damaged,) = injected["damaged"].values()
    assert damaged["bytes"][0] == damaged["bytes"][1]
    assert damaged["sha256"][0] != damaged["sha256"][1]
    assert set(healed["before"]) == {"n2"}
    assert healed["members"] == NODES
