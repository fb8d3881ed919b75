"""Members of a real ZooKeeper leave, are damaged, and come back as new ones."""

from __future__ import annotations

import pytest

from tests.support.real.judged import judged, latest, scheduled, verified

pytestmark = [pytest.mark.soak, pytest.mark.netns]
LEADER = {"target": "leader", "nodes": ["leader"], "otherwise": "n1"}


def test_the_leader_leaves_and_a_damaged_node_is_replaced(tmp_path):
    """Each comes back under a number that nobody had."""
    damage = {"target": "one", "nodes": ["n1"], "how": "flip", "files": "log", "share": 0.5}
    faults = scheduled(
        tmp_path,
        {"kind": "membership", "start_s": 2, "stop_s": 3, "params": LEADER},
        {"kind": "damage", "start_s": 10, "stop_s": 13, "params": damage},
    )
    words = "zookeeper --backend netns --nodes 3 --rate 30 --concurrency 6 --seed 1"
    judged(tmp_path, *words.split(), *faults, limit_s=25, shows=verified(2))
    assert "myid=5" in latest(tmp_path).logs()["n1"]["server.log"]
