"""Agents of several releases share the team's records."""

from __future__ import annotations

import pytest

from kingslayer.addons.team.service.engines import facets_at
from kingslayer.addons.team.storage.versions import NewerRecordError, UnreadableError
from kingslayer.api.errors import UsageError
from tests.addons.team.in_memory import agent, play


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
