"""Measure runs on real etcd clusters: recorded operations a second, and the time to start and stop a cluster.

    python -m benchmarks.run [docker|netns]

Half of the operations are puts and half are linearizable gets, from 50 clients. They go through all parts of
kingslayer, and the history is written to disk.
"""

from __future__ import annotations

import asyncio
import itertools
import multiprocessing
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

from kingslayer.generator import Generator, calls, mix, time_limit
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import Drive
from kingslayer.history.op import Call
from kingslayer.options.config import RunConfig
from kingslayer.workloads.data.register import RegisterClient

REAL = True
TINY = {"backends": ["netns"], "nodes": 1, "rounds": 1, "seconds": 0.3}
CLIENTS = 50
SECONDS = 5.0
ROUNDS = 3
KEYS = 100


class Silent:
    """An observer that prints nothing."""

    def phase(self, text: str) -> None:
        """Print nothing."""

    def progress(self, progress: object) -> None:
        """Print nothing."""

    def warn(self, text: str) -> None:
        """Print nothing."""

    def verdict(self, result: object) -> None:
        """Print nothing."""


def half_puts() -> Generator:
    """Return the operations of the published figures: half puts, half linearizable gets."""
    values = itertools.count(1)
    return mix(
        calls(lambda random: Call("read", f"k{random.randrange(KEYS)}")),
        calls(lambda random: Call("write", f"k{random.randrange(KEYS)}", next(values))),
    )


async def rate(cluster: Cluster, folder: Path, operations: Generator, seconds: float, connect_s: float = 0.0) -> float:
    """Send operations for some seconds, after `connect_s` for the clients to start; return the successes a second."""
    recorder = Recorder(folder / f"{time.monotonic_ns()}.jsonl")

    def client(node: str) -> RegisterClient:
        return RegisterClient(cluster.facet("register", node, {}))

    drive = Drive(recorder, cluster.names, client, None, CLIENTS, 1.0)
    connect = time_limit(connect_s, calls(lambda _: Call("read", "k0")))
    await drive.run(connect, Random(1), asyncio.Event())  # noqa: S311 - reproducible
    start = time.monotonic()
    before = recorder.clients["ok"]
    await drive.run(time_limit(seconds, operations), Random(1), asyncio.Event())  # noqa: S311 - reproducible
    took_s = time.monotonic() - start
    await drive.close()
    recorder.close()
    return (recorder.clients["ok"] - before) / took_s


async def measure(session: Testbed, config: RunConfig, folder: Path, rounds: int, seconds: float) -> None:
    """Print the figures of one backend."""
    ups = []
    boots = []
    downs = []
    rates = []
    for _ in range(rounds):
        start = time.monotonic()
        cluster = Cluster(session.backend, session.system, [f"n{number}" for number in range(1, config.nodes + 1)])
        await cluster.up(session.paths)
        await cluster.boot()
        ups.append(time.monotonic() - start)
        start = time.monotonic()
        await cluster.boot()
        boots.append(time.monotonic() - start)
        rates.append(await rate(cluster, folder, half_puts(), seconds))
        start = time.monotonic()
        await cluster.down()
        downs.append(time.monotonic() - start)
    show(f"{config.nodes} etcd nodes from nothing to healthy", ups, "s")
    show("a further run on standing machines", boots, "s")
    show("teardown", downs, "s")
    show(f"recorded operations at {CLIENTS} clients", rates, "ops/s")


def show(what: str, values: Sequence[float], unit: str) -> None:
    """Print the median of some measurements, with minimum and maximum."""
    low = min(values)
    mid = statistics.median(values)
    high = max(values)
    print(f"  {what:42} {mid:8,.2f} {unit:5} (min {low:,.2f}, max {high:,.2f}, n {len(values)})")


def measure_backend(backend: str, nodes: int, rounds: int, seconds: float) -> None:
    """Print the figures of one backend."""
    config = RunConfig(system="etcd", backend=backend, nodes=nodes, seed=1)
    session = Testbed.open(config, Silent())
    print(session.backend.describe())
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(session, config, Path(folder), rounds, seconds))


def in_own_process(function: Callable[..., Any], *args: Any) -> Any:
    """Call a function in a new process, and return its result. The backend netns changes the process that uses it."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(function, *args).result()


def main(backends: Sequence[str] = (), nodes: int = 5, rounds: int = ROUNDS, seconds: float = SECONDS) -> None:
    """Measure these backends, or else docker and netns."""
    for backend in backends or ("docker", "netns"):
        in_own_process(measure_backend, backend, nodes, rounds, seconds)


if __name__ == "__main__":
    main(sys.argv[1:])
