"""Leadership: one leader at a time, who stops before another one can lead."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from unittest.mock import patch

import pytest

from kingslayer.addons.team.leaders.leader_state import best
from kingslayer.addons.team.leaders.leading import Leading, SteppedDownError
from kingslayer.addons.team.leases.keeping import LeaseLostError
from kingslayer.addons.team.leases.roster import Agent
from kingslayer.addons.team.service.engines import Facets
from kingslayer.addons.team.tasks.cards import LEASE_S
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import UsageError
from tests.addons.team.in_memory import Link, agent, linked, play


def test_agents_lead_one_after_the_other() -> None:
    """A leader that ends its work is followed at once, at a greater epoch. The status tells who leads."""

    async def scene(facets: Facets) -> None:
        busy: list[str] = []
        epochs: list[int] = []

        async def lead(team: Team) -> None:
            async with team.lead("dispatcher") as leadership:
                assert leadership.is_leader()
                busy.append(team.me)
                assert len(busy) == 1
                await asyncio.sleep(3 * LEASE_S)
                leader = await team.leader("dispatcher")
                assert leader.since_s is not None
                assert (leader.agent, leader.epoch) == (team.me, leadership.epoch)
                epochs.append(leadership.epoch)
                busy.remove(team.me)
            await team.close()

        await asyncio.gather(*(lead(agent(facets)) for _ in range(3)))
        assert epochs == sorted(set(epochs))
        assert len(epochs) == 3
        assert asyncio.get_running_loop().time() < 1000 + 10 * LEASE_S
        watcher = agent(facets)
        (state,) = (await watcher.status()).leaders
        assert (state.agent, state.epoch) == (None, epochs[-1])
        await watcher.close()

    play(scene)


def test_a_leader_that_is_cut_off_stops_before_another_one_leads(wording) -> None:
    """Its work is cancelled, and has time to stop."""

    async def scene(facets: Facets) -> None:
        link = Link(facets["leases"][0]())
        first, second = agent({**facets, "leases": [lambda: link]}), agent(facets)
        stopped_s = 0.0
        now_s = asyncio.get_running_loop().time

        async def lead() -> None:
            nonlocal stopped_s
            async with first.lead("x"):
                link.is_cut = True
                try:
                    await asyncio.sleep(1000)
                finally:
                    await asyncio.sleep(2)  # it stops politely
                    stopped_s = now_s()

        leading = asyncio.create_task(lead())
        while not link.is_cut:
            await asyncio.sleep(0.1)
        async with second.lead("x"):
            assert 0 < stopped_s < now_s()
            with wording.raises(LeaseLostError, "x"):
                await leading
        await first.close()
        await second.close()

    play(scene)


def test_a_machine_that_slept_does_not_lead() -> None:
    """Timers stand still while a machine sleeps, and its clock does not: it stops as soon as it wakes up."""

    async def scene(facets: Facets) -> None:
        now_s = asyncio.get_running_loop().time
        slept_s = woke_s = 0.0
        link = Link(facets["leases"][0]())
        team = Team({**facets, "leases": [lambda: link]}, now_s=lambda: now_s() + slept_s)

        async def lead() -> None:
            nonlocal slept_s, woke_s
            async with team.lead("x") as leadership:
                await asyncio.sleep(1)
                assert leadership.is_leader()
                link.is_cut, slept_s, woke_s = True, 3600.0, now_s()
                assert not leadership.is_leader()
                await asyncio.sleep(1000)

        with pytest.raises(LeaseLostError):
            await lead()
        assert now_s() < woke_s + 0.2
        await team.close()

    play(scene)


def test_errors_of_the_work_come_through() -> None:
    """Only the end of the leadership is a LeaseLostError, and every error ends the leadership."""

    async def scene(facets: Facets) -> None:
        team = agent(facets)
        for error in (ValueError, TimeoutError):
            with pytest.raises(error):
                async with team.lead("x"):
                    raise error
            assert (await team.leader("x")).agent is None
        await team.close()

    play(scene)


def test_a_stale_leader_writes_nothing(wording) -> None:
    """Whoever wakes up after its lease finds the notes and the history closed, and its successor has read its notes."""

    async def scene(facets: Facets) -> None:
        link = Link(facets["leases"][0]())
        old, new = agent({**facets, "leases": [lambda: link]}), agent(facets)
        reigns: list[Leading] = []

        async def lead() -> None:
            async with old.lead("x") as leadership:
                reigns.append(leadership)
                await leadership.note("ask Ann about T-3")
                link.is_cut = True
                await asyncio.sleep(1000)

        with pytest.raises(LeaseLostError):
            await lead()
        (leadership,) = reigns
        async with new.lead("x") as successor:
            assert (successor.epoch, successor.notes) == (leadership.epoch + 1, "ask Ann about T-3")
            for write in (leadership.note, leadership.tell):
                with wording.raises(LeaseLostError, new.me, "x", "epoch 2", "epoch 1"):
                    await write("I am still here")
            state = await new.leader("x")
            assert state.notes == "ask Ann about T-3"
            assert [event.text for event in state.events] == [f"{old.me} leads", f"{new.me} leads"]
        await old.close()
        await new.close()

    play(scene)


def test_the_best_candidate_leads_on_request(wording) -> None:
    """A leader makes way for one that can do what is needed, and goes on if there is none."""

    async def scene(facets: Facets) -> None:
        first, expert, boss = (agent(facets) for _ in range(3))
        led: list[str] = []

        async def lead(team: Team, *can: str) -> None:
            async with team.lead("x", can=can):
                led.append(team.me)
                await asyncio.sleep(1000)

        leading = asyncio.create_task(lead(first))
        while not led:
            await asyncio.sleep(0.1)
        waiting = asyncio.create_task(lead(expert, "rust"))
        await asyncio.sleep(1)
        await boss.elect("x", "too slow", ["haskell"])
        await asyncio.sleep(LEASE_S)
        assert led == [first.me]
        await boss.elect("x", "the parser is in Rust", ["rust"])
        with wording.raises(SteppedDownError, first.me, expert.me, "the parser is in Rust"):
            await leading
        await asyncio.sleep(1)
        assert led == [first.me, expert.me]
        assert (await boss.leader("x")).agent == expert.me
        waiting.cancel()
        with wording.raises(UsageError, "y"):
            await boss.elect("y", "why not")
        for team in (first, expert, boss):
            await team.close()

    play(scene)


def test_the_leader_tells_whose_tasks_are_free_again(wording) -> None:
    """An agent that dies is noticed, and the history of its task says so, too."""

    async def scene(facets: Facets) -> None:
        dying, network = linked(facets)
        leader, other = agent(facets), agent(facets)
        await leader.add("x")
        async with leader.lead("x"):
            async for _ in dying.work():
                await asyncio.sleep(1)
                network.cut()
                await asyncio.sleep(2 * LEASE_S)
                events = (await leader.leader("x")).events
                wording([event.text for event in events][1:], dying.me, "T-1")
                async for _ in other.work():
                    pass
                (task,) = await leader.tasks()
                history = [(event.what, event.by) for event in task.events]
                assert history == [
                    ("claimed", dying.me), ("silent", dying.me), ("claimed", other.me), ("completed", other.me),
                ]  # fmt: skip
                network.cut(False)
                break
        for team in (dying, leader, other):
            await team.close()

    play(scene)


def test_the_best_candidate() -> None:
    """What it can do counts first, then how busy its machine is, then who came first."""
    old, idle, busy = Agent("a", 1), Agent("b", 2, load=0.4), Agent("c", 3, load=2.5, can=("rust", "go"))
    assert best([], []) is None
    assert best([busy, idle, old], []) == "a"
    assert best([busy, idle], ["zig"]) == "b"
    assert best([busy, idle, old], ["rust"]) == "c"


@pytest.mark.parametrize(("host", "makes_way"), [("same", False), ("other", True)])
def test_a_busy_leader_makes_way_only_for_another_machine(host: str, makes_way: bool) -> None:
    """The load rises all the time, so what the other candidate has told of it is always less."""

    async def scene(facets: Facets) -> None:
        now_s, start_s = asyncio.get_running_loop().time, asyncio.get_running_loop().time()
        with patch("kingslayer.addons.team.leases.roster.host", side_effect=["same", host]):
            teams = [agent(facets), agent(facets)]

        async def lead(team: Team) -> None:
            with suppress(SteppedDownError):
                async with team.lead("x", lease_s=60, load_max=2):
                    await asyncio.sleep(1000)

        with patch("os.getloadavg", lambda: (3000 + 1000 * (now_s() - start_s), 0, 0)):
            ended, _ = await asyncio.wait([asyncio.create_task(lead(team)) for team in teams], timeout=30)
        assert bool(ended) is makes_way

    play(scene)
