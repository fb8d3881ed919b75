"""Three orchestrators start, and one leads. It stands still for longer than its lease, and then wakes up."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from kingslayer.addons.team.leaders.leader_state import LeaderState
from kingslayer.addons.team.tasks.board import TaskInfo
from kingslayer.addons.team.team import Team
from kingslayer.clusters.agent.processes import descendants, parents
from kingslayer.clusters.systems.coordinator.connection import SECRET
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.clusters.systems.etcd.system import Etcd
from kingslayer.team import connect
from tests.addons.team.shell import PATIENCE_S, Shell
from tests.support.local.local_node import booted
from tests.wording import gives

pytestmark = pytest.mark.real

SERVICES: dict[str, tuple[Any, str]] = {
    "coordinator": (Coordinator, f"coordinator://{SECRET}@{{}}:7400"),
    "etcd": (Etcd, "etcd://{}:2379"),
}
REPEATS = 20
CASES = [
    pytest.param(name, number, marks=pytest.mark.soak if number or name == "etcd" else (), id=f"{name}-{number + 1}")
    for name in SERVICES
    for number in range(REPEATS)
]
LEASE_S = 2
ORCHESTRATOR = """
import asyncio, os
from kingslayer.team import connect

async def main():
    name, epoch = os.environ["KINGSLAYER_LEADS"], int(os.environ["KINGSLAYER_EPOCH"])
    async with connect() as team:
        while True:
            await team.note(name, epoch, str(epoch))
            await asyncio.sleep(0.02)

asyncio.run(main())
"""
"""The work of a leader: it writes its epoch all the time, and takes no care of its lease."""


@pytest.fixture
def shell(service: str, tmp_path: Path) -> Iterator[Shell]:
    """A shell whose commands use a service of their own."""
    system, form = SERVICES[service]
    with booted(system(), tmp_path, network=128) as node:
        shell = Shell(tmp_path)
        shell.environment["KINGSLAYER_TEAM"] = form.format(node.ip)
        yield shell
        shell.close()


class Watcher:
    """Looks at the status all the time. What it shows must never contradict itself."""

    def __init__(self, team: Team) -> None:
        self._team = team
        self._leaders: dict[int, str] = {}
        self.seen = LeaderState("boss")

    async def until(self, condition: Any) -> LeaderState:
        """Look until a condition holds."""
        async with asyncio.timeout(PATIENCE_S):
            while not condition(self.seen):
                before, self.seen = self.seen, await self._team.leader("boss")
                assert self.seen.epoch >= before.epoch
                assert int(self.seen.notes or 0) >= int(before.notes or 0), "a stale leader has written"
                if self.seen.agent:
                    assert self._leaders.setdefault(self.seen.epoch, self.seen.agent) == self.seen.agent
                await asyncio.sleep(0.01)
        return self.seen


@pytest.mark.parametrize(("service", "number"), CASES)
def test_a_stale_orchestrator_ends_itself(shell: Shell, number: int) -> None:
    """Its successor leads at a greater epoch and has its task. The old one writes nothing any more, and ends."""
    (shell.folder / "orchestrator.py").write_text(ORCHESTRATOR)
    shell.run("add", "x", "--lease", str(LEASE_S))
    work = "kingslayer team work --wait -- sleep 100 & exec python orchestrator.py"
    agents = [
        shell.start("lead", "boss", "--lease", str(LEASE_S), "--", "sh", "-c", work, output=f"agent{number}")
        for number in range(3)
    ]
    asyncio.run(_freeze_the_leader(shell, agents))


async def _freeze_the_leader(shell: Shell, agents: list[subprocess.Popen[bytes]]) -> None:
    async with connect(shell.environment["KINGSLAYER_TEAM"]) as team:
        watcher = Watcher(team)
        first = await watcher.until(lambda state: state.notes == "1")
        await _task(team, lambda task: len(task.events) == 1)
        (leader,) = [
            agent for number, agent in enumerate(agents) if "leads boss at epoch 1\n" in shell.read(f"agent{number}")
        ]
        with _frozen([leader.pid, *descendants(leader.pid, parents())]):
            second = await watcher.until(lambda state: state.notes == "2")
            assert second.agent != first.agent
            gone = await watcher.until(lambda state: any("is gone" in event.text for event in state.events))
            assert [event.text for event in gone.events] == [
                f"{first.agent} leads", f"{second.agent} leads", f"{first.agent} is gone",
            ]  # fmt: skip
        await watcher.until(lambda _: leader.poll() is not None)
        assert leader.returncode == 4
        said = "".join(shell.read(f"agent{number}") for number in range(3))
        assert any(gives(line, second.agent, "boss", "epoch 2", "epoch 1") for line in said.splitlines())
        task = await _task(team, lambda task: len({event.by for event in task.events if event.what == "claimed"}) == 2)
        assert any(event.what in ("silent", "given back") for event in task.events)
        last = await team.leader("boss")
        assert (last.agent, last.epoch, last.notes) == (second.agent, 2, "2")


@contextmanager
def _frozen(pids: Sequence[int]) -> Iterator[None]:
    """Stop processes, and let them go on."""
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):  # the first one that wakes may end the others at once
                os.kill(pid, signal.SIGCONT)


async def _task(team: Team, condition: Callable[[TaskInfo], bool]) -> TaskInfo:
    """Return the only task as soon as a condition holds."""
    end_s = time.monotonic() + PATIENCE_S
    while True:
        (task,) = await team.tasks()
        if condition(task):
            return task
        assert time.monotonic() < end_s, task
        await asyncio.sleep(0.05)
