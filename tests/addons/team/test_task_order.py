"""Which agent gets which task, and when: constraints, dependencies, pauses and limits."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from kingslayer.addons.team.storage.versions import plain
from kingslayer.addons.team.tasks.card_index import index_of
from kingslayer.addons.team.tasks.cards import LEASE_S, OFFER_S
from kingslayer.addons.team.tasks.claiming import WINDOW
from kingslayer.api.errors import UsageError
from kingslayer.team import NotFreeError
from tests.addons.team.in_memory import agent, linked, play


async def done_by(team, can=()):
    """Do all tasks, and return their payloads."""
    return [task.payload async for task in team.work(can)]


def test_the_order_of_tasks():
    """Priority comes first, then preference, then affinity, then age, also behind a long lane for other agents."""

    async def scene(facets):
        ann, bob = agent(facets, name="ann"), agent(facets, name="bob")
        for team, affinity in (ann, "parser"), (bob, "docs"):
            await team.add("warm", affinity=affinity)
            await done_by(team)
        for need in "abc":
            for _ in range(WINDOW + 1):
                await ann.add("not for ann", needs=[need], priority=9)
        await ann.add("never", excluded=["ann"], priority=9)
        await ann.add("bob's", preferred=["bob"])
        await ann.add("docs", affinity="docs")
        await ann.add("old")
        await ann.add("young")
        await ann.add("parser", affinity="parser")
        await ann.add("ann's", preferred=["ann"])
        await ann.add("urgent", priority=1)
        assert await done_by(ann) == ["urgent", "ann's", "parser", "old", "young", "docs", "bob's"]
        assert await done_by(bob) == ["never"]
        assert sorted((await ann.summary()).needs.values()) == [("a",), ("b",), ("c",)]

    play(scene)


def test_a_task_waits_for_others_and_reads_their_results(wording):
    """A task is ready when all others are completed, also after a failure. It cannot await itself or a later one."""

    async def scene(facets):
        team = agent(facets)
        await team.add(2, id="a")
        await team.add(3, id="b", tries=1)
        await team.add("sum", id="c", after=["a", "b"], priority=5)
        for after in ["d"], ["e"]:
            with wording.raises(UsageError, *after):
                await team.add("x", id="d", after=after)
        async for task in team.work():
            task.result = task.payload
            if task.id == "b":
                await task.fail("no")
        assert ((c := await team.task("c")).state, c.waits_for) == ("waiting", "b")
        assert await team.prune(failed=True) == []
        await team.retry("b")
        async for task in team.work():
            task.result = sum([(await team.task(name)).result for name in task.after]) if task.after else task.payload
        assert (await team.task("c")).result == 5
        assert await team.prune(3600) == []
        assert await team.prune() == ["a", "b", "c"]
        assert (await team.tasks(), (await team.summary()).counts) == ([], {})

    play(scene)


def test_an_id_prevents_duplicates(wording):
    """Agents that add the same task at once add one, and another task with that id is refused."""

    async def scene(facets):
        teams = [agent(facets) for _ in range(4)]
        assert await asyncio.gather(*(team.add({"a": 1, "b": 2}, id="x", type="build") for team in teams)) == ["x"] * 4
        (task,) = await teams[0].tasks()
        assert (task.type, task.created_s) == ("build", pytest.approx(asyncio.get_running_loop().time(), abs=5))
        for name in "x", "T-9", "a/b":
            with wording.raises(UsageError, name):
                await teams[0].add("other", id=name)

    play(scene)


def test_projects_share_nothing():
    """Two teams on one service have their own tasks, leaders, holds, values and agents."""

    async def scene(facets):
        one, two = agent(facets), agent(facets, project="two")
        assert [await one.add("first"), await two.add("second")] == ["T-1", "T-1"]
        await one.propose("k", 1)
        async with one.lead("x"), two.lead("x"), one.hold("src"), two.hold("src", wait_s=0):
            assert [each.name for each in (await two.summary()).agents] == [two.me]
        assert (await done_by(two), await two.get("k")) == (["second"], None)

    play(scene)


def test_deadlines_and_time_limits(wording):
    """No try begins after the deadline, and one that takes too long has failed."""

    async def scene(facets):
        team = agent(facets)
        await team.add("late", deadline_s=5)
        await team.add("slow", timeout_s=40, tries=2)
        await asyncio.sleep(6)
        async for task in team.work():
            began_s = asyncio.get_running_loop().time()
            await task.lost.wait()
            assert asyncio.get_running_loop().time() - began_s == pytest.approx(40, abs=1)
        late, slow = await team.tasks()
        assert late.state == "failed"
        wording(late.text, "deadline")
        assert (slow.state, slow.failures) == ("failed", 2)
        wording(slow.text, "40 s")
        assert (await team.summary()).counts == {"failed": 2}

    play(scene)


def test_pauses_grow_and_not_now_uses_no_try():
    """Failures and postponements each wait twice as long as the last one."""

    async def scene(facets):
        team, pauses = agent(facets), []
        await team.add("x", pause_s=4)
        async for task in team.work():
            if len(pauses) < 6:
                assert await (task.postpone() if len(pauses) < 4 else task.fail("no"))
                assert await team.claim() is None
                pauses.append(task.pause_s)
        assert pauses == pytest.approx([8, 16, 32, 64, 4, 8])
        assert ((found := await team.task("T-1")).state, found.failures) == ("completed", 2)

    play(scene)


def test_a_task_that_kills_its_agents_is_set_aside():
    """After three silent agents it has failed, and the next task gets its turn."""

    async def scene(facets):
        boss = agent(facets)
        await boss.add("poison")
        await boss.add("harmless")
        for _ in range(3):
            team, network = linked(facets)
            assert (await team.claim()).payload == "poison"
            network.cut()
            await asyncio.sleep(LEASE_S + 1)
        assert await done_by(boss) == ["harmless"]
        assert ((found := await boss.task("T-1")).state, found.events[-1].what) == ("failed", "set aside")

    play(scene)


@pytest.mark.parametrize("result", ["x" * 1_100_000, Path("out.txt")], ids=["too large", "no JSON"])
def test_a_result_that_cannot_be_stored_is_a_failure(result, caplog, wording):
    """One line says why, and the other tasks go on."""

    async def scene(facets):
        team = agent(facets)
        await team.add("bad", tries=1)
        await team.add("good")
        async for task in team.work():
            task.result = result if task.payload == "bad" else 1
        assert [task.state for task in await team.tasks()] == ["failed", "completed"]

    play(scene)
    (line,) = caplog.messages
    wording(line, "T-1", "result")


@pytest.mark.parametrize("how", ["raise", "index", "await", "finally", "break", "return", "cancel"])
def test_a_loop_that_is_left_ends_its_task_at_once(how):
    """An exception is a failure though it is caught outside the loop; `break`, `return` and cancelling are none."""

    async def raising():
        raise ValueError

    async def loop(tasks):
        async for _ in tasks:
            if how == "break":
                break
            if how == "return":
                return 1
            if how == "cancel":
                asyncio.current_task().cancel()
                await asyncio.sleep(1)
            if how == "finally":
                try:
                    raise ValueError
                finally:
                    await asyncio.sleep(1)
            if how == "raise":
                raise ValueError
            await raising() if how == "await" else [][0]
        return 0

    async def scene(facets):
        team = agent(facets)
        await team.add("x")
        tasks = team.work()
        await asyncio.gather(loop(tasks), return_exceptions=True)
        await asyncio.sleep(0.5)
        found = await team.task("T-1")
        assert (found.state, found.failures) == ("ready", how not in ("break", "return", "cancel"))

    play(scene)


@pytest.mark.parametrize("how", ["retry", "cancel", "steal"])
def test_a_successor_waits_until_the_old_work_has_stopped(how):
    """The old agent learns it within a second, whatever the lease is, and nobody begins before it has stopped."""

    async def scene(facets):
        old, new, order = agent(facets), agent(facets), []
        await old.add("x", lease_s=600)

        async def succeed():
            if how != "steal":
                await (new.cancel("T-1") if how == "cancel" else asyncio.sleep(0))
                await new.retry("T-1")
            async with await (new.steal(old.me) if how == "steal" else anext(new.work())):
                order.append("new begins")

        async with await old.claim() as task:
            succeeding = asyncio.create_task(succeed())
            await asyncio.wait_for(task.lost.wait(), 1.5)
            await asyncio.sleep(20)
            order.append("old ends")
        await asyncio.wait_for(succeeding, 2)
        assert order == ["old ends", "new begins"]

    play(scene)


def test_claims_for_a_fixed_time_and_offers(wording):
    """Only the same name can end such a claim, it lapses, and an offer keeps a task for its receiver for a while."""

    async def scene(facets):
        ann, bob, eve = (agent(facets, name=name) for name in ("ann", "bob", "eve"))
        await ann.add("x")
        await ann.claim("T-1", for_s=100)
        await ann.close()
        for attempt in (bob.resume("T-1"), bob.claim("T-1")):
            with wording.raises(NotFreeError, "ann"):
                await attempt
        assert await (await agent(facets, name="ann").resume("T-1")).extend(200)
        await asyncio.sleep(150)
        assert await bob.claim() is None
        await asyncio.sleep(51)
        assert await (await bob.claim()).offer("eve")
        assert await ann.claim() is None
        assert await (await eve.claim()).offer()
        assert await eve.claim() is None
        await asyncio.sleep(OFFER_S)
        assert await done_by(eve) == ["x"]

    play(scene)


def test_the_index_follows_the_cards():
    """After any mix of changes by several agents, the index and the counts are those that the cards give."""

    async def act(team, random, names):
        for _ in range(40):
            name, choice = random.choice(names), random.randrange(9)
            try:
                if choice < 3:
                    names.append(await team.add(0, after=[name][: choice % 2], deadline_s=random.choice([None, 3])))
                elif choice < 5:
                    await (team.cancel if choice == 3 else team.retry)(name)
                elif choice == 5:
                    await team.prune()
                elif task := await team.claim(for_s=random.choice([None, 2])):
                    await asyncio.sleep(random.random())
                    await random.choice([task.complete, task.complete, task.postpone, task.offer])()
            except UsageError:
                pass

    async def scene(facets):
        teams = [agent(facets) for _ in range(3)]
        names = [await teams[0].add(0)]
        await asyncio.gather(*(act(team, Random(seed), names) for seed, team in enumerate(teams)))
        counts = (await teams[0].summary()).counts
        cards = [task.card async for task in teams[0]._cards.all()]
        wanted = {key: plain(value) for card in cards for key, value in index_of(card).items()}
        stored = {entry.key: entry.value async for entry in teams[0]._cards.store.entries("")}
        assert {key: stored[key] for key in stored if not key.startswith(("task/", "count/", "checked"))} == wanted
        assert counts == Counter(card.state for card in cards)
        states = {card.id: card.state for card in cards}
        assert len({*states.values()}) > 3
        assert all(states[card.waits_for] != "completed" for card in cards if card.state == "waiting")

    play(scene)
