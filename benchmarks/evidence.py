"""Measure how fast the checkers of each workload are, all together on one core.

    python -m benchmarks.evidence [WORKLOAD…]

The histories come from the system in memory. Each workload is recorded twice: with 50 clients, and with 200.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from kingslayer.checkers import of_every_run
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.history import History
from kingslayer.history.lines import without_collections
from kingslayer.workloads import WORKLOADS

TINY = {"workloads": ["set"], "time_limit_s": 12, "loads": {"light": ("--rate", "20")}}
REPEATS = 5
EVENTS = 100_000
SECONDS = 8
USUAL = ("lock", "lease", "election", "task-claim", "watch")
LOADS = {name: ("--rate", "2500", "--concurrency", clients) for name, clients in (("steady", "50"), ("dense", "200"))}
COMMAND = str(Path(sys.executable).with_name("kingslayer"))


def record(workload: str, load: Sequence[str], store: Path, time_limit_s: float) -> Path:
    """Run a workload under load; return its history's path."""
    argv = [COMMAND, "run", "memory", "--workload", workload, *load, "--seed", "1"]
    rest = ["--time-limit", str(time_limit_s), "--nemesis", "partition,pause", "--store", str(store), "--json"]
    subprocess.run([*argv, *rest], check=True, capture_output=True)  # noqa: S603 - our own command
    return RunFolder((store / "latest").resolve()).path / "history.jsonl"


def cut(path: Path) -> Path:
    """Keep the first EVENTS lines, which are a history, too."""
    lines = path.read_bytes().splitlines(keepends=True)[:EVENTS]
    path.write_bytes(b"".join(lines))
    return path


def seconds(workload: str, path: Path) -> tuple[float, float, int]:
    """Return the CPU time of loading and of checking in seconds, and the number of events."""
    loads = []
    checks = []
    count = 0
    for _ in range(REPEATS):
        start = time.process_time()
        history = History.load(path)
        count = len(history.events)
        loaded = time.process_time()
        with without_collections():  # as kingslayer.harness.run.judge does
            for checker in (*WORKLOADS[workload]({}).checkers(), *of_every_run()):
                checker.check(history)
        loads.append(loaded - start)
        checks.append(time.process_time() - loaded)
    return statistics.median(loads), statistics.median(checks), count


def main(
    workloads: Sequence[str] = (), time_limit_s: float = SECONDS, loads: Mapping[str, Sequence[str]] = LOADS
) -> None:
    """Print a table."""
    print(f"  {'workload':12} {'load':8} {'events':>8} {'load':>8} {'check':>8} {f'check of {EVENTS:,}':>18}")
    for workload in workloads or USUAL:
        for name, load in loads.items():
            with tempfile.TemporaryDirectory() as folder:
                load_s, check_s, events = seconds(workload, cut(record(workload, load, Path(folder), time_limit_s)))
            scaled = check_s * EVENTS / events
            print(f"  {workload:12} {name:8} {events:8,} {load_s:6.2f} s {check_s:6.2f} s {scaled:16.2f} s", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
