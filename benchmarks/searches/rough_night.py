"""A night of simulated runs on unreliable dask workers: python -m benchmarks.searches.rough_night RUNS WORKERS.

The driver's build has a bug for every tenth seed, and yesterday's build has none. So the right result is known.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from kingslayer.harness.session.pool.children import COMMAND
from tests.addons.dask.dask_fleet import Loopback, loopback, other_kingslayer

SYSTEM = """
import os
import signal

from kingslayer.clusters.systems.memory import Memory
from store_rules import is_buggy


class Store(Memory):
    def __init__(self, version="", options={}):
        bug = {"bug": "stale-reads"} if is_buggy(options.get("seed", 0)) else {}
        super().__init__(version, {**options, **bug})

    async def boot(self, nodes):
        worker = os.environ["WORKER"]
        with open(os.environ["BOOTS"], "a") as boots:
            print(worker, os.getpid(), file=boots)
        if worker == "failing":
            raise OSError("no space left on device")
        if worker == "killed":
            with open(os.environ["BOOTS"] + ".pid") as pid:
                os.kill(int(pid.read()), signal.SIGKILL)
        await super().boot(nodes)
"""
NIGHT = """
seed = 0
keep_valid = false

[[runs]]
systems = ["own_store:Store"]
workloads = ["register"]
faults = ["none"]
nodes = 3
time_limit = 1
seeds = {runs}
"""
ODD_WORKERS = ("killed", "old-build", "no-build", "failing", "other-kingslayer")


def write_build(folder: Path, is_buggy: str) -> None:
    """Write the system, and the module from which it learns which seeds have the bug."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "own_store.py").write_text(SYSTEM)
    (folder / "store_rules.py").write_text(f"def is_buggy(seed):\n    return {is_buggy}\n")


def start_workers(fleet: Loopback, count: int, boots: Path) -> dict[str, str]:
    """Start the odd workers and some ordinary ones, and return their addresses by name."""
    names = [*ODD_WORKERS, *(f"ordinary-{number}" for number in range(count - len(ODD_WORKERS)))]
    for name in names:
        variables = {"BOOTS": str(boots)}
        if name == "other-kingslayer":
            variables["PYTHONPATH"] = other_kingslayer(fleet.folder / "tree")
        if name != "no-build":
            write_build(fleet.folder / name, "False" if name == "old-build" else "seed % 10 == 0")
        fleet.start_worker(name, **variables)

    boots.with_suffix(".pid").write_text(str(fleet.processes["killed"].pid))
    return {name: fleet.await_worker(name) for name in names}


def play(folder: Path, runs: int, workers: int) -> None:
    """Run the night, print what happened, and assert that its result is right."""
    driver = folder / "driver"
    write_build(driver, "seed % 10 == 0")
    (driver / "night.toml").write_text(NIGHT.format(runs=runs))

    said = ""
    with loopback(folder) as fleet:
        addresses = start_workers(fleet, workers, folder / "boots")
        argv = [*COMMAND, "campaign", "night.toml", "--scheduler", fleet.address]
        with subprocess.Popen(argv, cwd=driver, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as night:
            for line in night.stdout:
                said += line
                if line.startswith("beginning"):
                    write_build(driver, "True")  # the user goes on working
                if not line.partition("/")[0].isdigit():
                    print(line, end="", flush=True)

    boots = [line.split() for line in (folder / "boots").read_text().splitlines()]
    by_worker = Counter(worker for worker, _ in boots)
    print(f"exit code {night.returncode}; runs begun: {dict(sorted(by_worker.items()))}")

    journal = (driver / "store/latest-night/runs.jsonl").read_text().splitlines()
    outcomes = [json.loads(line)["outcome"] for line in journal]
    verdicts = sorted((outcome["config"]["seed"], outcome["summary"]["verdict"]) for outcome in outcomes)
    assert verdicts == [(seed, "valid" if seed % 10 else "invalid") for seed in range(runs)]
    assert night.returncode == 1
    assert len(list(driver.glob("store/memory-*/*/report.html"))) == len(range(0, runs, 10))

    assert f"{addresses['killed']} is gone" in said
    assert said.count(f"{addresses['other-kingslayer']} is left out") == 1
    assert "other-kingslayer" not in by_worker
    assert f"failed on the worker {addresses['failing']}" in said
    assert (f"{addresses['failing']} is left out" in said) == (by_worker["failing"] >= 3)
    for name in ("old-build", "no-build"):  # one process means one build, for the shrinking too
        assert len({pid for worker, pid in boots if worker == name}) == 1
    print(f"each of the {runs:,} seeds has one verdict, and it is the right one")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        play(Path(scratch), int(sys.argv[1]), int(sys.argv[2]))
