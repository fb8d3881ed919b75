"""Simulates whole runs of the correct coordinator under all faults: python -m benchmarks.simulated.runs [runs] [seed].

The workloads take turns, so 1,300 runs are 100 seeds of each. To go on later, begin with the seed that was printed
last. It prints the command of each run that is not valid, and then exits with 1.
"""

from __future__ import annotations

import sys
from collections import Counter
from contextlib import closing, suppress

from kingslayer import workloads
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.harness.session.pool.local_executor import LocalExecutor, usual_jobs
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.options.config import RunConfig

WORKLOADS = workloads.fitting(Coordinator().facets)
TELL_EVERY = 100


def simulate(configs):
    """Execute runs in virtual time, on all processors. Yield their results in order, and store nothing.

    Raises:
        KeyboardInterrupt: it was interrupted.
    """
    with RunPool(LocalExecutor(None, usual_jobs(configs[:1]))) as pool:
        yield from (outcome.summary for outcome in pool.in_order(configs) if not pool.is_stopped)
        if pool.is_stopped:
            raise KeyboardInterrupt


def config_of(seed: int) -> RunConfig:
    """Return a run that is just long enough for one fault of each family."""
    return RunConfig(
        system="coordinator", backend="simulated", nodes=3, workload=WORKLOADS[seed % len(WORKLOADS)], nemesis=("all",),
        time_limit_s=14.0, interval_s=1.5, rate=30.0, concurrency=9, seed=seed,
        options={"entries": "20" if seed % 2 else "20000"},
    )  # fmt: skip


def main(runs: int = 10_000, first: int = 0) -> int:
    """Do the runs, and return the exit code."""
    configs = [config_of(seed) for seed in range(first, first + runs)]
    found: Counter[str] = Counter()
    with suppress(KeyboardInterrupt), closing(simulate(configs)) as summaries:
        for config, summary in zip(configs, summaries, strict=True):
            found[summary.verdict] += 1
            if summary.verdict != "valid":
                why = summary.anomalies[0].summary if summary.anomalies else summary.error or summary.reasons
                print(f"{summary.verdict}: {why}\n    {config.command()}", flush=True)
            if found.total() % TELL_EVERY == 0 or found.total() == runs:
                print(f"whole runs, seeds {first} to {config.seed}: {dict(found)}", flush=True)
    return int(found["valid"] < found.total())


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
