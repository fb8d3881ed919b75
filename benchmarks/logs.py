"""Measure the CPU time and the memory that `kingslayer check` needs for large logs: python -m benchmarks.logs"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

TINY = {"sizes_mb": (0.01,)}
CHECK = [sys.executable, "-c", "from kingslayer.harness.cli.main import main; main()", "check"]
LINE = '{"level":"info","ts":"2025-01-31T10:00:00.000Z","logger":"raft","caller":"zap_raft.go:77","msg":"%s"}\n'
NOISE = LINE % "8e9e05c52164694d received MsgVoteResp from 91bc3c398fb3c146 at term 2"
OF_LOCKS = r"^(?P<time>[\d.]+) (?P<process>\S+) (?P<f>acquired|released)"


def election(number: int) -> str:
    """Return the line of a new leader."""
    return LINE % f"{number % 3 + 10:x} became leader at term {number}"


def hold(number: int) -> str:
    """Return the lines of one hold of a lock."""
    return f"{number}.0 web-{number % 3} acquired\n{number}.5 web-{number % 3} released\n"


CASES: dict[str, tuple[Callable[[int], str], int, list[str]]] = {
    "etcd, a term in 100 lines": (election, 99, ["-m", "election"]),
    "--pattern, a term in 100 lines": (
        election,
        99,
        ["-m", "election", "--pattern", r'msg":"(?P<leader>\w+) became leader at term (?P<term>\d+)'],
    ),
    "--pattern, a hold in 200 lines": (hold, 198, ["-m", "lock", "--pattern", OF_LOCKS]),
}


def main(sizes_mb: tuple[float, ...] = (100, 1000)) -> None:
    """Print the figures."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "server.log")
        for name, (lines, others, options) in CASES.items():
            for size_mb in sizes_mb:
                with path.open("w") as file:
                    number = written = 0
                    while written < size_mb * 1e6:
                        written += file.write(lines(number := number + 1) + NOISE * others)
                with subprocess.Popen([*CHECK, path, *options], stdout=subprocess.DEVNULL) as check:  # noqa: S603
                    _, status, used = os.wait4(check.pid, 0)
                assert status == 0
                peak_mb = used.ru_maxrss * (1 if sys.platform == "darwin" else 1024) / 1e6
                print(
                    f"{name:32}{size_mb:6g} MB  {used.ru_utime + used.ru_stime:6.1f} s  {peak_mb:4.0f} MB", flush=True
                )


if __name__ == "__main__":
    main()
