"""The nemesis on nodes in memory: injecting, measuring, healing, and errors."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import FaultError, InternalError, UsageError
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.clusters.systems.noop import Noop
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.history.op import Call
from kingslayer.nemesis import FAMILIES, Nemesis, family, measure
from kingslayer.nemesis.grudge import SHAPES, grudge

FITTING = [name for name, each in FAMILIES.items() if not each.why_impossible(MemoryBackend(""), Memory())]
FITTING.remove("grow")  # it needs the clients of a run
FITTING.remove("rolling-restart")  # it waits between its steps, so its own tests use virtual time
NAMES = ["n1", "n2", "n3", "n4", "n5"]
PAUSE_N2 = {"kind": "pause", "target": "one", "nodes": ["n2"]}
KILL_N2 = {"kind": "kill", "target": "one", "nodes": ["n2"]}


def on_cluster(story: Callable[[Cluster, Nemesis], Awaitable[None]], system: type[Memory | Noop] = Memory) -> None:
    """Run `story` on a cluster of five nodes in memory."""

    async def run() -> None:
        cluster = Cluster(MemoryBackend("test"), system(), NAMES)
        await cluster.up([])
        await cluster.boot()
        await story(cluster, Nemesis(cluster))
        await cluster.down()

    asyncio.run(run())


def inject(value: dict[str, Any], number: int = 0) -> Call:
    """Return the call that injects a fault."""
    return Call("inject", number, value)


def heal(kind: str, number: int = 0) -> Call:
    """Return the call that heals a fault."""
    return Call("heal", number, {"kind": kind})


async def states(cluster: Cluster) -> list[str]:
    """Return the state of each node's server."""
    return [await node.state() for node in cluster.nodes.values()]


async def whole(cluster: Cluster) -> bool:
    """Return whether no fault is active."""
    rules = [await node.links.dropped() for node in cluster.nodes.values()]
    return not (any(rules) or "idle" in cluster.traffic.stops) and set(await states(cluster)) == {"running"}


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the nemesis look again without a pause."""
    monkeypatch.setattr(measure, "PAUSE_S", 0)


@pytest.mark.parametrize("name", FITTING)
def test_every_plan_can_be_injected_and_healed(name: str) -> None:
    """Every planned fault takes effect, returns its evidence, and leaves nothing after its heal."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        for seed in range(60):
            params = family(name).plan(Random(seed), NAMES)
            leader = await cluster.leader()
            result = await nemesis.invoke(inject({"kind": name} | params, seed))
            assert not await whole(cluster)
            assert result["evidence"]
            assert {"kind": name} | params == {key: result[key] for key in ["kind", *params]} | (
                {"nodes": params["nodes"]} if "leader" in params.get("target", "") else {}
            )
            assert "leader" not in result.get("nodes", [])
            if params.get("target") == "all-but-leader":
                assert result["nodes"] == [node for node in NAMES if node != leader]
            healed = await nemesis.invoke(heal(name, seed))
            assert healed["evidence"]
            assert await whole(cluster)
        assert await nemesis.heal_all() == []

    on_cluster(story)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("way", ["quick", "natural"])
def test_partition_sets_the_shapes_rules(shape: str, way: str) -> None:
    """The links that are cut are those of the shape, with the current leader, and the evidence counts every link."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        leader = await cluster.leader()
        result = await nemesis.invoke(inject({"kind": "partition", "shape": shape, "order": NAMES, "heal": way}))
        expected = grudge(shape, NAMES, leader)  # type: ignore[arg-type]
        for name, node in cluster.nodes.items():
            assert (await node.links.dropped()).keys() == {cluster.nodes[source].ip for source in expected[name]}
        dropped = sum(map(len, expected.values()))
        assert result["evidence"] == {"heard": 20 - dropped, "dropped": dropped, "looks": 1}
        assert result["unheard"] == {name: sorted(cut) for name, cut in expected.items() if cut}
        assert result.get("leader") == (leader if shape == "isolate-leader" else None)
        assert "evidence" in await nemesis.invoke(heal("partition"))
        assert await whole(cluster)

    on_cluster(story)


def test_an_unknown_leader_is_replaced_and_it_is_said(wording) -> None:
    """If the system reports no leader, another node is hit, and a note says so."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        result = await nemesis.invoke(
            inject({"kind": "kill", "target": "leader", "nodes": ["leader"], "otherwise": "n3"})
        )
        assert result["nodes"] == ["n3"]
        wording(result["note"], "leader", "n3")
        await nemesis.invoke(heal("kill"))
        cut = {"kind": "partition", "shape": "isolate-leader", "order": ["n4", "n1", "n2", "n3", "n5"]}
        result = await nemesis.invoke(inject(cut, 1))
        wording(result["note"], "leader", "n4")
        assert result["unheard"]["n4"] == ["n1", "n2", "n3", "n5"]

    on_cluster(story, Noop)


def test_a_leader_is_looked_up_when_it_is_hit() -> None:
    """Two kills of the leader hit the node that leads at that time."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        value = {"kind": "kill", "target": "leader", "nodes": ["leader"], "otherwise": "n1"}
        for number in range(2):
            leader = await cluster.leader()
            assert (await nemesis.invoke(inject(value, number)))["nodes"] == [leader]
            assert await cluster.leader() not in (leader, None)

    on_cluster(story)


def test_healing_twice_or_without_a_fault_is_harmless() -> None:
    """A heal of a fault that is not active does nothing."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        await nemesis.invoke(heal("pause", 7))
        for name in FITTING:
            fault = family(name).make(cluster, family(name).plan(Random(1), NAMES))
            await fault.heal()
            await fault.inject()
            await fault.verify()
            for _ in range(2):
                await fault.heal()
                assert await whole(cluster)

    on_cluster(story)


@pytest.mark.usefixtures("hasty")
def test_rules_that_do_not_take_effect_are_an_error(wording) -> None:
    """It is an error if a link stays open, or if it is silent but has counted no dropped packets."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        async def ignore(sources: Sequence[str]) -> None: ...

        async def send_nothing(targets: Sequence[str], **more: int) -> None: ...

        node: Any = cluster.nodes["n1"]
        cut = {"kind": "partition", "shape": "one", "order": NAMES}
        node.links.cut = ignore
        with wording.raises(FaultError, "n1", "n2", "n3", "n4", "n5"):
            await nemesis.invoke(inject(cut))
        del node.links.cut
        await nemesis.invoke(heal("partition"))
        assert await whole(cluster)
        node.probes.send = send_nothing
        with wording.raises(FaultError, "n2", "n1"):
            await nemesis.invoke(inject(cut, 1))
        with wording.raises(FaultError, "n2", "n1", "n3"):
            await nemesis.invoke(heal("partition", 1))
        del node.probes.send
        assert await nemesis.heal_all() == []
        assert await whole(cluster)

    on_cluster(story)


@pytest.mark.usefixtures("hasty")
def test_a_rule_too_many_is_an_error(wording) -> None:
    """It is an error if a partition cuts a link that should be open."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        node: Any = cluster.nodes["n5"]
        plain = node.links.cut

        async def block_more(sources: Sequence[str]) -> None:
            await plain([*sources, cluster.nodes["n4"].ip])

        node.links.cut = block_more
        with wording.raises(FaultError, "n5", "n4"):
            await nemesis.invoke(inject({"kind": "partition", "shape": "one", "order": NAMES}))

    on_cluster(story)


@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize(("value", "name"), [(PAUSE_N2, "SIGSTOP"), (KILL_N2, "SIGKILL")])
def test_a_signal_that_does_not_take_effect_is_an_error(value: dict[str, Any], name: str, wording) -> None:
    """It is an error if a server goes on running after a pause or a kill."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        async def ignore(number: int) -> None: ...

        node: Any = cluster.nodes["n2"]
        node.signal = ignore
        with wording.raises(FaultError, name, "n2"):
            await nemesis.invoke(inject(value))
        assert await nemesis.heal_all() == []

    on_cluster(story)


@pytest.mark.parametrize("value", [PAUSE_N2, KILL_N2])
def test_a_server_that_crashed_cannot_be_hit(value: dict[str, Any], wording) -> None:
    """A fault on a dead server is an error, and the heal of a kill starts the server."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        await cluster.nodes["n2"].signal(signal.SIGKILL)
        with wording.raises(FaultError, "n2", "dead"):
            await nemesis.invoke(inject(value))
        await nemesis.invoke(heal(value["kind"]))
        assert await cluster.nodes["n2"].state() == ("running" if value is KILL_N2 else "dead")

    on_cluster(story)


def test_a_half_failed_inject_is_healed_whole() -> None:
    """If an inject fails on one node, the other nodes are healed, and the error is reported."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        async def fail(*args: object) -> None:
            raise ConnectionError("agent of n2 is gone")

        node: Any = cluster.nodes["n2"]
        node.links.cut = node.signal = fail
        with pytest.raises(FaultError, match="agent of n2 is gone"):
            await nemesis.invoke(inject({"kind": "partition", "shape": "halves", "order": NAMES}))
        assert any([await each.links.dropped() for each in cluster.nodes.values()])
        with pytest.raises(FaultError, match="agent of n2 is gone"):
            await nemesis.invoke(inject({"kind": "pause", "target": "minority", "nodes": ["n1", "n2"]}, 1))
        assert (await states(cluster))[:2] == ["paused", "running"]
        errors = await nemesis.heal_all()
        assert [str(error).split(":")[0] for error in errors] == ["SIGCONT", "heal of the partition"]
        assert await whole(cluster)
        del node.links.cut, node.signal
        assert await nemesis.heal_all() == []

    on_cluster(story)


def test_misuse_is_told_apart(wording) -> None:
    """Unknown families, nodes and parameters are usage errors, and a second inject is an internal error."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        with wording.raises(UsageError, "fire") as caught:
            await nemesis.invoke(inject({"kind": "fire"}))
        assert caught.value.hint.startswith(f"choose from {', '.join(FAMILIES)};")
        with wording.raises(UsageError, "kill", "n9"):
            await nemesis.invoke(inject({"kind": "kill", "target": "one", "nodes": ["n9"]}))
        with wording.raises(UsageError, "pause"):
            await nemesis.invoke(inject({"kind": "pause"}))
        await nemesis.invoke(inject(PAUSE_N2))
        with wording.raises(InternalError, "fault 0"):
            await nemesis.invoke(inject(PAUSE_N2))
        with wording.raises(InternalError, "read"):
            await nemesis.invoke(Call("read"))

    on_cluster(story)


UNFIT: list[tuple[dict[str, Any], str]] = [
    ({"kind": "power", "target": "one", "nodes": ["n2"]}, "disk"),
    ({"kind": "disk", "target": "one", "nodes": ["n2"], "trouble": "full"}, "disk and flush_delay"),
    ({"kind": "clock", "target": "one", "nodes": ["n2"], "shape": "offset", "offset_ms": 5}, "clock"),
    ({"kind": "packets", "shape": "all", "order": NAMES, "loss": 0.5}, "packets"),
    ({"kind": "access", "target": "one", "nodes": ["n2"], "cut": True}, "packets"),
    ({"kind": "process", "target": "one", "nodes": ["n2"], "action": "stop"}, "cpu and memory"),
]


@pytest.mark.parametrize(("value", "missing"), UNFIT, ids=[value["kind"] for value, _ in UNFIT])
def test_a_fault_needs_the_parts_that_it_uses(value: dict[str, Any], missing: str, wording) -> None:
    """A fault is refused if a node lacks a part that it uses, and needs no heal."""

    async def story(cluster: Cluster, nemesis: Nemesis) -> None:
        with wording.raises(UsageError, value["kind"], "n1", missing):
            await nemesis.invoke(inject(value))
        assert nemesis.active() == []

    on_cluster(story)


def test_families_are_listed_for_people() -> None:
    """Each family has a summary that fits on one line of a terminal, and its key is its name."""
    assert all(name == each.name and 0 < len(each.summary) <= 100 for name, each in FAMILIES.items())
