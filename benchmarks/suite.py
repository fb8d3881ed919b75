"""Account for the time of the short suite: on five etcd nodes, the templates, the examples, and Temporal.

    python -m benchmarks.suite [SUBJECT [SEED…]]

SUBJECT is etcd, lock, tasks, slow-lock, task_queue, lock_service, temporal or demo. slow-lock is the template of a
lock with a fixed lease of a minute and a start of 15 s. BASELINE in the environment names the checkout of another
release, after `make setup`; each session is then played there, too. PYTEST_ADDOPTS can choose a backend.

It prints the CPU time by kind of process, the time of all clusters by phase, and the evidence. The CPU time is that of
the whole machine, because servers in containers are not children of the session. A session that fails has no figure,
and ends the benchmark.
"""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from benchmarks._account import CpuAccount, RunFiles, cells_of, phases_of, prompt_reads_of, runs_in, situations_of
from kingslayer.harness.session.pool.headroom import look

REAL = True
TINY = {
    "subjects": ["etcd"],
    "options": [
        "--cluster=1",
        "--cluster-backend=netns",
        "--cluster-nemesis=none",
        "--cluster-time-limit=1",
        "-k[set]",
    ],
}
ROOT = Path(__file__).parents[1]
TEMPLATES = {"lock": "lock", "tasks": "tasks", "slow-lock": "lock"}
COMMANDS = {
    "etcd": ["pytest", "--cluster=5"],
    **{name: ["pytest", "--cluster=1"] for name in TEMPLATES},
    **{name: [f"{{root}}/examples/{name}/test.sh"] for name in ("task_queue", "lock_service", "temporal")},
    "demo": ["python", "{root}/examples/demo.py"],
}
LOOK_S = 1.0
"""How often the CPU time of each process is read."""


def project_in(folder: Path, subject: str, programs: Path) -> Path:
    """Return the folder in which to run a subject. A template is created there first."""
    if subject not in TEMPLATES:
        return folder
    argv = [str(programs / "kingslayer"), "new", "system", "mine", "--kind", TEMPLATES[subject]]
    subprocess.run(argv, cwd=folder, stdout=subprocess.DEVNULL, check=True)  # noqa: S603

    project = folder / "mine"
    if subject == "slow-lock":
        description = project / "kingslayer.toml"
        description.write_text(description.read_text().replace("[client.lock]\n", "[client.lock]\nttl_s = 60\n"))
        server = project / "mine_server.py"
        server.write_text(server.read_text().replace("\nServer((", "\ntime.sleep(15)\nServer(("))
    return project


class Account(NamedTuple):
    """What a session has cost, and what it has shown."""

    wall_s: float
    cpu_s: dict[str, float]
    phases_s: dict[str, float]
    runs: list[RunFiles]

    @property
    def cells(self) -> set[str]:
        """The cells of the promises' grid that have evidence."""
        return set().union(*map(cells_of, self.runs))

    @property
    def situations(self) -> set[str]:
        """The situations and life cycles that were reached."""
        return set().union(*map(situations_of, self.runs))

    def __str__(self) -> str:
        operations = sum(run.summary["ops"]["invoke"] for run in self.runs)
        faults = sum(fault["verified"] for run in self.runs for fault in run.summary["faults"])
        return (
            f"{self.wall_s:.0f} s, {sum(self.cpu_s.values()):.0f} CPU seconds, {len(self.runs)} runs\n"
            f"  CPU seconds: {_largest_first(self.cpu_s)}\n"
            f"  seconds of all clusters: {_largest_first(self.phases_s)}\n"
            f"  evidence: {len(self.cells)} cells, {len(self.situations)} situations, {faults} verified faults, "
            f"{operations} operations, {sum(map(prompt_reads_of, self.runs))} reads right after another node's write"
        )


def _largest_first(seconds: dict[str, float]) -> str:
    return ", ".join(f"{name} {seconds[name]:.0f}" for name in sorted(seconds, key=seconds.get, reverse=True))


def measure(subject: str, options: Sequence[str], root: Path, programs: Path) -> Account:
    """Run one session of a checkout, and return its account."""
    environment = os.environ | {"PATH": f"{programs}{os.pathsep}{os.environ['PATH']}", "TZ": "UTC"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder, "store")
        log = Path(folder, "log")
        argv = [*(word.format(root=root) for word in COMMANDS[subject]), f"--cluster-store={store}", "-q", *options]
        project = project_in(Path(folder), subject, programs)

        cpu = CpuAccount()
        before = look()
        with log.open("w") as output:
            session = subprocess.Popen(argv, cwd=project, env=environment, stdout=output, stderr=output)  # noqa: S603
        while session.returncode is None:
            cpu.look(session.pid)
            with suppress(subprocess.TimeoutExpired):
                session.wait(LOOK_S)
        after = look()
        if session.returncode:
            sys.exit(f"{log.read_text()}\n{subject} in {root}: pytest ended with exit code {session.returncode}")

        runs = runs_in(store)
        phases_s: dict[str, float] = Counter()
        for run in runs:
            if run.stands_for_cluster:
                phases_s.update(phases_of(run))
    unseen_s = after.busy_s - before.busy_s - sum(cpu.seconds.values())
    return Account(after.time_s - before.time_s, {**cpu.seconds, "kernel and brief programs": unseen_s}, phases_s, runs)


def compare(ours: Account, theirs: Account) -> str:
    """Return the ratios of two accounts, and the evidence that only the second has."""
    cpu_ratio = sum(ours.cpu_s.values()) / sum(theirs.cpu_s.values())
    lost = sorted((theirs.cells - ours.cells) | (theirs.situations - ours.situations))
    ratios = f"{ours.wall_s / theirs.wall_s:.2f} of the time, {cpu_ratio:.2f} of the CPU time"
    return f"{ratios}\n  only in the baseline: {', '.join(lost) or 'nothing'}"


def main(subjects: Sequence[str] = (*COMMANDS,), seeds: Sequence[str] = ("1",), options: Sequence[str] = ()) -> None:
    """Run one session for each subject, seed and checkout."""
    programs_by_root = {ROOT: Path(sys.executable).parent}
    if baseline := os.environ.get("BASELINE"):
        programs_by_root[Path(baseline).absolute()] = Path(baseline, ".venv", "bin").absolute()
    for subject, seed in itertools.product(subjects, seeds):
        accounts = []
        for root, programs in programs_by_root.items():
            accounts.append(measure(subject, [f"--cluster-seed={seed}", *options], root, programs))
            print(f"{subject}, seed {seed}, {root.name}: {accounts[-1]}", flush=True)
        if baseline:
            print(f"{subject}, seed {seed}: {compare(accounts[0], accounts[-1])}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:2] or (*COMMANDS,), sys.argv[2:] or ("1",))
