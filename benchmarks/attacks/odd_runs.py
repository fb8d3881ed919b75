"""Short runs of a correct system with odd settings, on a machine that is starved or pauses. None may be accused.

    python -m benchmarks.attacks.odd_runs RUNS SEED

Prints a line for each run, and at the end the commands of the runs that were accused. They exit with 1 if there is one.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Final

from kingslayer.clusters.agent.processes import descendants, parents
from kingslayer.workloads import WORKLOADS

JOBS: Final = 2
LIMIT_S: Final = 240.0
EXIT_CODES: Final = {"valid": 0, "invalid": 1, "unknown": 3, "error": 4}

ONE_PROCESSOR: Final = ("taskset", "--cpu-list", "0")
"""A starved run shares this processor with busy programs. The others are left to the rest of the machine."""

HARMLESS: Final = ("none", "kill")
"""Faults under which etcd keeps the promises of its leases. See docs/findings.md for the others."""

REGISTERS: Final = ("register", "set", "append")


def command(random: Random) -> list[str]:
    """Return the arguments of a random run."""
    workload = random.choice(list(WORKLOADS))
    faults = (*HARMLESS, "partition", "pause", "common") if workload in REGISTERS else HARMLESS
    words = {
        "--workload": workload,
        "--nemesis": random.choice(faults),
        "--nodes": random.choice((1, 2, 3, 9)),
        "--concurrency": random.choice((1, 20, 500)),
        "--op-timeout": random.choice((0.05, 1, 30)),
        "--time-limit": random.choice((3, 5, 8)),
        "--interval": 2,
        "--seed": random.randrange(10**6),
        "--backend": "netns",
    }
    if words["--nodes"] == 1 and words["--nemesis"] not in HARMLESS:
        words["--nemesis"] = "pause"  # the others need a second node
    return ["run", "etcd", *(str(word) for pair in words.items() for word in pair)]


@contextmanager
def starved() -> Iterator[None]:
    """Keep one processor busy inside the block, with four programs."""
    programs = [subprocess.Popen([*ONE_PROCESSOR, sys.executable, "-c", "while True: pass"]) for _ in range(4)]
    try:
        yield
    finally:
        for program in programs:
            program.kill()
            program.wait()


def pause(run: subprocess.Popen[bytes], random: Random) -> None:
    """Stop the harness and its nodes for some seconds, as a machine that sleeps does."""
    with suppress(subprocess.TimeoutExpired):
        run.wait(random.uniform(2, 8))
        return
    stopped = [run.pid, *descendants(run.pid, parents())]
    for number in (signal.SIGSTOP, signal.SIGCONT):
        for pid in stopped:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        if number == signal.SIGSTOP:
            time.sleep(random.uniform(0.5, 8))


def verdict_of(store: Path, code: int) -> str:
    """Return the stored verdict of a run, or the exit code if they do not fit."""
    verdicts = [json.loads(path.read_bytes())["verdict"] for path in store.glob("*/*/verdict.json")]
    (verdict,) = verdicts or ["error"]
    return verdict if EXIT_CODES[verdict] == code else f"code {code}"


def attack(seed: int, folder: Path) -> tuple[str, str]:
    """Do one run. Return its verdict and its command."""
    random = Random(seed)
    words = command(random)
    machine = random.choice(("calm", "calm", "paused", "starved"))
    store = folder / str(seed)
    store.mkdir(parents=True)
    argv = [str(Path(sys.executable).with_name("kingslayer")), *words, "--store", str(store)]
    if machine == "starved":
        argv = [*ONE_PROCESSOR, *argv]
    with (store / "said").open("wb") as said:
        run = subprocess.Popen(argv, stdout=said, stderr=said, start_new_session=True)
        if machine == "starved":
            with starved():
                run.wait(LIMIT_S)
        else:
            if machine == "paused":
                pause(run, random)
            run.wait(LIMIT_S)
    verdict = verdict_of(store, run.returncode)
    told = f"{machine:8} kingslayer {' '.join(words)}"
    print(f"{seed:6} {verdict:8} {told}", flush=True)
    return verdict, f"{told}  # {store}/said"


def main(arguments: Sequence[str]) -> int:
    """Do the runs, and print the verdicts."""
    runs, seed = (int(word) for word in (*arguments, "100", "1")[:2]) if arguments else (200, 1)
    folder = Path(tempfile.mkdtemp(prefix="odd-runs-"))
    with ThreadPoolExecutor(JOBS) as pool:
        results = list(pool.map(lambda number: attack(number, folder), range(seed, seed + runs)))
    print(dict(Counter(verdict for verdict, _ in results)))
    wrong = [told for verdict, told in results if verdict not in EXIT_CODES or verdict == "invalid"]
    print("\n".join(wrong))
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
