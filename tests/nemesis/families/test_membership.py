"""The fault membership: which node leaves, how the lists of members are checked, and when it is refused."""

from __future__ import annotations

import asyncio
import itertools
import signal
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

import pytest

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.errors import ClusterError, Definite, FaultError, UsageError
from kingslayer.api.member_changes import RemovalRefused
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis, family, measure
from kingslayer.nemesis.families import membership
from kingslayer.nemesis.schedule.run_plan import check_possible
from kingslayer.options.config import RunConfig, Schedule, Step

NAMES = ["n1", "n2", "n3", "n4", "n5"]
N2 = {"target": "one", "nodes": ["n2"]}


class Changing(Memory):
    """A system in memory whose nodes have their own lists of members. Some lists may not change."""

    def __init__(self) -> None:
        super().__init__()
        self.lists = {name: set(NAMES) for name in NAMES}
        self.stubborn: set[str] = set()

    async def remove(self, node: Node) -> None:
        await node.signal(signal.SIGKILL)
        for name in set(NAMES) - self.stubborn:
            self.lists[name].discard(node.name)

    async def add(self, node: Node) -> None:
        if await node.state() == "dead":
            await self.start(node)
        for name in set(NAMES) - self.stubborn:
            self.lists[name].add(node.name)

    async def members(self, node: Node) -> frozenset[str]:
        if await node.state() == "dead":
            raise OSError("no connection")
        return frozenset(self.lists[node.name])


@pytest.fixture(autouse=True)
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the nemesis look again without a pause."""
    monkeypatch.setattr(measure, "PAUSE_S", 0)
    monkeypatch.setattr(membership, "INTERRUPTED_S", 0)
    monkeypatch.setattr(membership, "WATCH_S", 0)  # or the polls could run out before the first look at them


def on_cluster(
    story: Callable[[Cluster, Nemesis, Any], Awaitable[None]], make: Callable[[], Memory] = Changing
) -> None:
    """Run `story` on a cluster of five nodes in memory."""

    async def run() -> None:
        system = make()
        cluster = Cluster(MemoryBackend("test"), system, NAMES)
        await cluster.up([])
        await cluster.boot()
        await story(cluster, Nemesis(cluster), system)
        await cluster.down()

    asyncio.run(run())


def test_every_plan_takes_one_node_out_and_brings_it_in_again() -> None:
    """All other members' lists are without the node, and complete after the heal. A second heal is harmless."""

    async def story(cluster: Cluster, nemesis: Nemesis, system: Changing) -> None:
        hit = set()
        for seed in range(40):
            params = family("membership").plan(Random(seed), NAMES)
            leader = await cluster.leader()
            result = await nemesis.invoke(Call("inject", seed, {"kind": "membership"} | params))
            (name,) = result["nodes"]
            hit.add((params["target"], name))
            assert name == (leader if params["target"] == "leader" else params["nodes"][0])
            others = [each for each in NAMES if each != name]
            assert result["evidence"] == {"states": {name: "dead"}, "members": others}
            healed = await nemesis.invoke(Call("heal", seed, {"kind": "membership"}))
            assert healed["evidence"] == {"states": {name: "running"}, "members": NAMES}
        assert {name for target, name in hit if target == "one"} == set(NAMES)
        assert "leader" in {target for target, _ in hit}
        fault = family("membership").make(cluster, N2)
        await fault.heal()
        await fault.inject()
        for _ in range(2):
            await fault.heal()

    on_cluster(story)


def test_a_node_that_keeps_its_list_fails_the_fault(wording) -> None:
    """The fault and its heal fail if one member's list does not change."""

    async def story(cluster: Cluster, nemesis: Nemesis, system: Changing) -> None:
        system.stubborn = {"n4"}
        with wording.raises(FaultError, "n1, n3, n4, n5", "n1, n2, n3, n4, n5"):
            await nemesis.invoke(Call("inject", 0, {"kind": "membership"} | N2))
        system.lists["n4"].discard("n2")
        with wording.raises(FaultError, "n1, n3, n4, n5", "n1, n2, n3, n4, n5"):
            await nemesis.invoke(Call("heal", 0, {"kind": "membership"}))
        system.stubborn = set()
        assert await nemesis.heal_all() == []

    on_cluster(story)


def test_a_member_that_does_not_answer_fails_the_fault(wording) -> None:
    """The fault fails if a member does not answer."""

    async def story(cluster: Cluster, nemesis: Nemesis, system: Changing) -> None:
        await cluster.nodes["n5"].signal(signal.SIGKILL)
        with wording.raises(FaultError, "n5", "no connection"):
            await nemesis.invoke(Call("inject", 0, {"kind": "membership"} | N2))

    on_cluster(story)


def test_only_a_change_that_shares_the_links_comes_during_a_partition(wording) -> None:
    """Such a change waits longer than others for a member that is late, and still keeps faults of servers away."""

    async def story(cluster: Cluster, nemesis: Nemesis, system: Changing) -> None:
        await nemesis.invoke(Call("inject", 0, {"kind": "partition", "shape": "one", "order": NAMES}))
        with wording.raises(Definite, "links"):
            await nemesis.invoke(Call("inject", 1, {"kind": "membership"} | N2))
        late, members = iter(range(2 * measure.POLLS_MAX)), system.members

        async def slowly(node: Node) -> frozenset[str]:
            return frozenset(NAMES) if node.name == "n1" and next(late, None) is not None else await members(node)

        system.members = slowly  # type: ignore[method-assign]
        await nemesis.invoke(Call("inject", 1, {"kind": "membership", "shares": ["links"]} | N2))
        with wording.raises(Definite, "servers"):
            await nemesis.invoke(Call("inject", 2, {"kind": "kill", "target": "one", "nodes": ["n3"]}))
        assert await nemesis.heal_all() == []

    on_cluster(story)


def test_members_that_are_no_nodes_are_left_alone() -> None:
    """Members that clients have added are ignored."""

    async def story(cluster: Cluster, nemesis: Nemesis, system: Changing) -> None:
        for known in system.lists.values():
            known.add("127.1.0.1")
        told = await nemesis.invoke(Call("inject", 0, {"kind": "membership"} | N2))
        assert told["evidence"]["members"] == ["n1", "n3", "n4", "n5"]
        await nemesis.invoke(Call("heal", 0, {"kind": "membership"}))

    on_cluster(story)


@pytest.mark.parametrize(
    ("params", "facts"),
    [
        ({"target": "all", "nodes": ["n1"]}, ["target"]),
        ({"target": "one", "nodes": ["n9"]}, ["n9"]),
    ],
)
def test_impossible_targets_are_refused(params: dict[str, Any], facts, wording) -> None:
    """Some members must stay, and only nodes of the cluster can leave."""
    with wording.raises(UsageError, *facts):
        family("membership").check(params, NAMES)


def test_a_small_cluster_is_refused(wording) -> None:
    """No node can leave a cluster of two, whether that was planned or read from a file."""
    for refuse in (
        lambda: family("membership").check(N2, NAMES[:2]),
        lambda: family("membership").plan(Random(1), NAMES[:2]),
    ):
        with wording.raises(UsageError, "membership", 3, 2):
            refuse()


def test_a_system_that_cannot_change_its_members_is_refused(wording) -> None:
    """The fault is refused before the run starts, and again if it is injected all the same."""
    schedule = Schedule((Step(fault=0, kind="membership", start_s=1, stop_s=2, params=N2),))
    config = RunConfig(system="memory")
    check_possible(schedule, config, MemoryBackend("0"), Changing())
    with pytest.raises(UsageError, match=r"membership.* memory"):
        check_possible(schedule, config, MemoryBackend("0"), Memory())

    async def story(cluster: Cluster, nemesis: Nemesis, system: Memory) -> None:
        with wording.raises(FaultError):
            await nemesis.invoke(Call("inject", 0, {"kind": "membership"} | N2))

    on_cluster(story, Memory)


class Dismissing(Changing):
    """It can remove a member and leave its server alone. A removal hangs while `is_stuck`."""

    is_stuck = False

    async def dismiss_member(self, node: Node) -> None:
        if self.is_stuck:
            await asyncio.Event().wait()
        for members in self.lists.values():
            members.discard(node.name)


async def inject(nemesis, number, kind, nodes, **params):
    return await nemesis.invoke(Call("inject", number, {"kind": kind, "target": "one", "nodes": nodes} | params))


async def dead(cluster):
    return [name for name, node in cluster.nodes.items() if await node.state() == "dead"]


def test_a_follower_leaves_if_the_leader_refuses() -> None:
    """A follower that an undisturbed cluster fails to remove is still an error."""

    class Refusing(Changing):
        refuses = ""

        async def remove(self, node: Node) -> None:
            if node.name == self.refuses:
                raise ClusterError("refused")
            await super().remove(node)

    async def story(cluster, nemesis, system):
        leader = system.refuses = await cluster.leader()
        follower = min({*NAMES} - {leader})
        result = await inject(nemesis, 0, "membership", [leader])
        assert (result["refused"], result["removed"]) == ([leader], [follower])
        assert await nemesis.heal_all() == []

        system.refuses = follower
        with pytest.raises(ClusterError):
            await inject(nemesis, 1, "membership", [follower])

    on_cluster(story, Refusing)


@pytest.mark.parametrize(("make", "removed", "runs_on"), [(Dismissing, NAMES[:3], True), (Changing, ["n1"], False)])
def test_several_leave_and_run_on_where_the_system_can_do_that(make, removed, runs_on) -> None:
    """Two members stay, and the result says what was done."""

    async def story(cluster, nemesis, system):
        result = await inject(nemesis, 0, "membership", NAMES[:4], runs_on=True)
        assert (result["removed"], result["runs_on"]) == (removed, runs_on)
        assert await dead(cluster) == ([] if runs_on else removed)
        assert await nemesis.heal_all() == []

    on_cluster(story, make)


def test_no_node_joins_beside_a_removed_server_and_a_second_heal_spares_new_members() -> None:
    """A removed server could form a majority with empty nodes."""

    async def story(cluster, nemesis, system):
        dead_at_joins = []
        add = system.add

        async def fail_second_join(node):
            dead_at_joins.append(await dead(cluster))
            if len(dead_at_joins) == 2:
                raise ClusterError("too slow")
            await add(node)

        system.add = fail_second_join
        await inject(nemesis, 0, "membership", ["n1", "n2"], runs_on=True)
        assert await nemesis.heal_all()
        assert await nemesis.heal_all() == []
        assert dead_at_joins[:3] == [["n1", "n2"], ["n1"], ["n1"]]

    on_cluster(story, Dismissing)


def test_kills_and_removals_spare_each_others_nodes() -> None:
    """Otherwise the heal of a kill would start a removed server."""

    async def story(cluster, nemesis, system):
        await inject(nemesis, 0, "kill", ["n1"])
        assert (await inject(nemesis, 1, "membership", ["n1"], shares=["servers"]))["removed"] == ["n2"]
        await nemesis.invoke(Call("heal", 0, None))
        with pytest.raises(Definite):
            await inject(nemesis, 2, "kill", ["n2"])
        assert (await inject(nemesis, 3, "kill", ["n2", "n3"]))["nodes"] == ["n3"]
        assert await nemesis.heal_all() == []

    on_cluster(story, Dismissing)


def test_an_interrupted_removal_ends_no_server_and_the_heal_completes_it() -> None:
    """No further node leaves, because the first removal may still take effect."""

    async def story(cluster, nemesis, system):
        system.is_stuck = True
        await inject(nemesis, 0, "kill", ["n1"])
        result = await inject(nemesis, 1, "membership", ["n2", "n3"], shares=["servers"])
        assert (result["removed"], result["interrupted"]) == ([], ["n2"])
        assert await dead(cluster) == ["n1"]

        system.is_stuck = False
        await nemesis.invoke(Call("heal", 0, None))
        evidence = (await nemesis.invoke(Call("heal", 1, None)))["evidence"]
        assert (evidence["removed"], evidence["members"]) == (["n2"], NAMES)

    on_cluster(story, Dismissing)


def test_a_member_that_crashes_during_a_change_is_restarted() -> None:
    """Otherwise the fault would wait for that member's list until its timeout."""

    async def story(cluster, nemesis, system):
        await inject(nemesis, 0, "membership", ["n2"], runs_on=True)
        await cluster.nodes["n1"].signal(signal.SIGKILL)
        assert (await nemesis.invoke(Call("heal", 0, None)))["evidence"]["restarted"] == ["n1"]

    on_cluster(story, Dismissing)


def test_a_member_that_crashes_after_a_refusal_is_restarted_with_its_data() -> None:
    """It is still a member, and `add` would erase it if it were dead."""

    class Refusing(Dismissing):
        async def dismiss_member(self, node: Node) -> None:
            raise RemovalRefused("no")

        async def add(self, node: Node) -> None:
            assert await node.state() == "running"

    async def story(cluster, nemesis, system):
        assert "n2" in (await inject(nemesis, 0, "membership", ["n2"], runs_on=True))["refused"]
        await cluster.nodes["n2"].signal(signal.SIGKILL)
        assert (await nemesis.invoke(Call("heal", 0, None)))["evidence"]["crashed"] == ["n2"]

    on_cluster(story, Refusing)


@pytest.mark.parametrize(
    ("make", "growth", "timeouts", "joins"),
    [
        (Dismissing, 1, 2, True),
        (Dismissing, 0, 1, False),
        (Dismissing, 1, membership.JOIN_WAITS_MAX, False),
        (Changing, 1, 1, False),
    ],
)
def test_a_join_gets_more_time_while_the_node_catches_up(make, growth, timeouts, joins, monkeypatch) -> None:
    """The wait has a limit, and needs a system that can resume a join."""
    monkeypatch.setattr(membership, "WATCH_S", 0.001)
    if not growth:
        monkeypatch.setattr(membership, "PROGRESS_S", 0.02)

    async def story(cluster, nemesis, system):
        indexes = itertools.count(step=growth)
        tries = itertools.count()
        add = system.add

        async def add_slowly(node):
            if next(tries) < timeouts:
                raise ClusterError("too slow")
            await add(node)

        async def status(node):
            return NodeStatus("learner", revision=next(indexes))

        await inject(nemesis, 0, "membership", ["n2"])
        system.add = add_slowly
        system.status = status
        assert (await nemesis.heal_all() == []) == joins

    on_cluster(story, make)
