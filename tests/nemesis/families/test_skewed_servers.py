"""Skewed clocks of real servers: also restarted servers see the skew, and nothing is left after the heal."""

from __future__ import annotations

import asyncio
import platform
import signal
import time
from collections.abc import Callable, Sequence
from email.utils import parsedate_to_datetime
from typing import Any
from unittest.mock import patch

import pytest

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Backend, Node
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis
from kingslayer.nemesis.families import clock
from tests.direct import DIRECT
from tests.same_host import wall_ns
from tests.support.real.clock_servers import shows_offset
from tests.support.real.outside import as_root
from tests.support.real.servers import Servers
from tests.support.real.waiting import until
from tests.wording import gives

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(platform.machine() != "x86_64", reason="on ARM, tests/clusters/agent/test_arm.py does this"),
]
Run = Callable[..., Any]

HOUR_NS = 3600 * 10**9
SERVER = """
import time
while True:
    print(time.time_ns() - time.monotonic_ns(), flush=True)
    time.sleep(0.005)
"""
FAMILY = "while true; do python3 -c 'import time; time.sleep(0.2); print(time.time_ns() - time.monotonic_ns())'; done"
INTACT = """
import glob, os, sys
def vdso(pid):
    line = next(line for line in open(f"/proc/{pid}/maps") if line.endswith("[vdso]\\n"))
    first, last = (int(part, 16) for part in line.split()[0].split("-"))
    memory = open(f"/proc/{pid}/mem", "rb", 0)
    memory.seek(first)
    return memory.read(last - first)
pids = [path.split("/")[2] for path in glob.glob("/proc/[0-9]*/exe") if os.access(path, os.R_OK)]
print(sum(vdso(pid) != vdso("self") for pid in pids))
"""


async def started(nodes: Sequence[Node]) -> Servers:
    """Start a server on each node that writes its clock to its log."""
    servers = Servers(nodes, ["python3", "-c", SERVER])
    for name in servers.nodes:
        await servers.restart(name)
        await telling(servers.nodes[name], 0)
    return servers


async def telling(node: Node, offset_ns: int) -> None:
    """Wait until the server writes times with this offset."""

    async def told() -> bool:
        lines = (await node.read("server.log", tail_bytes=200)).split(b"\n")
        return len(lines) > 1 and lines[-2].isdigit() and abs(int(lines[-2]) - wall_ns() - offset_ns) < 5_000_000

    await until(told, f"{node.name} sees a clock that is {offset_ns} ns off")


async def all_intact(backend: Backend, node: Node) -> bool:
    """Return whether all processes of a node have the kernel's vDSO. This does not use the code under test."""
    return await as_root(backend, node, "/usr/bin/python3", "-c", INTACT) == "0\n"


def fault(kind: str = "clock", **params: Any) -> dict[str, Any]:
    return {"kind": kind, "target": "one", "nodes": ["n2"]} | params


async def every_shape(backend: Backend, nodes: Sequence[Node]) -> None:
    nemesis = Nemesis(await started(nodes))
    before = wall_ns()
    shapes: list[dict[str, Any]] = [
        {"shape": "offset", "offset_ms": 7_200_000},
        {"shape": "offset", "offset_ms": -5},
        {"shape": "strobe", "offset_ms": -86_400_000, "period_s": 0.1},
        {"shape": "drift", "rate": -0.5},
        {"shape": "walk", "walk_ms": [50, -20, 900], "period_s": 0.05},
        {"shape": "offset", "offset_ms": 60_000, "clocks": ["realtime", "monotonic"]},
    ]
    for number, params in enumerate(shapes):
        result = await nemesis.invoke(Call("inject", number, fault(**params)))
        evidence = result["evidence"]
        (offset_ms,) = evidence["offsets_ms"].values()
        assert offset_ms
        if "offset_ms" in params:
            assert shows_offset(evidence, "n2", params["offset_ms"]), evidence
        assert gives(result.get("note", ""), "CLOCK_MONOTONIC") == ("clocks" in params)
        await telling(nodes[0], 0)
        healed = await nemesis.invoke(Call("heal", number, {"kind": "clock"}))
        assert shows_offset(healed["evidence"], "n2", 0), healed
        await telling(nodes[1], 0)
        assert await all_intact(backend, nodes[1])
    assert abs(wall_ns() - before) < 5_000_000  # the host's own clock was never touched


def test_every_shape_takes_effect_and_is_gone_after_its_heal(on_backend: Run) -> None:
    """Only the chosen server sees the skew, and the heal restores its clock exactly."""
    on_backend(every_shape, nodes=2)


async def restarts(backend: Backend, nodes: Sequence[Node]) -> None:
    servers = await started(nodes)
    nemesis = Nemesis(servers)
    await nemesis.invoke(Call("inject", 0, fault(nodes=["n1"], shape="offset", offset_ms=3_600_000)))
    await telling(nodes[0], HOUR_NS)
    for _ in range(2):
        await nodes[0].signal(signal.SIGKILL)

        async def dead() -> bool:
            return await nodes[0].state() == "dead"

        await until(dead, "killed")
        assert await nodes[0].clock.read() == []
        await servers.restart("n1")
        await telling(nodes[0], HOUR_NS)
    await nemesis.invoke(Call("heal", 0, {"kind": "clock"}))
    await telling(nodes[0], 0)
    await nodes[0].wipe()
    await nodes[0].start(["sh", "-c", FAMILY])
    await nodes[0].clock.skew([(1000, -HOUR_NS, 0)], ["realtime"])
    await telling(nodes[0], -HOUR_NS)  # also what the server starts later
    await nodes[0].clock.restore()
    await telling(nodes[0], 0)
    await nodes[0].clock.skew([(1000, -HOUR_NS, 0)], ["realtime"])
    await nodes[0].wipe()
    await servers.restart("n1")
    await telling(nodes[0], 0)


@pytest.mark.netns
def test_a_restarted_server_and_its_children_are_skewed_again(on_netns: Run) -> None:
    """Every process of the server sees the skew, also if it was started later. After a heal or a wipe none does."""
    on_netns(restarts, nodes=1)


async def unverified(backend: Backend, nodes: Sequence[Node]) -> None:
    nemesis = Nemesis(await started(nodes))
    node: Any = nodes[1]
    plain = node.clock.skew

    async def ignore(*args: object) -> None: ...

    node.clock.skew = ignore
    with pytest.raises(FaultError) as caught:
        await nemesis.invoke(Call("inject", 0, fault(shape="offset", offset_ms=500)))
    assert gives(caught.value, "n2", "skew", "effect")
    await nemesis.invoke(Call("heal", 0, {"kind": "clock"}))
    node.clock.skew = plain
    await nemesis.invoke(Call("inject", 1, fault(shape="offset", offset_ms=500)))
    await node.clock.restore()  # behind the nemesis's back
    with pytest.raises(FaultError) as caught:
        await nemesis.invoke(Call("heal", 1, {"kind": "clock"}))
    assert gives(caught.value, "n2", "process", "lost")
    assert "CAP_SYS_PTRACE" in caught.value.hint
    await telling(node, 0)
    assert await all_intact(backend, node)
    assert await nemesis.heal_all() == [], "it counts as on until a heal succeeds"
    await node.signal(signal.SIGKILL)

    async def dead() -> bool:
        return bool(await node.state() == "dead")

    await until(dead, "killed")
    with (
        patch.object(clock, "DEAD_POLLS", 10),  # 30 s otherwise, in which another fault's heal might start it
        pytest.raises(FaultError) as caught,
    ):
        await nemesis.invoke(Call("inject", 2, fault(shape="offset", offset_ms=500)))
    assert gives(caught.value, "n2", "skew", "dead")
    assert await nemesis.heal_all() == []


@pytest.mark.netns
def test_a_skew_that_is_not_there_is_an_error(on_netns: Run) -> None:
    """It is an error if a skew never takes effect, if it is lost before the heal, or if the server is dead."""
    on_netns(unverified, nodes=2)


async def etcd(backend: Backend, nodes: Sequence[Node], version: str) -> None:
    system = Etcd(version)
    cluster = Cluster(backend, system, [node.name for node in nodes])
    cluster.nodes = {node.name: node for node in nodes}
    await system.boot(list(nodes))
    nemesis = Nemesis(cluster)
    value = {"kind": "clock", "target": "leader", "nodes": ["leader"], "otherwise": "n1"}
    result = await nemesis.invoke(Call("inject", 0, value | {"shape": "offset", "offset_ms": -48 * 3_600_000}))
    (leader,) = result["nodes"]
    for node in nodes:
        offset_s = await asyncio.to_thread(etcds_offset_s, node.ip)
        assert abs(offset_s - (-48 * 3600 if node.name == leader else 0)) < 5
    await nemesis.invoke(Call("heal", 0, {"kind": "clock"}))
    assert abs(await asyncio.to_thread(etcds_offset_s, cluster.nodes[leader].ip)) < 5
    assert all([await all_intact(backend, node) for node in nodes])


def etcds_offset_s(ip: str) -> float:
    """Return the offset of the time that an etcd server writes into its answers."""
    with DIRECT.open(f"http://{ip}:2379/version", timeout=5) as answer:
        return parsedate_to_datetime(answer.headers["Date"]).timestamp() - time.time()


def test_an_etcd_sees_the_skew_in_what_it_tells_others(on_backend: Run) -> None:
    """The leader dates its answers two days back, and the other nodes do not. So static Go binaries are reached."""
    paths = asyncio.run(Etcd().install())
    on_backend(etcd, "", nodes=3, paths=paths)
