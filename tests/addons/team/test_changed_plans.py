"""Plans change: edits, tasks that are done by hand, waiting for the end, and backups of changed plans."""

from __future__ import annotations

import asyncio
import gzip
from math import inf

import pytest

from kingslayer import UsageError
from kingslayer.addons.team.cli import actions, answers
from kingslayer.addons.team.service.engines import facets_at
from tests.addons.team.in_memory import agent, linked, play
from tests.addons.team.test_task_order import done_by
from tests.wording import gives


async def planned(facets, **after):
    """Return an agent that has added tasks with one try each. A task's id is also its text."""
    team = agent(facets, name="ann")
    for name, others in after.items():
        await team.add(name, id=name, after=[*others], tries=1)
    return team


@pytest.mark.parametrize(
    ("option", "other"),
    [
        ("--after", {"after": ["a", "b"]}), ("--after", {"after": []}), ("--needs", {"needs": ["go"]}),
        ("--needs", {"subtree": "api"}), ("--priority", {"priority": 1}), ("--type", {"type": "x"}),
        ("--deadline", {"deadline_s": 50}), ("--deadline", {"deadline_s": None}), ("--timeout", {"timeout_s": 5}),
        ("--tries", {"tries": 9}), ("--pause", {"pause_s": 9}), ("--lease", {"lease_s": 9}),
        ("--prefer", {"preferred": ["bob"]}), ("--exclude", {"excluded": ["bob"]}), ("--affinity", {"affinity": "x"}),
    ],
)  # fmt: skip
def test_adding_an_id_again_drops_no_constraint(option, other):
    """The same task adds nothing, also later; any other constraint is refused by its name."""

    async def scene(facets):
        team, first = await planned(facets, a="", b=""), {"id": "c", "after": ["a"], "deadline_s": 500}
        await team.add("c", **first)
        await asyncio.sleep(20)
        assert await team.add("c", **first) == "c"
        with pytest.raises(UsageError, match=option):
            await team.add("c", **first | other)

    play(scene)


def test_edits_change_what_agents_do():
    """A new text, priority and dependency count at once, also a dependency on a later task."""

    async def scene(facets):
        team = await planned(facets, a="", b="a", c="", d="")
        await team.edit("a", "A", after=["c"])
        await team.edit("b", drop_after=["a"])
        await team.edit("d", priority=1)
        assert (await team.summary()).counts == {"waiting": 1, "ready": 3}
        assert await done_by(team) == ["d", "b", "c", "A"]

    play(scene)


def test_an_edit_prints_all_dependencies(capsys):
    """The new one is among them, although the task waits for another one first."""

    async def scene(facets):
        await answers.edit(await planned(facets, x="", y="", z="x"), "z", None, None, {"after": ["y"]})

    play(scene)
    assert gives(capsys.readouterr().out, "x, y")


def test_impossible_edits_change_nothing(wording):
    """A cycle, an unknown task, a task at work and a completed one are refused."""

    async def scene(facets):
        team = await planned(facets, done="", busy="", a="", b="a", c="b")
        await team.complete("done")
        await team.claim("busy")
        before = await team.tasks()
        for name, change, fact in [
            ("a", {"after": ["c"]}, "c"), ("a", {"after": ["a"]}, "a"), ("a", {"after": ["x"]}, "x"),
            ("x", {}, "x"), ("b", {"drop_after": ["c"]}, "c"), ("b", {"after": ["a"], "drop_after": ["a"]}, "a"),
            ("a", {"priority": 10**9}, 10**9), ("busy", {}, "claimed"), ("done", {}, "completed"),
        ]:  # fmt: skip
            with wording.raises(UsageError, fact):
                await team.edit(name, "new", **change)
        assert await team.tasks() == before

    play(scene)


def test_two_edits_close_no_cycle_together():
    """Each would be right alone, and they touch no common task."""

    class Slow:
        def __init__(self, facet):
            self.open, self.close, self.scan, self._commit = facet.open, facet.close, facet.scan, facet.commit

        async def commit(self, parts):
            await asyncio.sleep(1)
            return await self._commit(parts)

    async def scene(facets):
        await planned(facets, a="", b="a", w="", x="w")
        slow = agent({**facets, "keyspace": [lambda: Slow(facets["keyspace"][0]())]})
        for name in "aw":
            await slow.cancel(name)  # so that an edit writes no other card
        ends = await asyncio.gather(slow.edit("a", after=["x"]), slow.edit("w", after=["b"]), return_exceptions=True)
        assert {type(end) for end in ends} == {type(None), UsageError}

    play(scene)


def test_a_task_is_done_by_hand():
    """This works in any state. The agent loses the task, its result stays, and the tasks after it begin."""

    async def scene(facets):
        team = await planned(facets, a="", b="", c="", d="c", e="abd")
        await (await team.claim("a")).fail("no")
        claimed = await agent(facets).claim("b")
        for name in "abd":
            await team.complete(name, name.upper())
        claimed.result = "late"
        assert not await claimed.complete()
        with pytest.raises(UsageError):
            await team.complete("a", "again")
        assert [task.result for task in await team.tasks()] == ["A", "B", None, "D", None]
        assert await done_by(team) == ["c", "e"]

    play(scene)


def test_a_changed_plan_survives_pruning_and_a_backup():
    """A task that waits for later ones, through a cancelled one, still does."""

    async def scene(facets):
        team, copy = await planned(facets, a="", b="", c=""), agent(await facets_at("memory:"))
        await team.edit("a", after=["b"])
        await team.edit("b", after=["c"])
        for name in "bc":
            await team.cancel(name)
        assert await team.prune() == []
        await copy.restore(await team.export())
        for name in "bc":
            await copy.retry(name)
        assert await done_by(copy) == ["c", "b", "a"]

    play(scene)


def test_waiting_ends_when_the_plan_is_finished(capsys):
    """The wait outlasts an outage, a retry after a pause, and tasks that tasks add."""

    async def scene(facets):
        team = await planned(facets, a="", b="a")
        waiter, network = linked(facets)
        assert await answers.wait(waiter, 5) == 3
        waiting = asyncio.create_task(answers.wait(waiter, None))
        async for task in team.work():
            async with task:
                await asyncio.sleep(1)
                network.cut(task.id == "a")
                await asyncio.sleep(20)
                assert not waiting.done()
                if task.id == "b":
                    await team.add("later", pause_s=30)
                elif task.epoch == 1 and task.payload == "later":
                    await task.fail("once")
        assert await waiting == 0

    play(scene)
    assert gives(capsys.readouterr().out.splitlines()[-1], 3, "completed")


def test_a_stuck_plan_is_told(capsys, wording):
    """`wait` and `work` name the failed task for which others wait, and an empty project is no finished plan."""

    async def scene(facets):
        with pytest.raises(UsageError):
            await answers.wait(agent(facets), None)
        team = await planned(facets, a="", b="a", c="b", d="")
        await (await team.claim("a")).fail("no compiler")
        await team.cancel("d")
        assert await answers.wait(team, None) == 1
        await team.add("api", subtree="backend")
        await actions.work(team, ["true"], [], inf, once=False, wait=False)

    play(scene)
    said = capsys.readouterr()
    wording(said.out, "stuck", "no compiler")
    wording(said.err, "failed", "lead", 2)
    assert not gives(said.err, "--wait")
    assert not gives(said.err, "--can")


def test_a_completed_task_shows_its_earlier_failure(capsys):
    """The reason stays beside the result."""

    async def scene(facets):
        team = await planned(facets, a="")
        await (await team.claim()).fail("no compiler")
        await team.complete("a", "built")
        await answers.show(team, "a", only_result=False, as_json=False)

    play(scene)
    assert gives(capsys.readouterr().out, "no compiler", "built")


def test_all_projects_are_listed_and_backed_up():
    """Names that begin alike stay apart, a file that lacks a project is refused, and a refusal fills nothing."""

    async def scene(facets):
        names = ["a", "a-b", "a0", "default"]
        for name in names:
            await agent(facets, project=name).add(name)
        await agent(facets, project="values").propose("k", 1)
        assert await agent(facets).projects() == {**{name: {"ready": 1} for name in names}, "values": {}}
        backup, other = await agent(facets).export(all_projects=True), await facets_at("memory:")
        with pytest.raises(UsageError):
            await agent(other).restore(backup[: backup.rindex(b'{"kingslayer"')])
        assert await agent(other).restore(backup) == 4
        for name in names:
            assert await done_by(agent(other, project=name)) == [name]
        assert await agent(other, project="values").get("k") == 1
        third = agent(await facets_at("memory:"))
        await third.restore(backup, only="a0")
        with pytest.raises(UsageError, match="a0"):
            await third.restore(backup)
        assert [*await third.projects()] == ["a0"]

    play(scene)


@pytest.mark.parametrize("form", [bytes, gzip.compress, lambda data: data.replace(b',"project":"shop"', b"")])
def test_an_export_replaces_only_an_earlier_backup_of_the_same_data(tmp_path, capsys, form):
    """An empty project, another one, or the same name on a new service leaves the file as it is."""
    file = tmp_path / "backup"

    async def scene(facets):
        shop, young = agent(facets, project="shop"), agent(await facets_at("memory:"), project="shop")
        for team in shop, shop, young, agent(facets, project="other"):
            await team.add("x")
        file.write_bytes(good := form(await shop.export()))
        for team, replaces in (
            (shop, False),
            (agent(facets), True),
            (agent(facets, project="other"), True),
            (young, True),
        ):
            with pytest.raises(UsageError):
                await answers.export(team, file, replaces=replaces)
            assert file.read_bytes() == good
        await shop.add("y")
        await answers.export(shop, file, replaces=True)
        assert gives(capsys.readouterr().err, "shop", 3)
        await answers.export(shop, file, replaces=True, all_projects=True)
        with pytest.raises(UsageError, match="other"):
            await answers.export(shop, file, replaces=True)

    play(scene)
