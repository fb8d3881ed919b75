"""Simulates clusters of coordinators until one is wrong: python -m benchmarks.simulated [seconds] [seed] [bug].

Each seed stands for 20 short simulations of Raft, and for one run of a workload; these take turns. To go on later,
begin with the seed that was printed last. Without `seconds` it runs until it is interrupted.
"""

from __future__ import annotations

import signal
import sys
import tempfile
import time
from itertools import count
from pathlib import Path

from kingslayer.coordinator.bugs import BUGS, PlantedBug
from kingslayer.coordinator.node.parts import NodeComponents
from tests.support.simulated.invariants import Violation
from tests.support.simulated.search import search
from tests.support.simulated.services import WORKLOADS, simulate

EVENTS: int = 100_000
_TELL_EVERY_S = 30.0


def find(seed: int, bug: str) -> str | None:
    """Return the first violation or anomaly of a seed, after what led to it; None if there is none."""
    if found := search(EVENTS, seed, bug):
        return found
    workload = [*WORKLOADS][seed % len(WORKLOADS)]
    with tempfile.TemporaryDirectory() as folder:
        try:
            summary, world = simulate(
                workload, seed, Path(folder), BUGS[bug] if bug else PlantedBug("", NodeComponents())
            )
        except Violation as error:
            return f"{error}\n{workload}"
    if summary.anomalies:
        return "\n".join([*world.trace, *(f"{workload}: {anomaly.summary}" for anomaly in summary.anomalies)])
    return None


def main(seconds: float, first: int, bug: str) -> int:
    """Return 1 if something was found, else 0."""
    end, tell = time.monotonic() + seconds, time.monotonic() + _TELL_EVERY_S
    try:
        for seed in count(first):
            if found := find(seed, bug):
                print(f"{found}\nseed {seed}", flush=True)
                return 1
            if (now := time.monotonic()) >= min(end, tell):
                tell = now + _TELL_EVERY_S
                events = (seed + 1 - first) * EVENTS
                print(f"simulation, seeds {first} to {seed}: {events:,} events, and no violation", flush=True)
                if now >= end:
                    break
    except KeyboardInterrupt:
        pass
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell lets commands in the background ignore it
    sys.exit(
        main(
            float(sys.argv[1]) if len(sys.argv) > 1 else float("inf"),
            int(sys.argv[2]) if len(sys.argv) > 2 else 1,
            sys.argv[3] if len(sys.argv) > 3 else "",
        )
    )
