"""Agents of several releases share the team's records."""

from __future__ import annotations

import asyncio

import pytest

from kingslayer.addons.team.service.engines import facets_at
from kingslayer.addons.team.storage.calls import FacetClients
from kingslayer.addons.team.storage.versions import NewerRecordError, UnreadableError
from kingslayer.addons.team.tasks.sure_tasks import VerifiedTasks
from kingslayer.api.errors import Definite, UsageError
from kingslayer.api.facets import Task
from tests.addons.team.in_memory import agent, play

pytestmark = pytest.mark.slow


def test_unknown_members_survive_a_change():
    """What a later release added to an election, and to one of its events, is still there after the next leader."""

    async def scene(facets):
        register, team = facets["register"][0](), agent(facets)
        event = {"at_s": 1.0, "epoch": 1, "text": "a leads", "mood": "good"}
        await register.write("team/leader/x", {"name": "x", "epoch": 1, "zone": "east", "events": [event]})
        async with team.lead("x") as leadership:
            assert leadership.epoch == 2
        stored = await register.read("team/leader/x")
        assert (stored["version"], stored["zone"], stored["events"][0]) == (1, "east", event)
        await team.close()

    play(scene)


@pytest.mark.parametrize(
    ("record", "kind", "facts"),
    [({"version": 2, "name": 7}, NewerRecordError, ["newer"]), ({"name": 7}, UnreadableError, ["malformed"])],
)
def test_a_record_that_cannot_be_read_stays_as_it_is(record, kind, facts, wording):
    """A later format is called newer, and only a wrong one is called malformed."""

    async def scene(facets):
        register, team = facets["register"][0](), agent(facets)
        await register.write("team/leader/x", record)
        with wording.raises(kind, *facts):
            await team.elect("x", "why not")
        assert await register.read("team/leader/x") == record
        await team.close()

    play(scene)


@pytest.mark.parametrize(("card", "facts"), [({"version": 2}, ["newer"]), ({"priority": "high"}, ["malformed"])])
def test_a_task_that_cannot_be_read_stops_no_other(card, facts, caplog, wording):
    """One line names it, and what a later release has added to another task survives that task's changes."""

    async def scene(facets):
        team = agent(facets)
        store, event = team._cards.store, {"what": "paused", "by": "a", "at_s": 1.0, "mood": "good"}
        for name, more in ("bad", card), ("good", {"colour": "red", "events": [event]}):
            await team.add(name, id=name)
            await store.put(f"task/{name}/card", (await store.get(f"task/{name}/card"))[0].value | more)
        assert [task.id async for task in team.work()] == ["good"]
        assert [task.id for task in await team.tasks()] == ["good"]
        (entry,) = await store.get("task/good/card")
        assert (entry.value["state"], entry.value["colour"], entry.value["events"][0]) == ("completed", "red", event)

    play(scene)
    (line,) = caplog.messages
    wording(line, "bad", *facts)


async def add_as_before(facets, payload):
    """Add a task as release 0.1 does, and return its id there."""
    register = facets["register"][0]()
    number = (await register.read("team/tasks") or 0) + 1
    await register.write("team/tasks", number)
    await register.write(f"team/T-{number}", {"payload": payload})
    await VerifiedTasks(FacetClients(facets["tasks"], "")).submit(Task(f"T-{number}.1", retries_max=99, timeout_s=15))
    return f"T-{number}.1"


def test_agents_of_two_releases_do_each_task_once():
    """Looking takes nothing from old agents, no id is given twice, and a task can wait for one of an old agent."""

    async def scene(facets):
        team, old = agent(facets), facets["tasks"][0]()
        first = await add_as_before(facets, "old agent's")
        assert await team.add("after it", after=["T-1"]) == "T-2"
        await add_as_before(facets, "taken over")
        await add_as_before(facets, "of a dead agent")
        assert [task.state for task in await team.tasks()] == ["ready", "waiting", "ready", "ready"]
        claim = await old.claim("old", [], first)
        await old.claim("dead", [], "T-4.1")
        assert [task.payload async for task in team.work()] == ["taken over"]
        with pytest.raises(Definite):
            await old.claim("old", [])
        await old.complete(claim, {"state": "completed", "result": 7})
        await asyncio.sleep(20)
        assert [task.payload async for task in team.work()] == ["after it", "of a dead agent"]
        assert ((found := await team.task("T-1")).agent, found.result) == ("old", 7)
        claim = await old.claim("old", [], await add_as_before(facets, "cancelled"))
        await team.cancel("T-5")
        with pytest.raises(Definite):
            await old.complete(claim, {"state": "completed"})
        assert len(await team.prune()) == 5
        assert await team.tasks() == []

    play(scene)


def test_an_old_agent_s_retry_runs_no_task_twice():
    """No old agent gets a task that was taken over; and a task of another client of the service is left alone."""

    async def scene(facets):
        team, old, register = agent(facets), facets["tasks"][0](), facets["register"][0]()
        await add_as_before(facets, "taken over")
        await old.submit(Task("foreign", capabilities=("build",)))
        assert [task.payload async for task in team.work(["build"])] == ["taken over"]
        await old.submit(Task("T-1.2", capabilities=tuple((await register.read("team/T-1")).get("needs", ()))))
        with pytest.raises(Definite):
            await old.claim("old", [])
        assert ((await team.task("T-1")).needs, (await old.status("foreign")).state) == ((), "submitted")

    play(scene)


def test_a_backup_moves_a_team(wording):
    """Tasks, results, values and notes arrive; a claim does not; and a wrong file or a used team changes nothing."""

    async def scene(facets):
        team, other = agent(facets), agent(await facets_at("memory:"), project="moved")
        for payload, after in ("done", []), ("claimed", ["T-1"]), ("waits", ["T-2"]):
            await team.add(payload, after=after)
        async with await team.claim() as task, team.lead("x") as leadership:
            task.result = {"a": [1]}
            await leadership.note("ask Ann")
        await team.claim()
        await team.propose("k", 1)
        backup = await team.export()
        for wrong, fact in [
            (backup[: backup.rindex(b'{"lines')], "incomplete"),
            (backup[:-5], "JSON"),
            (b"{}", "backup"),
            (backup.replace(b'"version":1', b'"version":2', 1), "newer"),
            (backup.replace(b'"after":["T-1"]', b'"after":["T-3"]'), "cycle"),
        ]:
            with wording.raises(UsageError, fact):
                await other.restore(wrong)
        assert await other.restore(backup) == 3
        with wording.raises(UsageError):
            await other.restore(backup)
        assert (await other.task("T-1"), await other.get("k")) == (await team.task("T-1"), 1)
        assert await other.add("next") == "T-4"
        assert [task.payload async for task in other.work()] == ["claimed", "waits", "next"]
        async with other.lead("x") as leadership:
            assert leadership.notes == "ask Ann"

    play(scene)
