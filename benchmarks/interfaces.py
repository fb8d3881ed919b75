"""Time `try`, one experiment, `replay`, `shrink` and `report` on a small input, and on one ten times as large.

    python -m benchmarks.interfaces

`try` starts the template of a lock on one node and on nine, its limit. The experiment makes 100 and 1,000 writes on
three etcd nodes. The other commands get a run in which etcd serves stale reads, at a rate of 50 and of 500.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.red_to_fixed import BIN, timed
from benchmarks.suite import project_in

REAL = True
TINY = {"factors": [1]}
EXPERIMENT = """
def test_writes_outlast_a_kill(experiment):
    with experiment("register") as run:
        for value in range({writes}):
            run.client("n1").write("x", value)
        with run.kill("n2"):
            assert run.eventually(lambda: run.client("n3").read("x"))
"""
STALE_RUN = "run etcd --nodes 3 --workload register --option reads=serializable --nemesis partition --time-limit 10"


def measure(folder: Path, factor: int) -> None:
    """Time each interface on an input of this many times the small size."""
    project = project_in(folder, "lock", BIN)
    timed("try", ["kingslayer", "try", f"--nodes={min(factor, 9)}"], project, exit_code=0)

    (folder / "test_writes.py").write_text(EXPERIMENT.format(writes=100 * factor))
    timed("experiment", ["pytest", "--cluster=3", "--cluster-system=etcd", "test_writes.py"], folder, exit_code=0)

    timed("run", ["kingslayer", *STALE_RUN.split(), "--seed=1", f"--rate={50 * factor}"], folder, exit_code=1)
    run = str((folder / "store/latest").resolve())
    timed("report", ["kingslayer", "report", run], folder, exit_code=0)
    timed("replay", ["kingslayer", "replay", run], folder, exit_code=1)
    timed("shrink", ["kingslayer", "shrink", run], folder, exit_code=0)


def main(factors: Sequence[int] = (1, 10)) -> None:
    """Print the times for each size."""
    for factor in factors:
        print(f"size {factor}:")
        with tempfile.TemporaryDirectory() as folder:
            measure(Path(folder), factor)


if __name__ == "__main__":
    main()
