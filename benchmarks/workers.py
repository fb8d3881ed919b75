"""How much faster three workers do a night than one: python -m benchmarks.workers. It needs Docker."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from kingslayer.harness.session.night import run_night
from tests.addons.dask.dask_fleet import fleet

REAL = True
LONG = True
TINY = {"runs": 1, "time_limit_s": 4}
NIGHT = """[[runs]]
systems = ["coordinator"]
workloads = ["register"]
backend = "netns"
seeds = {runs}
nodes = 3
time_limit = {time_limit_s}
interval = {interval_s}
rate = 50
"""


def seconds(workers: int, runs: int, time_limit_s: float) -> float:
    """Return how long the night takes. All containers share this machine, so its runs are light."""
    with fleet(workers) as running, tempfile.TemporaryDirectory() as folder:
        (file := Path(folder, "night.toml")).write_text(
            NIGHT.format(runs=runs, time_limit_s=time_limit_s, interval_s=time_limit_s / 5)
        )
        start_s = time.monotonic()
        results = run_night(
            file,
            Path(folder),
            lambda line: print(f"{time.monotonic() - start_s:4.0f} s  {line}"),
            scheduler=running.address,
        )
        assert results.verdicts == {"valid": runs}, results
        return time.monotonic() - start_s


def main(runs: int = 6, time_limit_s: float = 15) -> None:
    """Print the figures."""
    three, single = (seconds(workers, runs, time_limit_s) for workers in (3, 1))
    print(f"{runs} runs: {single:.0f} s on one worker, {three:.0f} s on three: {single / three:.1f} times as fast")


if __name__ == "__main__":
    main()
