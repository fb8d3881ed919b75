"""Measure runs on real etcd clusters: recorded operations a second, and the time to start and stop a cluster.

    python -m benchmarks.run [docker|netns]

Half of the operations are puts and half are linearizable gets, from 50 clients. They go through all parts of
kingslayer, and the history is written to disk.
"""

from __future__ import annotations

import asyncio
import itertools
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from kingslayer.config import RunConfig
from kingslayer.generator import Generator, calls, mix, time_limit
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.session import Session
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import Drive
from kingslayer.op import Call
from kingslayer.workloads.register import RegisterClient

CLIENTS = 50
SECONDS = 5.0
ROUNDS = 5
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
    values = itertools.count()
    return mix(
        calls(lambda random: Call("read", f"k{random.randrange(KEYS)}")),
        calls(lambda random: Call("write", f"k{random.randrange(KEYS)}", next(values))),
    )


async def rate(cluster: Cluster, folder: Path, operations: Generator) -> float:
    """Send operations for SECONDS; return how many a second succeeded."""
    recorder = Recorder(folder / f"{time.monotonic_ns()}.jsonl")

    def client(node: str) -> RegisterClient:
        return RegisterClient(cluster.facet("register", node, {}))

    drive = Drive(recorder, cluster.names, client, None, CLIENTS, 1.0)
    start = time.monotonic()
    await drive.run(time_limit(SECONDS, operations), Random(1), asyncio.Event())  # noqa: S311 - reproducible
    seconds = time.monotonic() - start
    await drive.close()
    recorder.close()
    return recorder.clients["ok"] / seconds


async def measure(session: Session, config: RunConfig, folder: Path) -> None:
    """Print the figures of one backend."""
    ups, boots, downs, rates = [], [], [], []
    for _ in range(ROUNDS):
        start = time.monotonic()
        cluster = Cluster(session.backend, session.system, [f"n{number}" for number in range(1, config.nodes + 1)])
        await cluster.up(session.paths)
        await cluster.boot()
        ups.append(time.monotonic() - start)
        start = time.monotonic()
        await cluster.boot()
        boots.append(time.monotonic() - start)
        rates.append(await rate(cluster, folder, half_puts()))
        start = time.monotonic()
        await cluster.down()
        downs.append(time.monotonic() - start)
    show("five etcd nodes from nothing to healthy", ups, "s")
    show("a further run on standing machines", boots, "s")
    show("teardown", downs, "s")
    show(f"recorded operations at {CLIENTS} clients", rates, "ops/s")


def show(what: str, values: Sequence[float], unit: str) -> None:
    """Print the median of some measurements, with minimum and maximum."""
    low, mid, high = min(values), statistics.median(values), max(values)
    print(f"  {what:42} {mid:8,.2f} {unit:5} (min {low:,.2f}, max {high:,.2f}, n {len(values)})")


def measure_backend(backend: str) -> None:
    """Measure one backend. The backend netns changes the process, so each backend has a process of its own."""
    config = RunConfig(system="etcd", backend=backend, seed=1)
    session = Session.open(config, Silent())
    print(session.backend.describe())
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(session, config, Path(folder)))


def main() -> None:
    """Measure docker and netns."""
    for backend in ("docker", "netns"):
        subprocess.run([sys.executable, "-m", "benchmarks.run", backend], check=True)  # noqa: S603 - our own module


if __name__ == "__main__":
    measure_backend(sys.argv[1]) if len(sys.argv) > 1 else main()
