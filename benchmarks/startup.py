"""Measure how long short commands take, as whole processes, beside Python's import of numpy.

    python -m benchmarks.startup

The commands take turns. `kingslayer check` gets 1,000 operations on a register. numpy starts a thread for each core,
which `check` switches off, so its import is measured both ways.
"""

from __future__ import annotations

import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from benchmarks.check import Shape, generate
from kingslayer.addons.histories.export import write_edn

TINY = {"rounds": 1}
ROUNDS = 21
COMMAND = str(Path(sys.executable).with_name("kingslayer"))
NUMPY = (sys.executable, "-c", "import numpy")


def seconds(words: Sequence[str]) -> tuple[float, float]:
    """Return the CPU time and the real time of a command. It may cache its bytecode, as after an installation."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    cpu_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    start = time.perf_counter()
    subprocess.run(words, check=True, capture_output=True, env=environment)  # noqa: S603 - our own command
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - cpu_s, time.perf_counter() - start


def main(rounds: int = ROUNDS) -> None:
    """Print the medians."""
    history = generate(Shape(ops_a_key=1_000), seed=1)
    with tempfile.TemporaryDirectory() as folder:
        own = Path(folder, "history.jsonl")
        edn = Path(folder, "history.edn")
        own.write_bytes(msgspec.json.Encoder().encode_lines(history.events[:]))
        write_edn(history, edn)
        commands = {
            "import numpy": NUMPY,
            "import numpy, one thread": ("env", "OPENBLAS_NUM_THREADS=1", *NUMPY),
            "kingslayer --help": (COMMAND, "--help"),
            **{
                f"kingslayer check {path.name}": (COMMAND, "check", str(path), "-m", "cas-register")
                for path in (own, edn)
            },
        }
        _, *times = ([*map(seconds, commands.values())] for _ in range(rounds + 1))  # the first round fills the caches
    for at, name in enumerate(commands):
        cpu_s, real_s = (statistics.median(time[at][clock] for time in times) for clock in (0, 1))
        ratio = statistics.median(time[at][0] / time[0][0] for time in times)
        print(f"  {name:32}{cpu_s:.3f} s of CPU, {ratio:.2f} times numpy's; {real_s:.3f} s in real time")


if __name__ == "__main__":
    main()
