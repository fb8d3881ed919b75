"""How fast simulated runs are, and whether they replay: python -m benchmarks.simulation [processes]."""

from __future__ import annotations

import hashlib
import os
import sys
import tempfile
import time
from pathlib import Path
from subprocess import run

from kingslayer.harness.session.pool.children import COMMAND

TINY = {"processes": 1, "seeds": 1, "load": "--time-limit 2 --interval 0.5 --rate 50"}
SEEDS = 3
LOAD = "--time-limit 30 --rate 200"


def simulate(words: str, hash_seed: int = 0) -> tuple[float, str]:
    """Return how many seconds a valid run takes, with its check and its report, and the digest of its history."""
    with tempfile.TemporaryDirectory() as store:
        argv = [*COMMAND, "run", "coordinator", "--backend", "simulated", "--store", store, *words.split()]
        start = time.perf_counter()
        run(argv, env=os.environ | {"PYTHONHASHSEED": str(hash_seed)}, capture_output=True, check=True)  # noqa: S603
        return time.perf_counter() - start, hashlib.sha256(Path(store, "latest/history.jsonl").read_bytes()).hexdigest()


def search_s(seeds: int, load: str) -> float:
    """Return the seconds for each seed of a search on one core. It starts Python once, and writes no report."""
    words = f"run coordinator --backend simulated --nodes 5 {load} --seed 0 --seeds {seeds}"
    core = str(min(os.sched_getaffinity(0)))
    start = time.perf_counter()
    run(["taskset", "--cpu-list", core, *COMMAND, *words.split()], capture_output=True, check=True)  # noqa: S603, S607
    return (time.perf_counter() - start) / seeds


def campaign_speed(seeds: int, load: str) -> float:
    """Return how fast a campaign does the runs of a search, as a share of the search's speed. It also stores them."""
    words = f"coordinator --backend simulated --workload register --nemesis common {load} --seed 0 --seeds {seeds}"
    took_s = {}
    with tempfile.TemporaryDirectory() as store:
        for command in ("run", "campaign"):
            start = time.perf_counter()
            run([*COMMAND, command, *words.split(), "--store", store], capture_output=True, check=True)  # noqa: S603
            took_s[command] = time.perf_counter() - start
    return took_s["run"] / took_s["campaign"]


def main(processes: int = 8, seeds: int = SEEDS, load: str = LOAD) -> None:
    """Print the figures."""
    for nodes in (1, 5):  # one node shows the cost without Raft's messages
        words = f"--nodes {nodes} {load} --nemesis {'common' if nodes > 1 else 'none'}"
        times_s = sorted(simulate(f"{words} --seed {seed}")[0] for seed in range(seeds))
        print(f"{words}: {', '.join(f'{time_s:.1f}' for time_s in times_s)} s")
    print(f"the same with --seeds, on one core: {search_s(2 * seeds, load):.1f} s for each seed")
    print(f"a campaign of these runs is {campaign_speed(2 * seeds, load):.2f} times as fast as --seeds")
    words = "--nodes 3 --nemesis all --time-limit 10 --interval 1 --rate 50 --seed 4"
    digests = {simulate(words, number)[1] for number in range(processes)}
    print(f"different histories of one seed in {processes} processes with different PYTHONHASHSEED: {len(digests)}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
