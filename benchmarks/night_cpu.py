"""Measure where the CPU time of the short suite and of a night goes, on a light server with a client program.

    python -m benchmarks.night_cpu [OTHER_CHECKOUT [SESSION…]]

OTHER_CHECKOUT is the folder of another release, after `make setup`. Each session then runs there at the same time, so
both see the same load. SESSION is `short`, or the budget of a night, such as `6m`. The server is in benchmarks/light.

It needs Linux. The nodes are network namespaces, so every process of a session descends from it, and is counted.
"""

from __future__ import annotations

import json
import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from kingslayer.clusters.agent.processes import adopt_orphans, below, die_with
from kingslayer.clusters.systems.etcd.install import install

REAL = True
TINY = {"sessions": ["short"], "options": ["--cluster-nemesis=none", "--cluster-time-limit=1", "-k[register]"]}
ROOT = Path(__file__).parents[1]
ETCD_VERSION = "3.5.30"
"""etcd 3.6 has no v2 API."""
LOOK_S = 0.5
"""How often the servers' CPU time is read. A server's time after the last reading is missing from their share."""
LINGER_S = 30.0
"""How long detached processes may take to end after their session."""


class Figures(NamedTuple):
    """What one session cost, and what it did."""

    exit_code: int
    wall_s: float
    cpu_s: float
    servers_cpu_s: float
    runs: int
    verified_faults: int
    program_starts: int

    @property
    def faults_per_cpu_minute(self) -> float:
        """The verified faults for each minute of CPU time."""
        return 60 * self.verified_faults / self.cpu_s

    def __str__(self) -> str:
        return (
            f"{self.cpu_s:.1f} CPU seconds in {self.wall_s:.0f} s, {self.runs} runs, "
            f"{self.verified_faults} verified faults, {self.faults_per_cpu_minute:.1f} per CPU minute, "
            f"{self.program_starts} program starts, servers {self.servers_cpu_s / self.cpu_s:.0%}, "
            f"exit code {self.exit_code}"
        )


def server_ticks() -> Counter[int]:
    """Return the CPU time of each server below this process, in clock ticks, by pid."""
    ticks: Counter[int] = Counter()
    for pid in below(os.getpid()):
        with suppress(OSError):  # it may end while we look
            is_server = b"--enable-v2" in Path(f"/proc/{pid}/cmdline").read_bytes()  # its name may be its loader's
            if is_server:
                user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
                ticks[pid] = int(user) + int(system)
    return ticks


def reap_orphans() -> None:
    """Wait for the detached processes of a session. The kernel adds a process's CPU time to whoever reaps it."""
    deadline_s = time.monotonic() + LINGER_S
    with suppress(ChildProcessError):
        while time.monotonic() < deadline_s:
            pid, _ = os.waitpid(-1, os.WNOHANG)
            if not pid:
                time.sleep(LOOK_S)
        sys.exit(f"the processes {below(os.getpid())} outlived their session, so their CPU time is unknown")


def measure(programs: Path, etcd: Path, options: Sequence[str]) -> Figures:
    """Run one session with the pytest in `programs`. The calling process must have had no other children."""
    adopt_orphans()
    environment = os.environ | {"PATH": f"{programs}{os.pathsep}{os.environ['PATH']}"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    argv = ["pytest", "-q", "--cluster=3", "--cluster-backend=netns", "--cluster-seed=1", *options]

    with tempfile.TemporaryDirectory() as folder:
        project = Path(shutil.copytree(ROOT / "benchmarks/light", Path(folder, "light")))
        description = project / "kingslayer.toml"
        description.write_text(description.read_text().replace('etcd = "etcd"', f'etcd = "{etcd}"'))
        (project / "pytest.ini").write_text("[pytest]\n")
        (project / "starts").touch()
        log = Path(folder, "log")

        started_s = time.monotonic()
        ticks: Counter[int] = Counter()
        with log.open("w") as output:
            end_with_us = partial(die_with, os.getpid())
            session = subprocess.Popen(argv, cwd=project, env=environment, stdout=output, preexec_fn=end_with_us)  # noqa: S603
        while session.poll() is None:
            ticks |= server_ticks()
            time.sleep(LOOK_S)
        wall_s = time.monotonic() - started_s
        reap_orphans()
        if session.returncode:
            print(log.read_text(), file=sys.stderr)

        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        paths = {path.resolve() for path in project.glob("store/*/*/verdict.json")}
        verdicts = [json.loads(path.read_text()) for path in paths]
        return Figures(
            exit_code=session.returncode,
            wall_s=wall_s,
            cpu_s=usage.ru_utime + usage.ru_stime,
            servers_cpu_s=ticks.total() / os.sysconf("SC_CLK_TCK"),
            runs=len(verdicts),
            verified_faults=sum(fault["verified"] for verdict in verdicts for fault in verdict.get("faults", ())),
            program_starts=(project / "starts").stat().st_size,
        )


def main(other: Path | None = None, sessions: Sequence[str] = ("short", "6m"), options: Sequence[str] = ()) -> None:
    """Run each session in this checkout and in the other one, side by side."""
    etcd = install(ETCD_VERSION).paths[0]
    programs_by_root = {ROOT: Path(sys.executable).parent}
    if other is not None:
        programs_by_root[other] = other / ".venv/bin"

    for session in sessions:
        budget = [] if session == "short" else ["--cluster-full", f"--cluster-budget={session}"]
        measure_with = partial(measure, etcd=etcd, options=[*budget, *options])
        with ProcessPoolExecutor(
            len(programs_by_root), max_tasks_per_child=1, initializer=die_with, initargs=(os.getpid(), signal.SIGKILL)
        ) as pool:
            results = list(pool.map(measure_with, programs_by_root.values()))

        for root, figures in zip(programs_by_root, results, strict=True):
            print(f"{session}, {root.name}: {figures}", flush=True)
        ours, theirs = results[0], results[-1]
        if other is not None and theirs.verified_faults:
            density = ours.faults_per_cpu_minute / theirs.faults_per_cpu_minute
            ratios = f"{ours.cpu_s / theirs.cpu_s:.2f} of the CPU time, {density:.2f} times the faults per CPU minute"
            print(f"{session}: {ratios}", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute() if sys.argv[1:] else None, sys.argv[2:] or ("short", "6m"))
