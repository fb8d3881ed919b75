"""Tasks: one agent each, nothing lost, and nothing done twice."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from kingslayer.addons.team.cli import actions
from kingslayer.addons.team.leaders.leaderships import Leaderships
from kingslayer.addons.team.service.engines import Facets
from kingslayer.addons.team.tasks import working
from kingslayer.addons.team.tasks.board import TaskInfo
from kingslayer.addons.team.tasks.cards import LEASE_S
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import Indefinite, UsageError
from kingslayer.team import UnreachableError
from tests.addons.team.in_memory import agent, linked, play


async def states(team: Team) -> list[str]:
    """Return the state of each task."""
    return [task.state for task in await team.tasks()]


async def only(team: Team) -> TaskInfo:
    """Return the only task."""
    (task,) = await team.tasks()
    return task


def test_two_agents_share_the_tasks() -> None:
    """Each task is done once, by somebody who can do it, and its result is kept."""

    async def scene(facets: Facets) -> None:
        boss, one, two = (agent(facets) for _ in range(3))
        ids = [await boss.add(number, needs=["python"] if number == 3 else []) for number in range(6)]
        assert ids == [f"T-{number}" for number in range(1, 7)]
        done: list[tuple[str, Any]] = []

        async def work(team: Team, can: list[str]) -> None:
            async for task in team.work(can):
                await asyncio.sleep(1)
                done.append((team.me, task.payload))
                task.result = task.payload * 2
            await team.close()

        await asyncio.gather(work(one, ["python", "go"]), work(two, []))
        assert sorted(payload for _, payload in done) == [*range(6)]
        assert (one.me, 3) in done
        assert {name for name, _ in done} == {one.me, two.me}
        tasks = await boss.tasks()
        assert [(task.state, task.result) for task in tasks] == [("completed", 2 * number) for number in range(6)]

    play(scene)


def test_a_slow_agent_keeps_its_task() -> None:
    """A task may take longer than its lease: the library renews the claim."""

    async def scene(facets: Facets) -> None:
        one, two = agent(facets), agent(facets)
        await one.add("think for an hour")
        async for task in one.work():
            for _ in range(20):
                await asyncio.sleep(LEASE_S / 2)
                assert [other async for other in two.work()] == []
            assert not task.lost.is_set()
        assert await states(one) == ["completed"]
        await two.close()

    play(scene)


@pytest.mark.parametrize("is_taken", [False, True], ids=["nobody took it", "somebody took it"])
def test_late_work_counts_unless_somebody_took_the_task(is_taken: bool) -> None:
    """An agent that was cut off for longer than its lease finishes its task all the same, but not that of another."""

    async def scene(facets: Facets) -> None:
        (late, network), other = linked(facets), agent(facets)
        await late.add("x")
        async for task in late.work():
            network.cut()
            await asyncio.sleep(LEASE_S + 1)
            if is_taken:
                taking = other.work()
                theirs = await anext(taking)
                theirs.result = "theirs"
            network.cut(False)
            task.result = "late"
            assert await task.complete() is not is_taken
        if is_taken:
            assert other.me in task.lost_to
            assert await theirs.complete()
        found = await only(other)
        assert (found.state, found.result) == ("completed", "theirs" if is_taken else "late")
        await other.close()

    play(scene)


def test_a_task_that_fails_three_times_stays_failed_until_it_is_retried() -> None:
    """The last failure's text is kept, and a retried task has three tries again."""

    async def scene(facets: Facets) -> None:
        team = agent(facets)
        await team.add("x")
        for tries in (3, 6):
            count = 0
            async for task in team.work():
                count += 1
                assert await task.fail(f"wrong {count}")
            assert count == 3
            found = await only(team)
            assert (found.state, found.failures, found.text) == ("failed", 3, "wrong 3")
            if tries == 3:
                await team.retry("T-1")
                assert await states(team) == ["ready"]
        await team.close()

    play(scene)


def test_an_exception_fails_the_task_and_a_break_gives_it_back() -> None:
    """Whoever leaves the loop early does not keep the task."""

    async def scene(facets: Facets) -> None:
        team = agent(facets)
        await team.add("x")
        async for _ in team.work():
            break
        await team.close()
        assert ((found := await only(team)).state, found.failures) == ("ready", 0)
        team = agent(facets)
        async for _ in team.work():
            await team.close(ValueError("no"))
            break
        assert ((found := await only(team)).state, found.failures, found.text) == ("ready", 1, "ValueError: no")

    play(scene)


def test_a_task_outlasts_the_end_of_its_iterator() -> None:
    """After `aclose`, its agent can still complete it."""

    async def scene(facets: Facets) -> None:
        team = agent(facets)
        await team.add("x")
        task = await anext(tasks := team.work())
        await tasks.aclose()
        await asyncio.sleep(2 * LEASE_S)
        assert await task.complete()

    play(scene)


@pytest.mark.parametrize("is_taken", [False, True], ids=["nobody took it", "somebody took it"])
def test_an_agent_that_is_cut_off_doubts_its_claim(is_taken: bool) -> None:
    """An agent says no before another can begin, and yes again only if none has. A late failure uses up no try."""

    async def scene(facets: Facets) -> None:
        (late, network), other = linked(facets), agent(facets)
        await late.add("x")
        task = await late.claim()
        assert task
        await asyncio.sleep(2 * LEASE_S)
        assert task.is_held()
        network.cut()
        while task.is_held():
            assert await other.claim() is None
            await asyncio.sleep(0.1)
        await asyncio.sleep(LEASE_S)
        assert not is_taken or await other.claim()
        network.cut(False)
        await asyncio.sleep(LEASE_S)
        assert task.is_held() is not is_taken
        assert await task.fail("late") is not is_taken
        assert (await only(other)).failures == (not is_taken)

    play(scene)


def test_an_agent_does_not_wait_for_ever_for_its_service(monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent outlasts outages below the limit, however many, and ends after a longer one."""
    monkeypatch.setattr(working, "OUTAGE_S", 60)

    async def scene(facets: Facets) -> None:
        team, network = linked(facets)
        waiting = asyncio.ensure_future(anext(team.work(wait=True)))
        for is_cut in (False, True, False, True, False):
            network.cut(is_cut)
            await asyncio.sleep(40)
        assert not waiting.done()
        network.cut()
        with pytest.raises(UnreachableError):
            await asyncio.wait_for(waiting, 120)

    play(scene)


def test_a_leader_s_command_is_not_started_again_for_ever(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """After too many failures in a row, the last exit code counts."""
    run = AsyncMock(return_value=7)
    monkeypatch.setattr(actions, "_run_leader", run)
    monkeypatch.setattr(actions, "RESPAWNS_MAX", 3)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))

    async def scene(facets: Facets) -> None:
        assert await actions.lead(agent(facets), "boss", ["false"], [], LEASE_S, 9, respawn=True) == 7

    play(scene)
    assert run.call_count == 3


@pytest.mark.parametrize("outage_s", [10, 20, 120])
@pytest.mark.parametrize("lease_s", [3, LEASE_S])
def test_a_leader_that_is_cut_off_at_its_election_waits_to_lead_again(monkeypatch, tmp_path, lease_s, outage_s):
    """Its lease runs out, or a request fails, before its command has started."""
    run = AsyncMock(return_value=7)
    monkeypatch.setattr(actions, "_run_leader", run)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    leading = Leaderships.leading

    async def scene(facets: Facets) -> None:
        team, network = linked(facets)

        def cut_off_at_first(leaderships, name, epoch):
            if epoch == 1:
                network.cut()
                asyncio.get_running_loop().call_later(outage_s, network.cut, False)
            return leading(leaderships, name, epoch)

        monkeypatch.setattr(Leaderships, "leading", cut_off_at_first)
        assert await actions.lead(team, "boss", ["false"], [], lease_s, 9, respawn=False) == 7

    play(scene)
    assert [call.args[2].epoch for call in run.call_args_list] == [2]


def test_a_cancelled_task_is_taken_from_its_agent(wording) -> None:
    """The agent learns it within a renewal, and its work does not count."""

    async def scene(facets: Facets) -> None:
        team, boss = agent(facets), agent(facets)
        await boss.add("x")
        async for task in team.work():
            await boss.cancel("T-1")
            await asyncio.wait_for(task.lost.wait(), LEASE_S / 2)
            wording(task.lost_to, "cancelled")
        assert await states(boss) == ["cancelled"]
        with wording.raises(UsageError, "T-1", "cancelled"):
            await team.cancel("T-1")
        with wording.raises(UsageError, "T-2"):
            await team.retry("T-2")
        await team.close()

    play(scene)


def test_a_task_is_taken_from_an_agent_that_is_stuck() -> None:
    """An idle agent that may steal gets it after a while, and the other one learns that. Its history tells why."""

    async def scene(facets: Facets) -> None:
        stuck, idle = agent(facets), agent(facets)
        await stuck.add("x", needs=["go"])
        async for task in stuck.work(["go"]):
            for can, steal_s in (["go"], 3600.0), ([], 0.0):
                assert [each async for each in idle.work(can, steal_s=steal_s)] == []
            async for stolen in idle.work(["go"], steal_s=0):
                stolen.result = "done"
            await asyncio.wait_for(task.lost.wait(), LEASE_S)
        found = await only(idle)
        assert (found.agent, found.result) == (idle.me, "done")
        assert [event.what for event in found.events] == ["claimed", "stolen", "claimed", "completed"]
        await idle.add("y")
        async for task in stuck.work():
            await idle.retry("T-2")
            await asyncio.wait_for(task.lost.wait(), LEASE_S)
            break
        assert await states(idle) == ["completed", "ready"]
        await stuck.close()
        await idle.close()

    play(scene)


class Forgetful:
    """A client that loses the answers to some of its requests, and loses others on the way."""

    def __init__(self, facet: Any, numbers: Iterator[int]) -> None:
        self._facet = facet
        self._numbers = numbers

    def __getattr__(self, name: str) -> Any:
        async def call(*args: Any) -> Any:
            if name in ("open", "close", "read", "status", "scan"):
                return await getattr(self._facet, name)(*args)
            number = next(self._numbers)
            if number % 3 == 1:
                raise Indefinite("the request was lost")
            result = await getattr(self._facet, name)(*args)
            if number % 3 == 2:
                raise Indefinite("the answer was lost")
            return result

        return call


def test_unknown_outcomes_are_looked_up() -> None:
    """Two of three changes have an unknown outcome, and yet each task is added once, done once and reported."""

    async def scene(facets: Facets) -> None:
        lossy = {name: [partial(Forgetful, make(), count(1))] for name, (make,) in facets.items()}
        team = agent(lossy)
        for number in range(10):
            await team.add(number)
        done = []
        async for task in team.work():
            await asyncio.sleep(10)
            done.append(task.payload)
        assert done == [*range(10)]
        tasks = await team.tasks()
        assert [task.payload for task in tasks] == [*range(10)]
        assert {task.state for task in tasks} == {"completed"}
        await team.close()

    play(scene)
