"""Measure how long the default suite takes: on five etcd nodes, the templates, the examples, and Temporal.

    python -m benchmarks.suite [SUBJECT [SEED…]]

SUBJECT is etcd, lock, tasks, slow-lock, task_queue, lock_service or temporal. slow-lock is the template of a lock with
a fixed lease of a minute and a start of 15 s. The command `pytest` comes from the PATH of this Python, so an earlier
release is measured with its own Python. The CPU time is that of the whole machine, because servers in containers are
not children of the session. A session that fails has no figure, and ends the benchmark.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from kingslayer.harness.batch.headroom import look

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
BIN = Path(sys.executable).parent
EXAMPLES = Path(__file__).parents[1] / "examples"
TEMPLATES = {"lock": "lock", "tasks": "tasks", "slow-lock": "lock"}
COMMANDS = {
    "etcd": [str(BIN / "pytest"), "--cluster=5"],
    **{name: [str(BIN / "pytest"), "--cluster=1"] for name in TEMPLATES},
    **{name: [str(EXAMPLES / name / "test.sh")] for name in ("task_queue", "lock_service", "temporal")},
}


def project_in(folder: Path, subject: str) -> Path:
    """Return the folder in which to run a subject. A template is created there first."""
    if subject not in TEMPLATES:
        return folder
    argv = [str(BIN / "kingslayer"), "new", "system", "mine", "--kind", TEMPLATES[subject]]
    subprocess.run(argv, cwd=folder, stdout=subprocess.DEVNULL, check=True)  # noqa: S603

    project = folder / "mine"
    if subject == "slow-lock":
        description = project / "kingslayer.toml"
        description.write_text(description.read_text().replace("[client.lock]\n", "[client.lock]\nttl_s = 60\n"))
        server = project / "mine_server.py"
        server.write_text(server.read_text().replace("\nServer((", "\ntime.sleep(15)\nServer(("))
    return project


def main(subjects: Sequence[str] = (*COMMANDS,), seeds: Sequence[str] = ("1",), options: Sequence[str] = ()) -> None:
    """Run one session for each subject and seed, and print its times and its last line."""
    environment = os.environ | {"PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}"}
    for subject in subjects:
        for seed in seeds:
            with tempfile.TemporaryDirectory() as folder:
                argv = [*COMMANDS[subject], f"--cluster-seed={seed}", f"--cluster-store={folder}/store", "-q", *options]
                project = project_in(Path(folder), subject)
                before = look()
                done = subprocess.run(  # noqa: S603
                    argv, cwd=project, env=environment, stdout=subprocess.PIPE, text=True, check=False
                )
                after = look()
            if done.returncode:
                sys.exit(f"{done.stdout}\n{subject}, seed {seed}: pytest ended with exit code {done.returncode}")
            times = f"{after.time_s - before.time_s:.0f} s, {after.busy_s - before.busy_s:.0f} CPU seconds"
            print(f"{subject}, seed {seed}: {times}:", *done.stdout.splitlines()[-1:], flush=True)


if __name__ == "__main__":
    main(sys.argv[1:2] or (*COMMANDS,), sys.argv[2:] or ("1",))
