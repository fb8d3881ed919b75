"""Own faults of a description on real nodes."""

from __future__ import annotations

import pytest

from tests.clusters.systems.described.test_described import kingslayer, write
from tests.nemesis.own.reloading import DESCRIPTION
from tests.support.real.judged import judged, latest, scheduled

pytestmark = [pytest.mark.real, pytest.mark.netns]

SMALL = ("--backend", "netns", "--rate", "60", "--concurrency", "6", "--seed", "1")
RELOAD = """[faults.reload]
do = "POST /reload"
took = { on_node = "test -e reloaded" }
heal = { on_node = "rm -f reloaded" }
"""


def step(kind, node, start_s, stop_s):
    params = {"target": "one", "nodes": [node]}
    return {"kind": kind, "start_s": start_s, "stop_s": stop_s, "params": params}


def test_a_run_injects_a_table_and_a_short_form_by_name(tmp_path):
    """A fault that needs a stopped server gets one, and a tool may run beside a server."""
    tables = """[actions]
reload = "POST /reload"
[faults.lose-cache]
while_stopped = true
do = { on_node = "! python3 -c 'import socket; socket.create_connection((\\"{ip}\\", 7000))' && rm reloaded" }
took = { on_node = "test ! -e reloaded" }
[faults.capture]
shares = ["servers"]
do = { on_node = "sleep 60 > capture 2>&1 & echo $! > capture.pid" }
took = { on_node = "kill -0 $(cat capture.pid)" }
heal = { on_node = "kill $(cat capture.pid)" }
"""
    steps = step("reload", "n2", 0.3, 0.5), step("lose-cache", "n2", 1, 2), step("capture", "n1", 0.2, 2.5)
    system = write(tmp_path, DESCRIPTION + tables)
    run = judged(tmp_path, system, "--nodes", "2", *SMALL, *scheduled(tmp_path, *steps), limit_s=3)
    assert {fault["kind"]: fault["verified"] for fault in run.summary["faults"]} == {
        "reload": False,
        "lose-cache": True,
        "capture": True,
    }


@pytest.mark.parametrize(("effects", "verdict"), [("[]", "invalid"), ('["kills"]', "valid")])
def test_a_server_that_exits_has_crashed_unless_an_effect_says_otherwise(tmp_path, effects, verdict):
    system = write(tmp_path, f'{DESCRIPTION}[faults.exit]\ndo = "POST /exit"\neffects = {effects}')
    faults = scheduled(tmp_path, step("exit", "n2", 0.5, 1.5))
    run = judged(tmp_path, system, "--nodes", "2", *SMALL, *faults, limit_s=2, verdicts=[verdict])
    assert run.summary["verdict"] == verdict


def test_a_reload_during_a_partition_finds_a_bug_and_a_replay_finds_it_again(tmp_path):
    """The stored run names the fault, and has none of its commands."""
    cut = {"kind": "partition", "start_s": 0.5, "stop_s": 2.5, "params": {"shape": "one", "order": ["n2", "n1"]}}
    write(tmp_path, DESCRIPTION + RELOAD)
    faults = scheduled(tmp_path, cut, step("reload", "n2", 1.2, 2.2))
    run = judged(tmp_path, "kingslayer.toml", "--nodes", "2", *SMALL, *faults, limit_s=3, verdicts=["invalid"])
    assert run.summary["verdict"] == "invalid"
    assert [fault["verified"] for fault in run.summary["faults"]] == [True, True]
    stored = (path.read_bytes() for path in latest(tmp_path).path.glob("*.json*"))
    assert not any(b"rm -f" in content for content in stored)

    replay = kingslayer(tmp_path, "replay", "store/latest", "--jobs", "1")
    assert replay.returncode == 1, replay.stdout + replay.stderr
