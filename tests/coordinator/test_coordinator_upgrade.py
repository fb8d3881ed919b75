"""Three nodes go from an earlier release to this one, one at a time, while a team works."""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import sys
import time
from contextlib import ExitStack, suppress

import pytest

from kingslayer.team import UnreachableError, connect
from tests.source import ROOT
from tests.support.local.local_node import LocalNode

RELEASES = {"0.2": "3372335", "0.10": "deba26af"}
"""The first release that can be upgraded node by node, and the last one."""
PHASE_TASKS = 15


class Nodes:
    """Three nodes with short logs, so that each gets snapshots of the other release."""

    def __init__(self, folder, stack):
        self.folder, self.stack, self.running = folder, stack, {}
        self.ip = LocalNode(folder, 128).ip

    def start(self, number, *, is_old):
        """Start a node of one of the releases."""
        members = ",".join(f"{self.ip}:751{each}" for each in (1, 2, 3))
        flags = [f"--node={number}", f"--members={members}", f"--client-port=750{number}", f"--data={number}"]
        environment = os.environ | ({"PYTHONPATH": str(self.folder / "old/src")} if is_old else {})
        with (self.folder / "log").open("ab") as log:
            argv = [sys.executable, "-m", "kingslayer.coordinator.node", *flags, "--entries=20"]
            process = subprocess.Popen(argv, cwd=self.folder, env=environment, stdout=log, stderr=log)
        self.running[number] = self.stack.enter_context(process)
        self.stack.callback(process.kill)


@pytest.mark.soak
@pytest.mark.parametrize("commit", RELEASES.values(), ids=RELEASES)
def test_a_team_works_during_an_upgrade(commit, tmp_path):
    """Each task is completed once, no acknowledged task is lost, and no node's state differs from the leader's."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this clone lacks the commit {commit}")
    (tmp_path / "old").mkdir()
    subprocess.run(["tar", "-x", "-C", tmp_path / "old"], input=archive.stdout, check=True)
    added, completed = [], []

    async def work(address):
        async with connect(address) as team:
            for number in itertools.count():
                with suppress(UnreachableError):
                    added.append(await team.add(number))
                    if (task := await team.claim()) and await task.complete():
                        completed.append(task.id)

    async def progress():
        wanted, end_s = len(completed) + PHASE_TASKS, time.monotonic() + 120
        while len(completed) < wanted:
            assert time.monotonic() < end_s
            await asyncio.sleep(0.1)

    async def upgrade(nodes):
        listed = [f"{nodes.ip}:750{number}" for number in (1, 2, 3)]
        addresses = [f"coordinator://{','.join(listed[at:] + listed[:at])}" for at in range(3)]
        working = [asyncio.create_task(work(address)) for address in addresses]
        for number in (1, 2, 3):
            await progress()
            nodes.running[number].terminate()
            await progress()
            nodes.start(number, is_old=False)
        await progress()
        assert not any(task.done() for task in working)
        for task in working:
            task.cancel()
        await asyncio.wait(working)
        async with connect(addresses[2]) as team:
            return {task.id: task.state for task in await team.tasks()}

    with ExitStack() as stack:
        nodes = Nodes(tmp_path, stack)
        for number in (1, 2, 3):
            nodes.start(number, is_old=True)
        states = asyncio.run(upgrade(nodes))
    assert len({*added}) == len(added)
    assert {*added} <= states.keys()
    assert len({*completed}) == len(completed)
    assert {states[name] for name in completed} == {"completed"}
    log = (tmp_path / "log").read_text()
    assert "wrong state" not in log
    assert "Traceback" not in log
