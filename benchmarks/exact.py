"""Measure what an exact run costs once its images are cached: three nodes of etcd, without faults.

    python -m benchmarks.exact

The figures are CPU seconds of kingslayer and QEMU together, because those depend less on the load than real time. Each
round has another seed, because the seed chooses the emulated machine, and some machines cost much more than others.

Whenever the guest switches to another process, QEMU has to look up its translated code and memory pages again, which
takes about as long as running that code. So a seed costs more if it chooses precise timers, or operations that start
one by one instead of in bursts. Faults that restart or trace servers cost more, too.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from kingslayer.harness.sandboxes.exact.machine import GuestTraits

TINY = {"seconds": 2, "rounds": 1}
REAL = True
COMMAND = str(Path(sys.executable).with_name("kingslayer"))
RATE = 120


def cpu_s(pid: int | str) -> float:
    """Return the CPU time of a process and its living children."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_s, children))


def measure(seconds: int, seed: int) -> tuple[float, float]:
    """Do one run, and return the cost up to the first operation, and that of a virtual second."""
    words = f"run etcd --exact --seed={seed} --nemesis=none --rate={RATE} --time-limit={seconds + 0.5}".split()
    marks = []
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen([COMMAND, *words], cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as run,  # noqa: S603
    ):
        assert run.stderr is not None
        for line in run.stderr:
            if len(marks) <= seconds and (line.startswith(b"running") or b" s  ok " in line):
                marks.append(cpu_s(run.pid))
    if run.returncode:
        raise SystemExit(f"the run ended with {run.returncode}")
    return marks[0], (marks[-1] - marks[0]) / seconds


def main(seconds: int = 10, rounds: int = 3) -> None:
    """Print both costs for the seeds from 1 to `rounds`, and then the median of each, with its range."""
    found = []
    for seed in range(1, rounds + 1):
        found.append(measure(seconds, seed))
        print(f"seed {seed}: {found[-1][0]:.1f} s and {found[-1][1]:.1f} s; {GuestTraits.of_seed(seed)}", flush=True)
    names = ("to the first operation", f"a virtual second at {RATE} operations a second")
    for name, costs in zip(names, zip(*found, strict=True), strict=True):
        print(f"{name}: {statistics.median(costs):.1f} s ({min(costs):.1f} to {max(costs):.1f})")


if __name__ == "__main__":
    main()
