"""Several faults at once on a real cluster of coordinators: each is verified and healed, whatever else is active."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Backend, Node
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.recovery import silent_nodes
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis
from tests import inner
from tests.support.real.clock_servers import shows_offset
from tests.support.real.judged import COMMAND
from tests.support.real.own_cache import environment
from tests.support.real.remains import servers_on_host
from tests.support.real.waiting import until, until_now
from tests.wording import gives

pytestmark = pytest.mark.real

RUN = ("run", "coordinator", "--backend", "netns", "--nodes", "3", "--rate", "100")
NAMES = ["n1", "n2", "n3"]
HOUR_MS = 3_600_000
SKEW_N1: dict[str, Any] = {
    "kind": "clock", "target": "one", "nodes": ["n1"], "shape": "offset", "offset_ms": HOUR_MS
}  # fmt: skip
KILL_N1: dict[str, Any] = {"kind": "kill", "target": "one", "nodes": ["n1"]}
PAUSE_N1: dict[str, Any] = {"kind": "pause", "target": "one", "nodes": ["n1"]}
SLOW: dict[str, Any] = {"kind": "packets", "shape": "all", "order": NAMES, "delay_ms": 20}
CUT: dict[str, Any] = {"kind": "partition", "shape": "one", "order": NAMES}

Story = Callable[[Cluster, Nemesis], Awaitable[None]]


async def staged(backend: Backend, nodes: Sequence[Node], story: Story) -> None:
    """Start the coordinator, run a scenario, and check that every node is as before."""
    cluster = Cluster(backend, Coordinator(), [node.name for node in nodes])
    cluster.nodes = {node.name: node for node in nodes}
    await cluster.boot()
    nemesis = Nemesis(cluster)
    await story(cluster, nemesis)
    assert nemesis.active() == []
    assert not await silent_nodes(cluster, 20)
    for node in nodes:
        assert (await node.state(), await node.links.dropped(), (await node.packets.shaped()).rules) == (
            "running",
            {},
            0,
        )
        assert all(clock.intact for clock in await node.clock.read())


@pytest.fixture
def tell(on_netns: Callable[..., Any]) -> Callable[[Story], None]:
    """Run a scenario on a new cluster of three nodes in namespaces."""

    def run(story: Story) -> None:
        paths = asyncio.run(Coordinator().install())
        on_netns(staged, story, nodes=3, paths=paths)

    return run


async def inject(nemesis: Nemesis, number: int, value: dict[str, Any]) -> dict[str, Any]:
    """Inject a fault and return what was measured."""
    result = await nemesis.invoke(Call("inject", number, value))
    evidence: dict[str, Any] = result["evidence"]
    return evidence


async def heal(nemesis: Nemesis, number: int) -> dict[str, Any]:
    """Heal a fault and return what was measured."""
    evidence: dict[str, Any] = (await nemesis.invoke(Call("heal", number, {})))["evidence"]
    return evidence


async def has_offset(cluster: Cluster, name: str, offset_ms: int) -> bool:
    """Return whether a thread of a server reads a clock with this offset, within the error of that reading."""
    clocks = await cluster.nodes[name].clock.read()
    reading = clocks[0].readings["realtime"]
    return abs(reading.offset_ns - offset_ms * 10**6) <= reading.error_ns < 10**9


async def skew_outlives_a_kill(cluster: Cluster, nemesis: Nemesis) -> None:
    await inject(nemesis, 0, SKEW_N1)
    await inject(nemesis, 1, KILL_N1)
    await heal(nemesis, 1)
    assert await has_offset(cluster, "n1", HOUR_MS)
    began_s = time.monotonic()
    last_ms = (await heal(nemesis, 0))["last_ms"]["n1"]
    assert abs(last_ms - HOUR_MS) <= (time.monotonic() - began_s) * 1000 / 2  # half of the reading's duration at most
    assert await has_offset(cluster, "n1", 0)


async def skew_of_the_dead_waits_for_them(cluster: Cluster, nemesis: Nemesis) -> None:
    await inject(nemesis, 0, KILL_N1)
    skew = asyncio.create_task(inject(nemesis, 1, SKEW_N1))
    both = dict(SKEW_N1, nodes=["n2", "n3"], target="majority")
    assert set((await inject(nemesis, 2, both))["offsets_ms"]) == {"n2", "n3"}
    assert not skew.done()
    await heal(nemesis, 0)
    assert shows_offset(await skew, "n1", HOUR_MS)
    await heal(nemesis, 2)
    await heal(nemesis, 1)


async def skew_is_healed_while_its_server_is_dead(cluster: Cluster, nemesis: Nemesis) -> None:
    await inject(nemesis, 0, SKEW_N1)
    await inject(nemesis, 1, KILL_N1)
    assert (await heal(nemesis, 0))["last_ms"] == {}
    await heal(nemesis, 1)
    assert await has_offset(cluster, "n1", 0)


async def skew_of_a_paused_server(cluster: Cluster, nemesis: Nemesis) -> None:
    await inject(nemesis, 0, PAUSE_N1)
    await inject(nemesis, 1, SKEW_N1)
    await heal(nemesis, 0)
    await inject(nemesis, 0, PAUSE_N1)
    await heal(nemesis, 1)
    assert await cluster.nodes["n1"].state() == "paused"
    await heal(nemesis, 0)


async def skew_of_a_server_in_restarts(cluster: Cluster, nemesis: Nemesis) -> None:
    restarts = {"kind": "process", "target": "one", "nodes": ["n1"], "action": "restarts", "period_s": 0.6}
    await inject(nemesis, 0, restarts)
    await inject(nemesis, 1, SKEW_N1)
    await heal(nemesis, 1)
    assert (await heal(nemesis, 0))["rounds"]["n1"] >= 1


async def links_beside_servers(cluster: Cluster, nemesis: Nemesis) -> None:
    for number, (links, servers) in enumerate([(SLOW, PAUSE_N1), (CUT, KILL_N1), (SLOW, KILL_N1), (CUT, PAUSE_N1)]):
        await inject(nemesis, 2 * number, links)
        await inject(nemesis, 2 * number + 1, servers)
        await heal(nemesis, 2 * number)
        await heal(nemesis, 2 * number + 1)


async def a_server_that_died_by_itself(cluster: Cluster, nemesis: Nemesis) -> None:
    node = cluster.nodes["n1"]
    await inject(nemesis, 0, PAUSE_N1)
    await node.signal(signal.SIGKILL)

    async def dead() -> bool:
        return await node.state() == "dead"

    await until(dead, "n1 is dead")
    assert (await heal(nemesis, 0))["states"] == {"n1": "dead"}
    with pytest.raises(FaultError) as caught:
        await inject(nemesis, 1, KILL_N1)
    assert gives(caught.value, "n1", "dead", "before")
    await heal(nemesis, 1)


async def links(cluster: Cluster) -> tuple[set[str], float]:
    """Return who reaches n2 with test packets, and the shortest delay."""
    n2 = cluster.nodes["n2"]
    await n2.probes.received()
    for name in ("n1", "n3"):
        await cluster.nodes[name].probes.send([n2.ip], count=5)
    await asyncio.sleep(0.3)
    heard = await n2.probes.received()
    names = {node.name for node in cluster.nodes.values() if node.ip in heard}
    return names, min((each.delay_ms_min for each in heard.values()), default=0)


async def delays_beneath_a_partition(cluster: Cluster, nemesis: Nemesis) -> None:
    for first, second in ((SLOW, CUT), (CUT, SLOW)):
        await inject(nemesis, 0, first)
        await inject(nemesis, 1, second)
        names, delay_ms = await links(cluster)
        assert (names, delay_ms > 19) == ({"n3"}, True)
        await heal(nemesis, 0)
        await heal(nemesis, 1)


async def one_partition_replaces_another(cluster: Cluster, nemesis: Nemesis) -> None:
    await inject(nemesis, 0, CUT | {"shares": ["links"]})
    assert (await inject(nemesis, 1, CUT | {"order": NAMES[::-1], "shares": ["links"]}))["heard"] == 0
    await heal(nemesis, 0)
    assert (await links(cluster))[0] == {"n1"}
    await heal(nemesis, 1)


STORIES = [
    delays_beneath_a_partition,
    one_partition_replaces_another,
    skew_outlives_a_kill,
    skew_of_the_dead_waits_for_them,
    skew_is_healed_while_its_server_is_dead,
    skew_of_a_paused_server,
    skew_of_a_server_in_restarts,
    links_beside_servers,
    a_server_that_died_by_itself,
]


@pytest.mark.netns
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
def test_faults_beside_one_another(tell: Callable[[Story], None], story: Story) -> None:
    """Several faults on one node are verified and healed separately, and nothing is left of them."""
    tell(story)


STORM = """
[[fault]]
kind = "clock"
at = 0.5
lasts = 50
params = { target = "one", shape = "offset", offset_ms = 60000 }

[[fault]]
kind = "partition"
at = 0.5
lasts = 50

[[fault]]
kind = "pause"
at = 0.5
lasts = 50
params = { target = "one" }

[[fault]]
kind = "kill"
when = "log line"
pattern = "this never happens"
lasts = 1
params = { target = "moment" }
"""


@contextmanager
def storming(folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start a run, and wait until three faults are active and a fourth waits for its moment."""
    (folder / "storm.toml").write_text(STORM)
    words = [*RUN, "--nemesis", "storm.toml", "--time-limit", "60"]
    log = folder / "stderr"
    with log.open("wb") as stderr:
        argv = [str(COMMAND), *words]
        run = subprocess.Popen(argv, cwd=folder, env=environment(folder), stdout=subprocess.DEVNULL, stderr=stderr)
    try:

        def all_active() -> bool:
            active = re.findall(r"active: (\S+, \S+, \S+)$", log.read_text(), re.MULTILINE)
            return any(set(text.split(", ")) == {"clock", "partition", "pause"} for text in active)

        until_now(lambda: all_active() or run.poll() is not None, "three faults are active", 60)
        assert run.poll() is None, log.read_text()
        yield run
    finally:
        run.kill()
        run.wait()


@pytest.mark.netns
def test_an_early_stop_heals_all_that_is_on(tmp_path: Path) -> None:
    """Ctrl-C heals every active fault, ends the wait of another, and leaves nothing."""
    with storming(tmp_path) as run:
        run.send_signal(signal.SIGINT)
        assert run.wait(timeout=40) == 130
    folder = RunFolder(tmp_path / "store/latest")
    summary = folder.summary()
    assert summary is not None
    assert {(fault.kind, fault.verified) for fault in summary.faults} == {
        ("clock", True),
        ("partition", True),
        ("pause", True),
    }
    assert not servers_on_host(tmp_path)


@pytest.mark.netns
def test_kill_9_under_overlapping_faults_leaves_nothing(tmp_path: Path) -> None:
    """5 s after `kill -9` of the harness no server is left, and the incomplete history accuses nobody."""
    with storming(tmp_path) as run:
        assert servers_on_host(tmp_path)
        run.kill()
        run.wait()
        until_now(lambda: not servers_on_host(tmp_path), "no server is left")
    done = inner.run([COMMAND, "check", "store/latest", "--json"], cwd=tmp_path, capture_output=True, text=True)
    summary = json.loads(done.stdout)
    assert (summary["anomalies"], summary["cause"]) == ([], "interrupted"), done.stdout
