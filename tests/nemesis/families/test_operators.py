"""What operators do to real servers: upgrades, administration, and settings."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from benchmarks.attacks.known_bugs.rows import read_rows
from kingslayer.harness.run.store import RunFolder
from kingslayer.nemesis.families.admin import ACTIONS
from tests.clusters.systems.etcd.test_etcd_disks import NODES
from tests.support.real.judged import judged, scheduled, verified

pytestmark = [pytest.mark.soak, pytest.mark.netns]


def shows(stored: RunFolder, bug: str) -> bool:
    """Return whether a run has an anomaly with the signature of a published bug."""
    (row,) = (row for row in read_rows() if row.name == bug)
    summary = replace(stored.summary(), store=str(stored.path))
    return row.fits.are_in(SimpleNamespace(config=stored.record().config, summary=summary))


def run(folder: Path, words: str, kind: str, *params: dict[str, Any], bug: str = "") -> list[Any]:
    """Do a run with a fault every second, and return the evidence of the injections and the heals.

    The run is valid, unless it shows `bug`, which is the name of a published one.
    """
    steps = [{"kind": kind, "start_s": at, "stop_s": at + 0.3, "params": each} for at, each in enumerate(params, 2)]
    words += " --nodes 3 --backend netns --rate 100 --seed 1 --option settings=random"
    faults = scheduled(folder, *steps)
    argv, verdicts = [*words.split(), *faults], ("valid", "invalid") if bug else ("valid",)
    _, said = judged(folder, *argv, limit_s=len(steps) + 2, verdicts=verdicts, shows=verified(len(steps)))
    actions = [{"action": each["actions"][0]} if kind == "admin" else {} for each in params]
    assert said["faults"] == [{"kind": kind, "verified": True} | action for action in actions]
    stored = RunFolder(folder / said["store"])
    assert said["verdict"] == "valid" or shows(stored, bug), said
    record = stored.record()
    assert record
    assert record.settings
    if record.config.system == "etcd":  # it logs the settings with which it runs
        assert f'"snapshot-count":{record.settings["snapshot-count"]},' in stored.logs()["n1"]["server.log"]
    events = stored.history().non_client_events
    return [op.value["evidence"] for op in events if (op.process, op.type) == ("nemesis", "ok")]


@pytest.mark.parametrize(
    ("words", "actions"),
    [
        ("etcd --workload watch", ACTIONS),
        ("consul", ["snapshot"]),
        ("nats --concurrency 1", ["move-leader"]),
        ("redis", ["compact", "snapshot"]),
        ("redis:6.2.6", ["compact", "snapshot"]),
    ],
)
def test_the_server_confirms_each_action(tmp_path: Path, words: str, actions: list[str]) -> None:
    """Watches that etcd refuses because of such a compaction are no anomaly."""
    params = [{"target": "one", "nodes": ["n2"], "actions": [action]} for action in actions]
    assert all(run(tmp_path, words, "admin", *params)[::2])


@pytest.mark.parametrize(
    ("kind", "params"),
    [("membership", {}), ("damage", {"how": "stale", "files": "log", "share": 0.5, "age_s": 0.5})],
)
def test_a_node_of_nats_is_replaced_twice(tmp_path: Path, kind: str, params: dict[str, Any]) -> None:
    """A replaced node returns under a new name each time, and no confirmed message is lost."""
    steps = [
        {"kind": kind, "start_s": at, "stop_s": at + 2, "params": {"target": "one", "nodes": ["n2"], **params}}
        for at in (1, 16)
    ]
    words = "nats --nodes 3 --backend netns --workload log --rate 30 --concurrency 3 --seed 1 --option fsync=on"
    _, said = judged(tmp_path, *words.split(), *scheduled(tmp_path, *steps), limit_s=22, shows=verified(2))
    assert (said["verdict"], said["faults"]) == ("valid", [{"kind": kind, "verified": True}] * 2)
    assert "n2-2" in RunFolder(tmp_path / said["store"]).logs()["n2"]["server.log"]


@pytest.mark.parametrize(
    ("system", "new", "last"),
    [
        ("etcd:3.4.23", "3.5.1", "3.5.1"),
        ("etcd:3.5.1", "3.5.16", "3.5.1"),
        ("etcd:3.5.16", "3.5.30", "3.5.16"),
        ("zookeeper:3.8.0", "3.9.3", "3.9.3"),
        ("zookeeper:3.9.3", "3.9.6", "3.9.3"),
        ("nats:2.9.10", "2.10.27", "2.10.27"),
        ("nats:2.10.27", "2.15.1", "2.15.1"),
    ],
)
def test_nodes_go_back_only_between_patch_releases(tmp_path: Path, system: str, new: str, last: str) -> None:
    """Each server names its version after the heal."""
    clients = 1 if system.startswith("nats") else 6  # several would show the known anomalies of NATS
    bug = "zookeeper-4925" if "3.9.3" in (system.partition(":")[2], new) else ""  # restarts in a row can lose data
    evidence = run(tmp_path, f"{system} --concurrency {clients}", "upgrade", *[{"order": NODES}] * 4, bug=bug)
    assert [each["version"] for each in evidence[1::2]] == [new, new, new, last]
