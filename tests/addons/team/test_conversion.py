"""Tasks that release 0.1 stored become cards once, whatever happens meanwhile."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter

import pytest

from kingslayer.addons.team.service.engines import facets_at
from kingslayer.addons.team.storage.calls import FacetClients
from kingslayer.addons.team.storage.store import Store, below
from kingslayer.addons.team.tasks.card_index import count_key
from kingslayer.api.facets import Task
from tests.addons.team.in_memory import agent, play

MOVED = {"state": "cancelled", "text": "an agent of kingslayer 0.2 has taken it over; upgrade to see it"}
CONVERTED = [
    ("done", "completed", 7),
    ("free", "ready", None),
    ("claimed", "ready", None),
    ("moved", "ready", None),
    ("failed", "failed", None),
    ("retried", "ready", None),
]


async def add_old(facets, payload, outcome=None, *, is_claimed=False, attempt=1, **record):
    """Add a task as release 0.1 did, and let the agent "old" claim or end it."""
    register, tasks = facets["register"][0](), facets["tasks"][0]()
    number = (await register.read("team/tasks") or 0) + 1
    await register.write("team/tasks", number)
    await register.write(f"team/T-{number}", {"payload": payload, **record})
    await tasks.submit(Task(f"T-{number}.{attempt}", retries_max=99, timeout_s=1000))
    if outcome or is_claimed:
        claim = await tasks.claim("old", [], f"T-{number}.{attempt}")
    if outcome:
        await tasks.complete(claim, outcome)


async def add_old_team(facets):
    """Add the tasks of CONVERTED."""
    await add_old(facets, "done", {"state": "completed", "result": 7})
    await add_old(facets, "free")
    await add_old(facets, "claimed", is_claimed=True)
    await add_old(facets, "moved", MOVED, needs=["kingslayer 0.2"])
    await add_old(facets, "failed", {"state": "failed", "text": "no"})
    await add_old(facets, "retried", attempt=2, events=[{"what": "retried", "by": "old", "at_s": 1.0}])


async def require_converted(team):
    """Check the tasks, their counts and the queue."""
    assert [(task.payload, task.state, task.result) for task in await team.tasks()] == CONVERTED
    assert (await team.summary()).counts == Counter(state for _, state, _ in CONVERTED)
    assert [task.payload async for task in team.work()] == ["free", "claimed", "moved", "retried"]


def stalling(facets, commits):
    """Return facets whose keyspace stalls after some commits, an event for that, and an event that ends it."""
    stalled, resumed, count = asyncio.Event(), asyncio.Event(), itertools.count()

    def keyspace():
        client = facets["keyspace"][0]()
        commit = client.commit

        async def late_commit(parts):
            if next(count) >= commits:
                stalled.set()
                await resumed.wait()
            return await commit(parts)

        client.commit = late_commit
        return client

    return {**facets, "keyspace": [keyspace]}, stalled, resumed


def test_several_agents_convert_at_the_same_time():
    """Each sees all tasks, and a new task gets the next number."""

    async def scene(facets):
        await add_old_team(facets)
        team = agent(facets)
        assert await agent(facets, project="other").tasks() == []
        one, other = await asyncio.gather(team.tasks(), agent(facets).tasks())
        assert one == other
        assert (one[0].agent, one[4].text) == ("old", "no")
        await require_converted(team)
        assert await team.add("new") == "T-7"

    play(scene)


@pytest.mark.parametrize("commits", range(7))
def test_the_next_agent_finishes_an_interrupted_conversion(commits):
    """No task is lost or counted twice, after whichever write the first agent stops."""

    async def scene(facets):
        await add_old_team(facets)
        slow, stalled, _ = stalling(facets, commits)
        converting = asyncio.create_task(agent(slow).tasks())
        await stalled.wait()
        converting.cancel()
        await asyncio.wait([converting])
        await require_converted(agent(facets))

    play(scene)


def test_a_late_conversion_brings_no_pruned_task_back():
    """One agent stalls before its first write, while another one converts and prunes."""

    async def scene(facets):
        await add_old(facets, "done", {"state": "completed", "result": 7})
        slow, stalled, resumed = stalling(facets, 0)
        converting = asyncio.create_task(agent(slow).tasks())
        await stalled.wait()
        assert await agent(facets).prune() == ["T-1"]
        resumed.set()
        assert await converting == []
        assert await agent(facets).restore(await agent(await facets_at("memory:")).export()) == 0

    play(scene)


def test_mirrors_become_ordinary_cards():
    """Releases 0.2 to 0.10 left two mirrors, a task that waits for one of them, and a task that they pruned."""

    async def scene(facets):
        await add_old(facets, "pruned", {"state": "completed"})
        await add_old(facets, "finished since", {"state": "completed", "result": 7})
        await add_old(facets, "free")
        await facets["register"][0]().write("team/tasks", 4)
        cards = {
            2: {"state": "claimed", "is_mirror": True, "is_awaited": True},
            3: {"state": "ready", "is_mirror": True},
            4: {"state": "waiting", "after": ["T-2"], "waits_for": "T-2"},
        }
        keys = {"checked": 4, "old/000000000002": 1.0, "old/000000000003": 1.0, "waits/T-2/T-4": "T-4"}
        keys["held/T-2"] = {"id": "T-2", "lease_s": 15}
        for number, card in cards.items():
            name = f"T-{number}"
            keys[f"task/{name}/card"] = {"id": name, "number": number, **card}
            keys[f"number/{number:012}"] = name
            keys.setdefault(count_key(name), {})[card["state"]] = 1
        store = Store(FacetClients(facets["keyspace"], ""), "default")
        for key, value in keys.items():
            await store.put(key, value)

        team = agent(facets)
        assert sorted([task.id async for task in team.work()]) == ["T-3", "T-4"]
        assert (await team.task("T-2")).result == 7
        assert (await team.summary()).counts == {"completed": 3}
        assert b"is_mirror" not in await team.export()
        assert await store.scan(below("old/"), below("held/")) == [[], []]

    play(scene)


def test_a_mirror_in_a_backup_can_be_claimed():
    """The import drops the mark, for which agents of 0.2 to 0.10 would skip the task."""

    async def scene(facets):
        team, other = agent(facets), agent(facets, project="other")
        await team.add("work")
        await other.restore((await team.export()).replace(b'"state":"ready"', b'"state":"ready","is_mirror":true'))
        assert b"is_mirror" not in await other.export()
        assert [task.payload async for task in other.work()] == ["work"]

    play(scene)


def test_a_malformed_record_stops_no_other(caplog):
    """One line names it."""

    async def scene(facets):
        await add_old(facets, "bad", priority="high")
        await add_old(facets, "good")
        assert [task.payload for task in await agent(facets).tasks()] == ["good"]

    play(scene)
    (line,) = caplog.messages
    assert "T-1" in line
