"""A real node whose state is not what the log says tells it to people."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from pathlib import Path

import pytest

from kingslayer.clusters.systems.coordinator.system import Coordinator
from tests.support.local.local_coordinator import Asking
from tests.support.local.local_node import booted

TASKS = 30


def test_a_node_tells_that_its_state_differs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The bug `order-by-hash` reads another state from the same log after a restart.

    The status and one line in the log name the entry.
    """
    system = Coordinator("", {"bug": "order-by-hash"})
    monkeypatch.setenv("PYTHONHASHSEED", "1")  # the environment may have one seed for both starts
    with booted(system, tmp_path, network=128) as node:  # the fixture `coordinator` has the usual address
        asking = Asking(node)
        for task in range(TASKS):
            asking.done("POST", f"/tasks/{task}")
        assert asking.done("GET", "/status")["differs"] is None
        for _ in range(TASKS):
            asking.done("POST", "/claims", {"worker": "w"})
        asking.close()
        assert node.process is not None
        os.killpg(node.process.pid, signal.SIGKILL)
        node.process.wait()
        monkeypatch.setenv("PYTHONHASHSEED", "2")
        asyncio.run(system.start(node))  # type: ignore[arg-type]
        asyncio.run(system.wait([node], system.ready, "start again", 20))  # type: ignore[list-item]
        asking = Asking(node)
        found = asking.done("GET", "/status")["differs"]
        asking.close()
        log = (tmp_path / "server.log").read_text()
    assert TASKS < found["equal"] < found["index"] <= 2 * TASKS + 1
    lines = re.findall(system.log_patterns["divergence"] + ".*", log)
    assert len(lines) == 1
    assert f"after entry {found['index']} " in lines[0]
