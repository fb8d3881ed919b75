"""Measure the CPU time that failpoints cost while they wait.

    python -m benchmarks.points [NODES]

etcd in network namespaces serves the default load of a run: 20 clients, 500 operations a second, half of them writes.
For crash-point, the agent sees every call, and a point is armed that never comes. For function-point, it traces
every second period of 1.5 s, with a breakpoint in each of etcd's functions. Nothing is hit. The figures are medians of
rounds that take turns.

crash-point intercepts system calls with seccomp, which cannot tell a socket from a file. So each `write` to a socket
also waits for the agent, and most of the cost is the agent's.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import statistics
import sys
import time
from pathlib import Path
from typing import Any, Final

from kingslayer.clusters.agent.processes import descendants, parents
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.observer import Quiet
from kingslayer.options.config import RunConfig

REAL: Final = True
LONG: Final = True
TINY: Final = {"nodes": 1, "rounds": 1, "operations": 40}
CLIENTS: Final = 20
RATE: Final = 500
TRACED_S: Final = 1.5
PARTS: Final = {"off": [], "crash-point": ["file_points"], "function-point": ["function_points"]}


def used_s() -> tuple[float, float]:
    """Return the CPU time of all servers, and of all agents."""
    servers = 0.0
    agents = 0.0
    for pid in descendants(os.getpid(), parents()):
        seconds = time.clock_gettime(~pid << 3 | 2)  # the kernel's number for the clock of a process
        if Path(f"/proc/{pid}/comm").read_text().startswith("etcd"):
            servers += seconds
        else:
            agents += seconds
    return servers, agents


async def client(cluster: Cluster, number: int, operations: int) -> None:
    """Write and read one key in turn, at the client's share of the rate."""
    register: Any = cluster.facet("register", cluster.names[number % len(cluster.names)], {})
    await register.open()
    loop = asyncio.get_running_loop()
    start_s = loop.time()
    for turn in range(operations):
        await asyncio.sleep(start_s + (turn * CLIENTS + number) / RATE - loop.time())
        await (register.read(f"k{number}") if (turn + number) % 2 else register.write(f"k{number}", turn + 1))
    await register.close()


async def trace(cluster: Cluster) -> None:
    """Watch the functions of all servers for half of the time."""
    points = [node.function_points for node in cluster.nodes.values()]
    for is_on in itertools.cycle((True, False)):
        await asyncio.gather(*(point.watch("") if is_on else point.disarm() for point in points))
        await asyncio.sleep(TRACED_S)


async def cost_us(session: Testbed, config: RunConfig, parts: list[str], operations: int) -> tuple[float, float]:
    """Return the CPU time of one operation, in the servers and in the agents."""
    async with session.cluster(config, asyncio.Event(), parts) as cluster:
        await cluster.boot()
        for node in cluster.nodes.values() if "function_points" in parts else ():
            await node.function_points.count("")  # reads the table of functions, as a run does before its clients
        for node in cluster.nodes.values() if "file_points" in parts else ():
            await node.file_points.arm("kill", 0, 1, "unlink of nothing", [], [])
        before = used_s()
        tracing = asyncio.create_task(trace(cluster) if "function_points" in parts else asyncio.sleep(0))
        await asyncio.gather(*(client(cluster, number, operations // CLIENTS) for number in range(CLIENTS)))
        servers, agents = ((after - first) / operations * 1e6 for after, first in zip(used_s(), before, strict=True))
        tracing.cancel()
        return servers, agents


def main(nodes: int = 3, rounds: int = 3, operations: int = 4500) -> None:
    """Print the figures. Entering the namespace cuts this process off from the network."""
    config = RunConfig(system="etcd", backend="netns", nodes=nodes)
    session = Testbed.open(config, Quiet())
    found: dict[str, list[tuple[float, float]]] = {name: [] for name in PARTS}
    for _, (name, parts) in itertools.product(range(rounds), PARTS.items()):
        found[name].append(asyncio.run(cost_us(session, config, parts, operations)))
    medians = {
        name: [statistics.median(column) for column in zip(*costs, strict=True)] for name, costs in found.items()
    }
    plain, idle = medians["off"]
    for name, (servers, agents) in medians.items():
        more = f"servers {servers / plain - 1:+.0%}, with the agents {(servers + agents - idle) / plain - 1:+.0%}"
        print(f"  {name}: {servers:.0f} µs an operation in the servers, {agents:.0f} µs in the agents; {more}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
