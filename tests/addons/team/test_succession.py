"""A service that ends leases early, or forgets: successors wait, and predecessors change nothing."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from kingslayer.addons.team.service.engines import facets_at
from kingslayer.addons.team.tasks.cards import LEASE_S
from kingslayer.api.errors import UsageError
from kingslayer.api.facets import Range
from kingslayer.team import HeldError, LeaseLostError, SteppedDownError
from tests.addons.team.in_memory import agent, linked, play
from tests.wording import gives


async def end_lease(facets, key):
    """End a lease behind its holder's back, as etcd does after a pause of its leader."""
    assert await facets["leases"][0]().revoke(key._lease)


@pytest.mark.parametrize("what", ["lead", "hold"])
def test_a_successor_waits_until_its_predecessor_cannot_believe(what):
    """The lease ends early while its holder hears nothing, and still the two never say yes at once."""

    async def scene(facets):
        (old, network), new = linked(facets), agent(facets)
        keys = []

        async def keep():
            with suppress(LeaseLostError):
                async with getattr(old, what)("x") as held:
                    keys.append(getattr(held, "key", held))
                    await asyncio.sleep(1000)

        keeping = asyncio.create_task(keep())
        await asyncio.sleep(4)
        network.cut()
        await end_lease(facets, keys[0])
        assert keys[0].is_held()
        async with getattr(new, what)("x"):
            assert keys[0].until_s < asyncio.get_running_loop().time()
        await keeping
        async with asyncio.timeout(1), getattr(agent(facets), what)("x"):
            pass  # after a goodbye nobody waits

    play(scene)


def test_a_task_stays_with_an_agent_whose_lease_ended_early():
    """The agent makes a new key before another one takes the task."""

    async def scene(facets):
        old, new = agent(facets), agent(facets)
        await old.add("x")
        async with await old.claim() as task:
            await asyncio.sleep(2 * LEASE_S + 0.1)
            await end_lease(facets, task._key)
            assert await new.claim() is None
        assert [event.what for event in (await new.task("T-1")).events] == ["claimed", "completed"]

    play(scene)


def test_a_hold_can_be_tried_or_waited_for_with_a_limit(wording):
    """Several patterns are held together, a nested hold is refused, and separate tries outlast a dead holder."""

    async def attempt(facets, pattern, wait_s):
        async with agent(facets).hold(pattern, wait_s=wait_s):
            pass

    async def scene(facets):
        team, network = linked(facets)
        now_s = asyncio.get_running_loop().time
        with pytest.raises(LeaseLostError):  # noqa: PT012 (its end raises)
            async with team.hold(["docs", "src/{a,b}"]):
                await attempt(facets, "src/c", 0)
                for wait_s in (0, 7):
                    began_s = now_s()
                    with pytest.raises(HeldError) as caught:
                        await attempt(facets, ["tests", "src/b/x.py"], wait_s)
                    assert gives(caught.value, "docs, src/")
                    assert now_s() - began_s == pytest.approx(wait_s, abs=0.2)
                with wording.raises(UsageError):
                    await team.hold("docs/a.md").__aenter__()
                network.cut()
                await asyncio.sleep(1000)
        await asyncio.sleep(LEASE_S)
        with wording.raises(HeldError, "gone"):
            await attempt(facets, "docs", 0)
        await asyncio.sleep(LEASE_S)
        await attempt(facets, "docs", 0)

    play(scene)


def test_a_replaced_leader_changes_nothing(wording):
    """Its command cannot add, cancel, retry, prune, propose or ask for an election."""

    async def scene(facets):
        team = agent(facets)
        async with team.lead("x") as leadership:
            command = agent(facets, leads={"x": leadership.epoch})
            await command.add("kept")
            await command.add("cancelled")
            await command.cancel("T-2")
        async with agent(facets).lead("x"):
            late = [command.add("no"), command.cancel("T-1"), command.retry("T-2"), command.prune()]
            for change in [*late, command.propose("k", 1), command.elect("x", "why")]:
                with wording.raises(LeaseLostError, "epoch 1"):
                    await change
        assert [task.state for task in await team.tasks()] == ["ready", "cancelled"]

    play(scene)


def test_a_change_that_is_under_way_is_fenced_too():
    """A successor that is elected between a leader's check and its commit makes that commit fail."""

    async def scene(facets):
        async with agent(facets).lead("x") as leadership:
            command = agent(facets, leads={"x": leadership.epoch})
        create = command._cards.create

        async def slow(*args):
            async with agent(facets).lead("x"):
                await create(*args)

        command._cards.create = slow
        with pytest.raises(LeaseLostError):
            await command.add("late")
        assert await command.tasks() == []

    play(scene)


def test_after_a_restore_an_old_agent_completes_nothing():
    """A new task with the same id is not its task, even under the same name; and no epoch comes twice."""

    async def scene(facets):
        old, network = linked(facets, name="ann")
        backup = await old.export()
        await old.add("old work")
        task = await old.claim()
        async with old.lead("x") as before:
            pass
        restored = await facets_at("memory:")
        new = agent(restored, name="ann")
        await new.restore(backup)
        await new.add("new work")
        await new.claim()
        for link, (make,) in zip(network.links, restored.values(), strict=True):
            link._facet = make()
        assert not await task.complete()
        assert (await new.task("T-1")).state == "claimed"
        async with new.lead("x") as after:
            assert after.epoch > before.epoch

    play(scene)


def test_votes_hand_overs_and_their_events(wording):
    """A vote and a hand-over each change the leader, one that has left is no candidate, and a watch sees it all."""

    async def scene(facets):
        ann, bob, eve, watcher = (agent(facets, name=name) for name in ("ann", "bob", "eve", "watcher"))
        seen, leading = [], {}

        async def watch():
            async for event in watcher.leader_events("x"):
                seen.append((event.type, event.agent, event.epoch))

        async def stand(team):
            while True:
                with suppress(SteppedDownError):
                    async with team.lead("x") as leading[team.me]:
                        await asyncio.sleep(1000)

        running = [asyncio.create_task(watch())]
        await asyncio.sleep(1)
        async with eve.lead("x", can=["rust"]):
            pass
        for team in (ann, bob):
            running.append(asyncio.create_task(stand(team)))
            await asyncio.sleep(1)
        with wording.raises(UsageError, "eve"):
            await watcher.vote("x", "eve")
        await watcher.elect("x", "nobody here can", ["rust"])
        await asyncio.sleep(5)
        await watcher.vote("x", "bob")
        await asyncio.sleep(5)
        await leading["bob"].hand_over("ann")
        await asyncio.sleep(10)
        assert seen == [
            ("elected", "eve", 1), ("resigned", "eve", 1), ("changed", "ann", 2), ("resigned", "ann", 2),
            ("changed", "bob", 3), ("resigned", "bob", 3), ("changed", "ann", 4),
        ]  # fmt: skip
        for task in running:
            task.cancel()

    play(scene)


def test_the_nearest_leader_has_a_subtrees_tasks():
    """A leader gets what lies below its election, unless a nearer one has a leader; other agents get none of it."""

    async def scene(facets):
        top, api = agent(facets), agent(facets)
        for path in ("backend/api/auth", "backend/db", "backend-old", "frontend"):
            await top.add(path, subtree=path)
        async with top.lead("backend"):
            async with api.lead("backend/api"):
                assert await agent(facets).claim() is None
                assert [task.payload async for task in top.work()] == ["backend/db"]
                assert [task.payload async for task in api.work()] == ["backend/api/auth"]
            await top.add("orphaned", subtree="backend/api")
            assert [task.payload async for task in top.work()] == ["orphaned"]

    play(scene)


def test_an_idle_agent_writes_nothing():
    """Heartbeats of an agent that leads, holds files and has a task change no key, so they cannot fill etcd's disk."""

    async def scene(facets):
        team, network = linked(facets)
        await team.add("x")
        async with team.lead("x"), team.hold("src"), await team.claim():
            await asyncio.sleep(1)
            before = (await network.links[2].commit([Range("a", "b")])).revision
            await asyncio.sleep(60)
            assert (await network.links[2].commit([Range("a", "b")])).revision == before

    play(scene)


def test_agents_agree_on_values():
    """Of first proposals one wins, and a watch has the present value and then every change, in order."""

    async def scene(facets):
        teams = [agent(facets) for _ in range(3)]
        (agreed,) = {*await asyncio.gather(*(team.propose("db/kind", team.me, first=True) for team in teams))}
        changes = teams[0].watch("db/")
        assert (await anext(changes)).value == agreed == await teams[1].get("db/kind")
        for key, value in ("db/kind", 1), ("other", 2), ("db/kind", None), ("db/size", [3]):
            await teams[2].propose(key, value)
        assert [(await anext(changes)).value for _ in range(3)] == [1, None, [3]]

    play(scene)
