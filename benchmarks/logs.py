"""Measure the CPU time and the memory that `kingslayer check` needs for large logs: python -m benchmarks.logs"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

TINY = {"sizes_mb": (0.1,), "lines": 20}
CHECK = [sys.executable, "-c", "from kingslayer.harness.cli.main import main; main()", "check"]
LINE = '{"level":"info","ts":"2025-01-31T10:00:00.000Z","logger":"raft","caller":"zap_raft.go:77","msg":"%s"}\n'
NOISE = LINE % "8e9e05c52164694d received MsgVoteResp from 91bc3c398fb3c146 at term 2"
OF_LOCKS = r"^(?P<time>[\d.]+) (?P<process>\S+) (?P<f>acquired|released)"
OF_RECORDS = r"^(?P<time>\S+) (?P<process>\S+) (?P<f>\w+) (?P<key>\S+)"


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


def records(count: int, grant: str, end: str, keys: int) -> str:
    """Return lines that all match: time, process, operation, key, and a token."""
    times = (datetime(2025, 1, 31) + timedelta(milliseconds=200 * number) for number in range(count))
    rows = (
        (f"{time:%FT%T.%f}Z", f"web-{number // 2 % 7}", (grant, end)[number % 2], f"k{number // 2 % keys}", str(number))
        for number, time in enumerate(times)
    )
    return "".join(" ".join(row) + "\n" for row in rows)


def dense(count: int) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the name, the text and the options of each file in which every line is a record."""
    times = ["--ttl", "30s", "--tolerance", "10ms"]
    lock = ["-m", "lock", *times]
    locks = records(count, "acquired", "released", 50)
    yield "--pattern, 50 locks", locks, [*lock, "--pattern", OF_RECORDS]
    yield "--pattern, 50 locks with tokens", locks, [*lock, "--pattern", OF_RECORDS + r" (?P<token>\d+)"]
    yield "CSV, 50 locks with tokens", "time,process,f,key,token\n" + locks.replace(" ", ","), lock
    tasks = records(count, "claimed", "done", count)
    yield "--pattern, a task in 2 lines", tasks, ["-m", "task-claim", *times, "--pattern", OF_RECORDS]


def measure(name: str, size: str, path: Path, options: list[str]) -> None:
    """Check a valid file, and print the figures."""
    with subprocess.Popen([*CHECK, path, *options], stdout=subprocess.DEVNULL) as check:  # noqa: S603
        _, status, used = os.wait4(check.pid, 0)
    assert status == 0
    peak_mb = used.ru_maxrss * (1 if sys.platform == "darwin" else 1024) / 1e6
    print(f"{name:32}{size:>14}  {used.ru_utime + used.ru_stime:6.1f} s  {peak_mb:4.0f} MB", flush=True)


def main(sizes_mb: tuple[float, ...] = (100,), lines: int = 200_000) -> None:
    """Print the figures."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "server.log")
        for name, (matching, others, options) in CASES.items():
            for size_mb in sizes_mb:
                with path.open("w") as file:
                    number = 0
                    written = 0
                    while written < size_mb * 1e6:
                        written += file.write(matching(number := number + 1) + NOISE * others)
                measure(name, f"{size_mb:g} MB", path, options)
        for name, text, options in dense(lines):
            path.write_text(text)
            measure(name, f"{lines:,} lines", path, options)


if __name__ == "__main__":
    main()
