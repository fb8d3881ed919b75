"""Measure how long it takes to change the clock of a server, and what a clock read costs the server afterwards.

    python -m benchmarks.clock

Five etcd nodes in network namespaces. A change is one request to the agent of a node. A clock read is `time.time_ns()`
in a Python server, in CPU time. The figures are medians, with minimum and maximum.
"""

from __future__ import annotations

import asyncio
import secrets
import statistics
import time
from collections.abc import Awaitable, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Final

from kingslayer.api.protocols import Node
from kingslayer.clusters.backends.netns import NetnsBackend
from kingslayer.clusters.systems.etcd import Etcd

REAL: Final = True
TINY: Final = {"nodes": 1, "rounds": 2}
ROUNDS: Final = 30
READS: Final = 200_000
HOUR_NS: Final = 3600 * 10**9
SERVER: Final = f"""
import time
while True:
    start = time.process_time_ns()
    for _ in range({READS}): time.time_ns()
    print((time.process_time_ns() - start) / {READS}, flush=True)
"""


async def timed_ms(action: Awaitable[object]) -> float:
    """Return how long an action takes, in ms."""
    start = time.perf_counter()
    await action
    return (time.perf_counter() - start) * 1e3


async def changes(nodes: Sequence[Node], rounds: int) -> dict[str, list[float]]:
    """Skew and heal the clocks of the nodes in turn; return the times of each step, in ms."""
    took: dict[str, list[float]] = {"first": [], "change": [], "reading": [], "heal": []}
    for turn in range(rounds):
        node = nodes[turn % len(nodes)]
        took["first"].append(await timed_ms(node.clock.skew([(1000, HOUR_NS, 0)], ["realtime"])))
        took["change"].append(await timed_ms(node.clock.skew([(1000, -HOUR_NS, 0)], ["realtime"])))
        took["reading"].append(await timed_ms(node.clock.read()))
        took["heal"].append(await timed_ms(node.clock.restore()))
    return took


async def read_ns(node: Node, rounds: int) -> float:
    """Return the median cost of a clock read in the server from now on, in ns."""
    await asyncio.sleep(0.2)
    known = len((await node.read("server.log")).split())
    while len(told := (await node.read("server.log")).split()) < known + rounds // 2:
        await asyncio.sleep(0.05)
    return statistics.median(float(word) for word in told[known:])


async def reads(node: Node, rounds: int) -> tuple[float, float]:
    """Return the cost of a clock read in ns, with the right time and with a wrong one."""
    await node.wipe()
    await node.start(["python3", "-c", SERVER])
    right = await read_ns(node, rounds)
    await node.clock.skew([(1000, HOUR_NS, 0.1)], ["realtime"])
    return right, await read_ns(node, rounds)


async def measure(paths: Sequence[Path], count: int, rounds: int) -> None:
    """Print all figures."""
    backend = NetnsBackend(secrets.token_hex(4))
    try:
        nodes = await backend.up([f"n{number}" for number in range(1, count + 1)], paths, ["clock"])
        await Etcd().boot(nodes)
        for name, took in (await changes(nodes, rounds)).items():
            print(f"  {name}: {statistics.median(took):.1f} ms ({min(took):.1f}-{max(took):.1f})", flush=True)
        right, skewed = await reads(nodes[0], rounds)
        print(f"  a clock read: {right:.0f} ns, skewed {skewed:.0f} ns", flush=True)
    finally:
        await backend.down()


def installed() -> Sequence[Path]:
    """Fetch etcd, and return its paths."""
    return asyncio.run(Etcd().install())


def main(nodes: int = 5, rounds: int = ROUNDS) -> None:
    """Print the figures. Entering the namespace cuts this process off from the network."""
    with ProcessPoolExecutor(1) as pool:  # a download starts threads, and a process with threads cannot enter
        paths = pool.submit(installed).result()
    NetnsBackend("0").enter()
    asyncio.run(measure(paths, nodes, rounds))


if __name__ == "__main__":
    main()
