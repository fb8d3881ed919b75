"""Mistakes that libraries like this one make. Each of them breaks a promise in a scene that the correct form survives.

The sources of these mistakes: apache/curator 1211 (leads by hearsay), vmware/pinniped 800 (frees before it ends),
apache/superset 43462 (cleans up unfenced), gastownhall/beads 4657 (claims in two steps).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from functools import partial
from math import inf
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from kingslayer.addons.team.leaders import leading
from kingslayer.addons.team.leaders.leading import AgentCandidate
from kingslayer.addons.team.leases.belief import Belief
from kingslayer.addons.team.leases.keeping import LeasedKey
from kingslayer.addons.team.leases.roster import Roster
from kingslayer.addons.team.service.engines import Facets
from kingslayer.addons.team.storage.calls import FacetClients
from kingslayer.addons.team.tasks.board import TaskBoard
from kingslayer.addons.team.tasks.cards import LEASE_S
from kingslayer.addons.team.tasks.claiming import Claimer
from kingslayer.addons.team.tasks.cleaning import clean_up
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import HarnessError
from tests.addons.team.in_memory import Link, agent, play

BROKEN = "two agents do the same work"
ATTEND = AgentCandidate._attend
ROUNDS = 15
SEED = 3
"""With this seed, so many rounds are enough to find each bug."""
Scene = Callable[[Facets], Coroutine[Any, Any, None]]


async def lead_in_turn(facets: Facets) -> None:
    """Three agents want to lead. They are cut off at random, and somebody asks for other leaders."""
    random, busy = Random(SEED), [0]

    async def lead(team: Team, number: int) -> None:
        while True:
            with suppress(HarnessError):
                async with team.lead("x", can=[str(number)]):
                    busy[0] += 1
                    assert busy[0] == 1, BROKEN
                    try:
                        await asyncio.sleep(inf)
                    finally:
                        await asyncio.sleep(1)  # it stops politely
                        busy[0] -= 1

    links = [Link(facets["leases"][0]()) for _ in range(3)]
    teams = [agent({**facets, "leases": [partial(_same, link)]}) for link in links]
    boss = agent(facets)
    async with asyncio.TaskGroup() as group:
        working = [group.create_task(lead(team, number)) for number, team in enumerate(teams)]
        for _ in range(ROUNDS):
            random.choice(links).is_cut = random.random() < 0.4
            await asyncio.sleep(random.uniform(0, 2 * LEASE_S))
            with suppress(HarnessError):
                await boss.elect("x", "a change", [str(random.randrange(3))])
        for task in working:
            task.cancel()
    for team in [*teams, boss]:
        await team.close()


async def share_tasks(facets: Facets) -> None:
    """Four agents do tasks. One of them is not in the list of agents any more, and works all the same."""
    link = Link(facets["leases"][0]())
    begun: list[Any] = []

    async def work(team: Team) -> None:
        async for task in team.work():
            assert task.payload not in begun, BROKEN
            begun.append(task.payload)
            await asyncio.sleep(2)
            if team is teams[0]:
                link.is_cut = True
                await asyncio.sleep(3 * LEASE_S)

    teams = [agent(facets) for _ in range(5)]
    teams[0]._roster._leases = FacetClients([lambda: link], "")
    for number in range(30):
        await teams[0].add(number)
    async with teams[-1].lead("x"), asyncio.TaskGroup() as group:
        for team in teams[:-1]:
            group.create_task(work(team))
    for team in teams:
        await team.close()


def _same(link: Link) -> Link:
    return link


def hearsay(belief: Belief, _: float) -> bool:
    """Believe the last answer, without a look at the clock."""
    return belief.until_s > -inf


async def free_first(candidate: AgentCandidate, epoch: int, key: LeasedKey, load_max: float) -> None:
    """Say goodbye as soon as the work is told to stop, and not when it has."""
    await ATTEND(candidate, epoch, key, load_max)
    await candidate._elections.resign("x", key)


async def clean_up_unfenced(roster: Roster, board: TaskBoard) -> AsyncIterator[str]:
    """Take the tasks of agents that seem to be gone, whatever their claims say."""
    _, gone = await roster.look()
    for task in await board.all():
        if task.state == "claimed" and task.agent in gone:
            await board._cards.change(task.id, lambda card: replace(card, state="ready"))
    async for text in clean_up(roster, board):
        yield text


def claim_in_two_steps(*_: Any) -> None:
    """Take a task that was free at the last look."""


BUGS: dict[str, tuple[Scene, Any]] = {
    "leads by hearsay": (lead_in_turn, patch.object(Belief, "holds", hearsay)),
    "frees before it ends": (lead_in_turn, patch.object(AgentCandidate, "_attend", free_first)),
    "cleans up unfenced": (share_tasks, patch.object(leading, "clean_up", clean_up_unfenced)),
    "claims in two steps": (share_tasks, patch.object(Claimer, "_require_free", claim_in_two_steps)),
}


@pytest.mark.parametrize("scene", [lead_in_turn, share_tasks])
def test_the_library_keeps_its_promises(scene: Scene) -> None:
    """Nobody does the work of somebody else."""
    play(scene)


@pytest.mark.parametrize("bug", BUGS)
def test_a_bug_is_noticed(bug: str) -> None:
    """The same scene fails, because two agents do the same work."""
    scene, mistake = BUGS[bug]
    with mistake, pytest.raises(ExceptionGroup) as error:
        play(scene)
    assert error.group_contains(AssertionError, match=BROKEN)
