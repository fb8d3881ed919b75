"""How much faster three workers do a night than one: python -m benchmarks.workers. It needs Docker."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from kingslayer.harness.batch.night.run import run_night
from tests.integration.dask_fleet import fleet

NIGHT = """[[runs]]
systems = ["coordinator"]
workloads = ["register"]
backend = "netns"
seeds = 6
nodes = 3
time_limit = 30
rate = 50
"""


def seconds(workers: int) -> float:
    """Return how long the night takes. All containers share this machine, so its runs are light."""
    with fleet(workers) as running, tempfile.TemporaryDirectory() as folder:
        (file := Path(folder, "night.toml")).write_text(NIGHT)
        start_s = time.monotonic()
        results = run_night(
            file,
            Path(folder),
            lambda line: print(f"{time.monotonic() - start_s:4.0f} s  {line}"),
            scheduler=running.address,
        )
        assert results.verdicts == {"valid": 6}, results
        return time.monotonic() - start_s


def main() -> None:
    """Print the figures."""
    three, one = seconds(3), seconds(1)
    print(f"six runs of 30 s: one worker {one:.0f} s, three workers {three:.0f} s, ratio {three / one:.2f}")


if __name__ == "__main__":
    main()
