"""Measure what an exact run costs once its images are cached: three nodes of etcd, without faults.

    python -m benchmarks.exact

The figures are CPU seconds of kingslayer and QEMU together, because those depend less on the load than real time.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

TINY = {"seconds": 2}
REAL = True
COMMAND = str(Path(sys.executable).with_name("kingslayer"))
RATE = 120


def cpu_s(pid: int | str) -> float:
    """Return the CPU time of a process and its living children."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_s, children))


def main(seconds: int = 6) -> None:
    """Print the cost up to the first operation, and that of a virtual second."""
    words = ["run", "etcd", "--exact", "--seed=2", "--nemesis=none", f"--rate={RATE}", f"--time-limit={seconds + 0.5}"]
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
    print(f"to the first operation: {marks[0]:.1f} s")
    print(f"a virtual second at {RATE} operations a second: {(marks[-1] - marks[0]) / seconds:.1f} s")


if __name__ == "__main__":
    main()
