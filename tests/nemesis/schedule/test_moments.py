"""Moments: which change is one, and how a fault waits for it."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from kingslayer.api.capabilities import NodeStatus
from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.history.op import Call
from kingslayer.nemesis import MomentWatcher, Nemesis, sentences
from kingslayer.nemesis.schedule.moments import FAST_POLL_S, MOMENTS, UNSEEN, has_come
from kingslayer.options.config import When
from tests.virtual_time import run

FOLLOWS = NodeStatus("follower", 3, "n1")
LOST = NodeStatus("follower", 3, None)
RUNS = NodeStatus("candidate", 4, None)
LEADS = NodeStatus("leader", 4, "n2")
AGAIN = NodeStatus("leader", 6, "n2")
NAMES = ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    ("before", "now", "moments"),
    [
        (None, LEADS, set()),
        (FOLLOWS, FOLLOWS, set()),
        (FOLLOWS, LEADS, {"became leader"}),
        (RUNS, LEADS, {"became leader"}),
        (LEADS, AGAIN, {"became leader"}),
        (LEADS, LEADS, set()),
        (LEADS, FOLLOWS, {"lost leadership"}),
        (FOLLOWS, LOST, {"election"}),
        (FOLLOWS, RUNS, {"election"}),
        (LOST, RUNS, {"election"}),
        (RUNS, RUNS, set()),
        (RUNS, FOLLOWS, set()),
        (LEADS, RUNS, {"lost leadership", "election"}),
    ],
)
def test_what_is_news(before: NodeStatus | None, now: NodeStatus, moments: set[str]) -> None:
    """A moment is a change of a node's status. A state that was there before, or the first status, is none."""
    assert {moment for moment in MOMENTS if moment != "log line" and has_come(moment, before, now)} == moments


def awaited(moment: str, pattern: str = "", within_s: float = 5.0, number: int = 0) -> Call:
    """Return the call that waits for a moment."""
    return Call(
        "await", number, {"kind": "pause", "moment": moment, "pattern": pattern, "lasts_s": 1, "within_s": within_s}
    )


def on_cluster(story: Callable[[Cluster, Nemesis, MomentWatcher], Awaitable[None]]) -> None:
    """Run a story on three nodes in memory."""

    async def whole() -> None:
        cluster = Cluster(MemoryBackend("test"), Memory(), NAMES)
        await cluster.up([])
        await cluster.boot()
        watcher = MomentWatcher(cluster.nodes, cluster.system.logs)
        try:
            await story(cluster, Nemesis(cluster, watcher), watcher)
        finally:
            await cluster.down()

    asyncio.run(whole())


def test_a_cluster_has_settled_when_all_have_answered_and_one_leads() -> None:
    """Answers from before the wait do not count: such a node may be dead by now."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        watcher.report("n3", FOLLOWS)
        waiting = asyncio.create_task(watcher.wait(When(moment="settled", lasts_s=1)))
        for node, status in (("n1", FOLLOWS), ("n2", LEADS), ("n2", RUNS), ("n3", LOST), ("n2", AGAIN)):
            await asyncio.sleep(0)
            watcher.report(node, status)
        assert ((await waiting).node, (await waiting).said["term"]) == ("n2", AGAIN.term)

    on_cluster(story)


def test_a_cluster_is_unsettled_while_a_node_is_silent_or_none_leads():
    """A system without statuses or without leaders is not waited for."""

    async def story():
        watcher, seen = MomentWatcher({}, ()), []
        for statuses in ((), (LOST, LOST), (FOLLOWS, LEADS), (LOST, RUNS), (LEADS,), (FOLLOWS, AGAIN)):
            await asyncio.sleep(2)
            for node, status in zip(NAMES, statuses, strict=False):
                watcher.report(node, status)
            seen.append(watcher.is_settled())
        return seen

    assert run(story()) == [True, True, True, False, False, True]


def test_the_fault_hits_whom_the_moment_was_seen_on() -> None:
    """The fault hits the node on which the moment was seen, and records the moment."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        watcher.report("n3", FOLLOWS)
        wait = asyncio.create_task(nemesis.invoke(awaited("became leader")))
        await watcher.pause(60)  # it hurries as soon as somebody waits
        watcher.report("n3", FOLLOWS)
        watcher.report("n3", LEADS)
        said = await wait
        assert (said["node"], said["said"]["term"]) == ("n3", 4)
        value = {"kind": "pause", "target": "one", "nodes": ["moment"]}
        result = await nemesis.invoke(Call("inject", 0, value))
        assert (result["nodes"], result["moment"]["node"]) == (["n3"], "n3")
        assert await cluster.nodes["n3"].state() == "paused"
        assert await nemesis.heal_all() == []

    on_cluster(story)


def test_a_line_of_a_log_is_a_moment() -> None:
    """Only a new and complete line counts, on any node."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        node: Any = cluster.nodes["n2"]
        node.log("elected long ago")
        wait = asyncio.create_task(nemesis.invoke(awaited("log line", r"elected \w+")))
        loop = asyncio.get_running_loop()
        until = loop.time() + 5 * FAST_POLL_S
        while loop.time() < until:
            await asyncio.sleep(FAST_POLL_S)
        assert not wait.done()
        node.log("nothing")
        node.log("elected now")
        said = await wait
        assert (said["node"], said["said"]["line"]) == ("n2", "elected now")

    on_cluster(story)


@pytest.mark.parametrize("call", [awaited("election", within_s=0.02), awaited("log line", "x", within_s=0.02)])
def test_what_does_not_come_certainly_did_not_happen(call: Call, wording) -> None:
    """The wait ends after its time limit, and the error names the moment."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        with wording.raises(Definite, "0.02", call.value["moment"]):
            await nemesis.invoke(call)
        assert nemesis.active() == []

    on_cluster(story)


def test_the_delay_counts_from_the_moment() -> None:
    """The delay begins when the moment is seen."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        call = awaited("became leader")
        loop = asyncio.get_running_loop()
        wait = asyncio.create_task(nemesis.invoke(Call("await", 0, call.value | {"delay_ms": 60})))
        await watcher.pause(60)
        watcher.report("n1", FOLLOWS)
        before_s = loop.time()
        watcher.report("n1", LEADS)
        await wait
        assert loop.time() - before_s >= 0.06 - 0.001

    on_cluster(story)


def test_a_fault_that_meets_another_does_not_come(wording) -> None:
    """If another fault is active on the moment's node, the later fault is not injected. On another node it is."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        await nemesis.invoke(Call("inject", 7, {"kind": "kill", "target": "one", "nodes": ["n2"]}))
        for node, number in (("n2", 0), ("n3", 1)):
            wait = asyncio.create_task(nemesis.invoke(awaited("became leader", number=number)))
            await watcher.pause(60)
            watcher.report(node, FOLLOWS)
            watcher.report(node, LEADS)
            await wait
        value = {"kind": "pause", "target": "one", "nodes": ["moment"]}
        with wording.raises(Definite, "fault 7", "kill", "n2"):
            await nemesis.invoke(Call("inject", 0, value))
        assert (await nemesis.invoke(Call("inject", 1, value)))["nodes"] == ["n3"]
        assert [call.key for call in nemesis.active()] == [1, 7]
        assert await nemesis.heal_all() == []
        assert [await node.state() for node in cluster.nodes.values()] == ["running"] * 3

    on_cluster(story)


def test_two_faults_of_one_kind_meet_on_one_node_alone(wording) -> None:
    """A second fault of a kind is refused on the same node, but not on another one, and each is healed by itself."""

    async def story(cluster: Cluster, nemesis: Nemesis, watcher: MomentWatcher) -> None:
        for number, name in enumerate(("n1", "n2")):
            await nemesis.invoke(Call("inject", number, {"kind": "pause", "target": "one", "nodes": [name]}))
        with wording.raises(Definite, "fault 0", "pause", "n1"):
            await nemesis.invoke(Call("inject", 2, {"kind": "pause", "target": "minority", "nodes": ["n1"]}))
        assert (await nemesis.invoke(Call("heal", 2, {"kind": "pause"})))["evidence"] == {}
        await nemesis.invoke(Call("heal", 0, {"kind": "pause"}))
        assert [await node.state() for node in cluster.nodes.values()] == ["running", "paused", "running"]
        await cluster.nodes["n2"].signal(signal.SIGKILL)  # a server that dies while it is paused
        await nemesis.invoke(Call("heal", 1, {"kind": "pause"}))
        assert await cluster.nodes["n2"].state() == "dead"

    on_cluster(story)


def test_a_report_claims_no_status_that_was_not_seen() -> None:
    """A guessed leader and a missed event are named as such."""
    assert "seemed" in sentences.moment({"moment": {"node": "n2", "guessed": True}})
    assert "not seen" in sentences.moment({"moment": {"node": "n2", UNSEEN: "log line"}})
