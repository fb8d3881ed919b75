"""Measure how many operations a second can be recorded on one core.

    python -m benchmarks.record

The workload register runs on the system `noop`, with all parts of a real run: the generator, a timeout for each
operation, and the history on disk. The process uses one core.
"""

from __future__ import annotations

import asyncio
import gc
import os
import statistics
import tempfile
import time
from pathlib import Path
from random import Random

from kingslayer.api.protocols import Client
from kingslayer.clusters.systems.memory import MemoryBackend
from kingslayer.clusters.systems.noop import Noop
from kingslayer.generator import time_limit
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import Drive
from kingslayer.workloads.data.register import RegisterWorkload

TINY = {"rounds": 1, "limit_s": 0.1}
CLIENTS = 20
NODES = 5
SECONDS = 2.0
ROUNDS = 5


async def rate(path: Path, seed: int, limit_s: float) -> tuple[float, float]:
    """Run the workload once; return the completed operations and the recorded events, a second."""
    workload = RegisterWorkload({})
    cluster = Cluster(MemoryBackend("benchmark"), Noop(), [f"n{number}" for number in range(1, NODES + 1)])
    await cluster.up([])
    await cluster.boot()

    def client(node: str) -> Client:
        return workload.client(cluster.facet("register", node, {}))

    recorder = Recorder(path)
    drive = Drive(recorder, cluster.names, client, None, CLIENTS, 1.0)
    random = Random(seed)  # noqa: S311 - reproducible
    start = time.perf_counter()
    await drive.run(time_limit(limit_s, workload.generator()), random, asyncio.Event())
    seconds = time.perf_counter() - start
    await drive.close()
    recorder.close()
    events = sum(recorder.clients.values())
    return (events - recorder.clients["invoke"]) / seconds, events / seconds


def main(rounds: int = ROUNDS, limit_s: float = SECONDS) -> None:
    """Print the medians of several runs."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    results = []
    with tempfile.TemporaryDirectory() as folder:
        for number in range(rounds):
            gc.collect()
            results.append(asyncio.run(rate(Path(folder) / f"{number}.jsonl", number, limit_s)))
    os.sched_setaffinity(0, cores)
    for what, values in zip(("operations", "events"), zip(*results, strict=True), strict=True):
        low = min(values)
        mid = statistics.median(values)
        high = max(values)
        print(f"  recorded {what:10} {mid:10,.0f} a second (min {low:,.0f}, max {high:,.0f}, n {len(values)})")


if __name__ == "__main__":
    main()
