"""Nodes in memory behave like real machines: states, cut links and test packets."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.parts import PARTS, Arrivals
from kingslayer.api.protocols import CLIENT_PROCESSES
from kingslayer.api.relays import RELAYS
from kingslayer.clusters.systems.memory import MemoryBackend, MemoryNode


def on_nodes(story: Callable[[list[MemoryNode]], Awaitable[None]]) -> None:
    """Run `story` on three nodes."""

    async def run() -> None:
        backend = MemoryBackend("test")
        assert backend.probe() is None
        nodes = [node for node in await backend.up(["n1", "n2", "n3"], []) if isinstance(node, MemoryNode)]
        await story(nodes)
        await backend.down()

    asyncio.run(run())


def test_states(wording) -> None:
    """Signals make a server dead, running or paused, and only a dead server can be started."""

    async def story(nodes: list[MemoryNode]) -> None:
        node = nodes[0]
        assert await node.state() == "dead"
        await node.signal(signal.SIGCONT)
        assert await node.state() == "dead"
        first = await node.start(["server"])
        with wording.raises(ClusterError, "n1", "running"):
            await node.start(["server"])
        await node.signal(signal.SIGSTOP)
        assert await node.state() == "paused"
        with wording.raises(ClusterError, "n1", "paused"):
            await node.start(["server"])
        await node.signal(signal.SIGCONT)
        assert await node.state() == "running"
        await node.signal(signal.SIGSTOP)
        await node.signal(signal.SIGKILL)
        assert await node.state() == "dead"
        assert await node.start(["server"]) != first

    on_nodes(story)


def test_test_packets_obey_the_receivers_links() -> None:
    """Packets of a source that is cut off are dropped and counted. The other direction is open, without servers too."""

    async def story(nodes: list[MemoryNode]) -> None:
        one, two, three = nodes
        await one.links.cut([two.ip])
        assert await one.links.dropped() == {two.ip: 0}
        for node in nodes:
            await node.probes.send([other.ip for other in nodes if other is not node], count=2)
        assert await one.probes.received() == {three.ip: Arrivals(2)}
        assert await one.links.dropped() == {two.ip: 2}
        assert await two.probes.received() == {one.ip: Arrivals(2), three.ip: Arrivals(2)}
        await one.links.cut([])
        assert await one.probes.received() == {}
        await two.probes.send([one.ip, "203.0.113.7"])
        assert await one.probes.received() == {two.ip: Arrivals(1)}
        assert await one.links.dropped() == {}

    on_nodes(story)


def test_what_a_node_in_memory_lacks_is_known_before(wording) -> None:
    """The backend names every part that its nodes do not have, and such a part cannot be reached."""
    backend = MemoryBackend("test")
    (node,) = asyncio.run(backend.up(["n1"], []))
    assert set(backend.lacks) == PARTS.keys() - {"links", "probes"} | {CLIENT_PROCESSES, RELAYS}
    for part in sorted(PARTS.keys() & backend.lacks.keys()):
        with wording.raises(AttributeError, part):
            getattr(node, part)


def test_wipe_makes_it_as_new() -> None:
    """After a wipe no server runs, no link is cut and the folder is empty."""

    async def story(nodes: list[MemoryNode]) -> None:
        node = nodes[0]
        await node.start(["server", "--flag"])
        await node.links.cut([nodes[1].ip])
        assert (await node.read("server.log")).endswith(b" start 1: server --flag\n")
        assert await node.read("server.log", tail_bytes=5) == b"flag\n"
        assert await node.read("server.log", tail_bytes=0) == b""
        await node.wipe()
        assert await node.state() == "dead"
        assert await node.links.dropped() == {}
        assert await node.read("server.log") == b""

    on_nodes(story)


def test_it_has_no_commands() -> None:
    """A command fails like one that a shell cannot find."""

    async def story(nodes: list[MemoryNode]) -> None:
        code, output = await nodes[0].run(["ls", "-l"])
        assert code == 127
        assert "ls: command not found" in output

    on_nodes(story)


def test_two_backends_share_nothing() -> None:
    """Links that are cut in one cluster are open in another one with the same names and addresses."""

    async def run() -> None:
        (one,), (two,) = [await MemoryBackend(run_id).up(["n1"], []) for run_id in ("a", "b")]
        await one.links.cut(["192.0.2.2"])
        assert await two.links.dropped() == {}
        await one.probes.send([two.ip])
        assert await two.probes.received() == {}

    asyncio.run(run())


def test_too_many_nodes(wording) -> None:
    """More nodes than addresses are a UsageError."""
    with wording.raises(UsageError, 255, 254):
        asyncio.run(MemoryBackend("test").up([f"n{number}" for number in range(255)], []))
