"""Compare the coordinator with etcd: writes a second, the time to start, and the time to a new leader.

    python -m benchmarks.coordinator [ROUNDS]

Five nodes in network namespaces, and 50 clients that only write. The two systems take turns, because the speed of a
machine changes. Every answered write is on the disks of a majority, on both.
"""

from __future__ import annotations

import asyncio
import itertools
import signal
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from benchmarks.run import KEYS, SECONDS, Silent, in_own_process, rate, show
from kingslayer.generator import Generator, calls
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.history.op import Call
from kingslayer.options.config import RunConfig

REAL = True
TINY = {"rounds": 1, "nodes": 3, "seconds": 0.3}
SYSTEMS = ("coordinator", "etcd")
ROUNDS = 3
UNITS = {"from nothing to healthy": "s", "new leader after a kill": "s", "writes": "ops/s"}


def writes() -> Generator:
    """Return only writes."""
    values = itertools.count()
    return calls(lambda random: Call("write", f"k{random.randrange(KEYS)}", next(values)))


async def leaders(cluster: Cluster, without: str = "") -> set[str]:
    """Return the nodes that say that they lead."""
    found = set()
    for name in cluster.names:
        if name != without:
            try:
                if (await cluster.status(name)).role == "leader":
                    found.add(name)
            except OSError:
                pass
    return found


async def measure(session: Testbed, nodes: int, seconds: float) -> dict[str, float]:
    """Return the figures of one cluster."""
    cluster = Cluster(session.backend, session.system, [f"n{number}" for number in range(1, nodes + 1)])
    begin = time.monotonic()
    try:
        await cluster.up(session.paths)
        await cluster.boot()
        healthy = time.monotonic() - begin
        with tempfile.TemporaryDirectory() as folder:
            written = await rate(cluster, Path(folder), writes(), seconds)
        while len(leading := await leaders(cluster)) != 1:  # the load may have caused an election
            await asyncio.sleep(0.01)
        (leader,) = leading
        await cluster.nodes[leader].signal(signal.SIGKILL)
        begin = time.monotonic()
        while not await leaders(cluster, without=leader):
            await asyncio.sleep(0.01)
        return dict(zip(UNITS, (healthy, time.monotonic() - begin, written), strict=True))
    finally:
        await cluster.down()


def measure_one(system: str, nodes: int, seconds: float) -> dict[str, float]:
    """Return the figures of one new cluster."""
    session = Testbed.open(RunConfig(system=system, backend="netns", nodes=nodes, seed=1), Silent())
    return asyncio.run(measure(session, nodes, seconds))


def main(rounds: int = ROUNDS, nodes: int = 5, seconds: float = SECONDS) -> None:
    """Measure both systems in turn."""
    found: dict[str, dict[str, list[float]]] = {system: defaultdict(list) for system in SYSTEMS}
    for _ in range(rounds):
        for system in SYSTEMS:
            for name, value in in_own_process(measure_one, system, nodes, seconds).items():
                found[system][name].append(value)
    for system in SYSTEMS:
        print(system)
        for name, values in found[system].items():
            show(name, values, UNITS[name])


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
