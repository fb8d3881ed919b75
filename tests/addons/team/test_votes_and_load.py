"""What moves the lead between agents on one machine: votes, and the load that they report."""

import asyncio
import math
from contextlib import asynccontextmanager, suppress

import pytest

from kingslayer.addons.team.cli import actions
from kingslayer.addons.team.leaders.leader_state import best
from kingslayer.addons.team.leases.roster import Agent
from kingslayer.api.errors import UsageError
from kingslayer.team import SteppedDownError
from tests.addons.team.in_memory import agent, linked, play


@asynccontextmanager
async def candidates(facets):
    """Yield two agents that keep standing for election. The first one leads, and a stopped leader is idle."""

    async def stand(team):
        while True:
            with suppress(SteppedDownError):
                async with team.lead("x", load_max=0.8):
                    await asyncio.sleep(1000)
            await team.report_load(0)

    teams = [agent(facets), agent(facets)]
    standing = []
    for team in teams:
        standing.append(asyncio.create_task(stand(team)))
        await asyncio.sleep(1)
    yield teams
    for task in standing:
        task.cancel()


async def settled(team):
    """Return the election's state after every lease has had time to end."""
    await asyncio.sleep(60)
    return await team.leader("x")


@pytest.mark.parametrize(("load", "other_load", "makes_way"), [(0.9, None, True), (0.7, None, False), (0.9, 2, False)])
def test_an_overloaded_leader_makes_way_for_a_less_busy_agent(load, other_load, makes_way):
    async def scene(facets):
        async with candidates(facets) as (first, second):
            await first.report_load(load)
            await second.report_load(other_load)
            state = await settled(first)
            assert (state.agent, state.epoch) == ((second.me, 2) if makes_way else (first.me, 1))

    play(scene)


@pytest.mark.parametrize("how", ["leaves", "is cut off"])
def test_a_vote_ends_when_its_voter_has_gone(how):
    async def scene(facets):
        voter, network = linked(facets)
        async with candidates(facets) as (first, second):
            await voter.vote("x", first.me)
            await first.report_load(3)
            assert (await settled(first)).agent == first.me

            if how == "leaves":
                await voter.close()
            else:
                network.cut()
            state = await settled(first)
            assert (state.agent, state.votes) == (second.me, {})

    play(scene)


def test_a_script_may_vote_and_exit_at_once():
    async def scene(facets):
        voter = agent(facets)
        async with candidates(facets) as (first, second):
            await voter.vote("x", second.me)
            await voter.close()
            state = await settled(first)
            assert (state.agent, state.votes) == (second.me, {})

    play(scene)


@pytest.mark.parametrize("load", [-1, math.nan, math.inf, "high"])
def test_a_load_must_be_a_number(load):
    async def scene(facets):
        with pytest.raises(UsageError):
            await agent(facets).report_load(load)

    play(scene)


def test_the_load_follows_a_file(tmp_path):
    """An empty or unreadable report keeps the last one, and without the file the machine's load counts again."""
    path = tmp_path / "load"

    async def scene(facets):
        team = agent(facets)
        team._roster.appear()
        reporting = asyncio.create_task(actions._report_load(team, path))
        loads = []
        for content in (b"2.5\n", b"", b"busy", "3\r\n".encode("utf-16"), None):
            if content is None:
                path.unlink()
            else:
                path.write_bytes(content)
            await asyncio.sleep(3)
            loads += [present.load for present in (await team.summary()).agents]
        reporting.cancel()
        assert loads == [2.5, 2.5, 2.5, 3, 0]

    play(scene)


def test_a_report_is_compared_with_the_exact_load_of_a_machine():
    assert best([Agent("silent", 1, load=2.6), Agent("reports", 2, load=2.1, reports_load=True)], []) == "reports"
