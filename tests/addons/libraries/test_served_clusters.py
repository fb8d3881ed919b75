"""A library whose server is a cluster of a shipped system."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.addons.libraries.shared.variation import VARIATION
from kingslayer.harness.run.store import RunFolder
from tests.support.real.backends import MOSTLY_NETNS

pytestmark = pytest.mark.real

SCRIPT = """
import random, sys
from kingslayer import Server, Workers
from kingslayer.clusters.systems.coordinator.lock import CoordinatorLock

class Lock:
    def __init__(self, worker, address):
        assert len({*address.nodes}) == 3
        self.client, self.is_open = CoordinatorLock(random.choice(address.nodes)), False

    async def acquire(self):
        if not self.is_open:
            await self.client.open()
        self.is_open, self.grant = True, await self.client.try_acquire("key", 0.6)
        return True

    async def release(self):
        return await self.client.release(self.grant)

server = Server(system="coordinator", backend=sys.argv[1])
Workers(Lock, server=server, faults="all", timeout=0.5, checks_owner=True).check_lock()
"""
NODES = ["n1", "n2", "n3"]
STEPS = [
    {"kind": "reset", "params": {"target": "all", "nodes": ["w1", "w2"]}},
    {"kind": "partition-server", "params": {"nodes": NODES, "params": {"shape": "isolate-leader", "order": NODES}}},
    {"kind": "kill-server", "params": {"target": "leader", "nodes": ["leader"], "otherwise": "n1"}},
]


@MOSTLY_NETNS
def test_a_correct_lock_is_valid_through_a_failover(backend_name, tmp_path):
    """Each worker reaches all nodes through its relay. The faults of the server find the leader, and logs are kept."""
    steps = [{"fault": at, "start_s": at / 2 + 0.3, "stop_s": at / 2 + 0.6, **step} for at, step in enumerate(STEPS)]
    (tmp_path / "script.py").write_text(SCRIPT)
    (tmp_path / "faults.json").write_text(json.dumps({"steps": steps}))
    variation = {"check": "Lock-lock", "seed": 1, "count": 2, "time_limit": 2, "schedule": "faults.json"}
    environment = os.environ | {VARIATION: json.dumps(variation), "PYTEST_CURRENT_TEST": ""}
    command = [sys.executable, "script.py", backend_name]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    folder = RunFolder(tmp_path / "store/latest")
    reset, partition, kill = folder.history().faults
    assert [each.verified for each in (reset, partition, kill)] == [True] * 3
    assert partition.params["unheard"]
    assert kill.params["nodes"] in [[name] for name in NODES]
    assert sorted(path.parent.name for path in Path(folder.path).glob("nodes/*/server.log")) == NODES
