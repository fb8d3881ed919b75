"""Measure the way from a red session to a proven fix, on the template of a lock whose renewals are not stored.

    python -m benchmarks.red_to_fixed [SEED…]

It runs the suite, the command `shrink` that the suite prints, and `replay` before and after the fix.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.suite import project_in
from kingslayer.harness.bugs.cases import FOLDER, case_files, read_case

REAL = True
TINY = {"options": ["-k", "restart"]}
BIN = Path(sys.executable).parent
MISTAKE = {
    'owner, expiry)")': 'owner, expiry, first)")\ndatabase.executescript("UPDATE locks SET expiry = first")',
    "VALUES (?, ?, ?)": "VALUES (?1, ?2, ?3, ?3)",
}
"""With these replacements, a server that starts knows only the expiry of each grant, and no renewal."""


def timed(label: str, words: Sequence[str], project: Path, exit_code: int) -> str:
    """Run a command, print how long it took, and return its output. Any other exit code ends the benchmark."""
    begin_s = time.monotonic()
    argv = [str(BIN / words[0]), *words[1:]]
    done = subprocess.run(argv, cwd=project, capture_output=True, text=True, check=False)  # noqa: S603
    if done.returncode != exit_code:
        sys.exit(f"{done.stderr}{done.stdout}\n{shlex.join(words)} ended with exit code {done.returncode}")
    print(f"  {label}: {time.monotonic() - begin_s:.1f} s", flush=True)
    return done.stdout


def measure(project: Path, options: Sequence[str]) -> None:
    """Plant the bug, find it, shrink it, and fix it."""
    server = project / "mine_server.py"
    correct = server.read_text()
    wrong = correct
    for old, new in MISTAKE.items():
        wrong = wrong.replace(old, new)
    server.write_text(wrong)

    said = timed("red session", ["pytest", "--cluster=1", "-q", *options], project, exit_code=1)
    command = re.findall("kingslayer shrink .*", said)[-1]
    timed("shrink", shlex.split(command), project, exit_code=0)
    (path,) = case_files([project / FOLDER])
    case = read_case(path)
    print(f"  {len(case.script)} steps, in {case.found.rate} runs: {'; '.join(case.script)}")

    timed("replay of the bug", ["kingslayer", "replay", str(path)], project, exit_code=1)
    server.write_text(correct)
    timed("proof of the fix", ["kingslayer", "replay", str(path)], project, exit_code=0)


def main(seeds: Sequence[str] = ("1",), options: Sequence[str] = ()) -> None:
    """Print the times for each seed."""
    for seed in seeds:
        print(f"seed {seed}:")
        with tempfile.TemporaryDirectory() as folder:
            measure(project_in(Path(folder), "lock", BIN), [f"--cluster-seed={seed}", *options])


if __name__ == "__main__":
    main(sys.argv[1:] or ("1",))
