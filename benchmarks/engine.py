"""Measure how much longer a whole run takes if the harness goes into a container of the engine.

    python -m benchmarks.engine

The second engine has namespaces of its own, as in the tests, and needs root. The two engines take turns.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.run import show
from tests.support.real.second_engine import second_engine

REAL = True
LONG = True
TINY = {"rounds": 1, "nodes": 1}
ROUNDS = 3


def run_s(store: str, nodes: int, variables: dict[str, str]) -> float:
    """Return how long the command takes for a run of 5 s."""
    words = ["run", "etcd", "--backend", "docker", "--nodes", str(nodes), "--nemesis", "none", "--time-limit", "5"]
    argv = [Path(sys.executable).with_name("kingslayer"), *words, "--rate", "100", "--store", store]
    start = time.perf_counter()
    done = subprocess.run(argv, capture_output=True, text=True, env=os.environ | variables)  # noqa: S603
    assert done.returncode == 0, done.stderr
    return time.perf_counter() - start


def main(rounds: int = ROUNDS, nodes: int = 3) -> None:
    """Measure both engines. The first round also builds the images, and is shown alone."""
    with tempfile.TemporaryDirectory() as store, second_engine() as host:
        engines = {"local engine": {}, "second engine": {"DOCKER_HOST": host}}
        found = [{name: run_s(store, nodes, engine) for name, engine in engines.items()} for _ in range(1 + rounds)]
    show("second engine, first run", [found[0]["second engine"]], "s")
    for name in engines:
        show(f"{name}, later runs", [times[name] for times in found[1:]], "s")


if __name__ == "__main__":
    main()
