"""The team's library on real services: the same story on each."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kingslayer.addons.team.team import Team
from kingslayer.api.protocols import System
from kingslayer.clusters.systems.coordinator.connection import SECRET
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.clusters.systems.etcd.system import Etcd
from kingslayer.team import connect
from tests.support.local.local_node import booted

SERVICES: dict[str, tuple[Callable[[], System], str]] = {
    "coordinator": (Coordinator, f"coordinator://{SECRET}@{{}}:7400"),
    "etcd": (Etcd, "etcd://{}:2379"),
}


@pytest.fixture(params=SERVICES)
def address(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[str]:
    """The address of a service that nobody else uses."""
    system, form = SERVICES[request.param]
    with booted(system(), tmp_path, network=128) as node:
        yield form.format(node.ip)


def test_a_team_works(address: str) -> None:
    """Tasks are shared, kept beyond their lease, failed, retried and cancelled, and one agent leads after the other."""

    async def share(team: Team) -> None:
        async for task in team.work():
            await asyncio.sleep(0.05)
            task.result = [team.me, task.payload]

    async def fail(team: Team, text: str) -> None:
        async for task in team.work():
            assert await task.fail(text)

    async def lead(team: Team, epochs: list[int]) -> None:
        async with team.lead("boss", 2) as leadership:
            await asyncio.sleep(0.5)
            assert leadership.is_leader()
            leader = await team.leader("boss")
            assert (leader.agent, leader.epoch) == (team.me, leadership.epoch)
            epochs.append(leadership.epoch)

    async def story() -> None:
        async with connect(address) as one, connect(address) as two:
            for number in range(6):
                await one.add(number)
            await asyncio.gather(share(one), share(two))
            tasks = await two.tasks()
            assert [task.result for task in tasks] == [[task.agent, number] for number, task in enumerate(tasks)]
            assert {task.agent for task in tasks} == {one.me, two.me}
            await two.add("slow", lease_s=2)
            async for _ in one.work():
                await asyncio.sleep(3)
                assert [each async for each in two.work()] == []
            await two.add("bad")
            await fail(one, "no")
            await two.retry("T-8")
            await two.cancel("T-8")
            assert [task.state for task in await one.tasks()] == [*["completed"] * 7, "cancelled"]
            epochs: list[int] = []
            await asyncio.gather(lead(one, epochs), lead(two, epochs))
            assert epochs[0] < epochs[1]
            status = await one.status()
            assert [(leader.name, leader.agent) for leader in status.leaders] == [("boss", None)]
            assert {agent.name for agent in status.agents} == {one.me, two.me}
            async with connect(address, project="default-2") as other:
                await other.edit(await other.add("first"), after=[await other.add("second")])
                await other.complete("T-2")
            assert await one.projects() == {
                "default": {"completed": 7, "cancelled": 1},
                "default-2": {"completed": 1, "ready": 1},
            }

    asyncio.run(story())
