"""Measure how long the default suite takes: on five etcd nodes, the templates, the examples, and Temporal.

    python -m benchmarks.suite [SUBJECT [SEED…]]

SUBJECT is etcd, lock, tasks, slow-lock, task_queue, lock_service, temporal or demo. slow-lock is the template of a
lock with a fixed lease of a minute and a start of 15 s. BASELINE in the environment names the checkout of another
release, after `make setup`; each session is then played there, too. PYTEST_ADDOPTS can choose a backend.

The CPU time is that of the whole machine, because servers in containers are not children of the session. A session that
fails has no figure, and ends the benchmark.
"""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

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
PRIMITIVES = ("register.", "lock.", "election.", "lease.", "tasks.")
FAULTS = ("clock", "kill", "partition", "pause")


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


def cells_in(store: Path) -> dict[str, bool]:
    """Return whether each promise of PRIMITIVES that the system makes has evidence under each of FAULTS."""
    cells: dict[str, bool] = {}
    for path in store.glob("*/*/verdict.json"):
        summary = json.loads(path.read_text())
        promises = summary.get("promises", {})
        made = [name for name, obstacle in promises.items() if name.startswith(PRIMITIVES) and not obstacle]
        for promise, fault in itertools.product(made, FAULTS):
            cell = f"{promise} under {fault}"
            cells[cell] = cells.get(cell, False) or fault in summary.get("evidence", {}).get(promise, ())
    return cells


def measure(subject: str, options: Sequence[str], root: Path, programs: Path) -> str:
    """Run one session of a checkout, and return its times and its evidence."""
    environment = os.environ | {"PATH": f"{programs}{os.pathsep}{os.environ['PATH']}"}
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder, "store")
        argv = [*(word.format(root=root) for word in COMMANDS[subject]), f"--cluster-store={store}", "-q", *options]
        project = project_in(Path(folder), subject, programs)
        before = look()
        done = subprocess.run(argv, cwd=project, env=environment, stdout=subprocess.PIPE, text=True, check=False)  # noqa: S603
        after = look()
        cells = cells_in(store)
        runs = len([*store.glob("*/*/verdict.json")])
    if done.returncode:
        sys.exit(f"{done.stdout}\n{subject} in {root}: pytest ended with exit code {done.returncode}")

    times = f"{after.time_s - before.time_s:.0f} s, {after.busy_s - before.busy_s:.0f} CPU seconds"
    empty = [cell for cell, has_evidence in cells.items() if not has_evidence]
    return f"{times}, {runs} runs, {len(cells) - len(empty)} of {len(cells)} cells\n  empty: {', '.join(empty)}"


def main(subjects: Sequence[str] = (*COMMANDS,), seeds: Sequence[str] = ("1",), options: Sequence[str] = ()) -> None:
    """Run one session for each subject, seed and checkout."""
    programs_by_root = {ROOT: Path(sys.executable).parent}
    if baseline := os.environ.get("BASELINE"):
        programs_by_root[Path(baseline).absolute()] = Path(baseline, ".venv", "bin").absolute()
    for subject, seed, root in itertools.product(subjects, seeds, programs_by_root):
        figures = measure(subject, [f"--cluster-seed={seed}", *options], root, programs_by_root[root])
        print(f"{subject}, seed {seed}, {root.name}: {figures}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:2] or (*COMMANDS,), sys.argv[2:] or ("1",))
