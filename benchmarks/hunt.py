"""How many faults a hunt injects in a minute: python -m benchmarks.hunt [SYSTEM [MINUTES]].

It compares one job with the default, which is as many as the machine bears.
"""

from __future__ import annotations

import json
import resource
import sys
import tempfile
from pathlib import Path
from subprocess import run

from kingslayer.harness.session.pool.children import COMMAND

REAL = True
TINY = {"system": "coordinator", "minutes": 0.01, "options": "--time-limit 3 --nodes 1 --nemesis kill"}


def measure(words: list[str]) -> str:
    """Do a hunt, and return its figures. Only its search counts, and only the faults that were verified."""
    with tempfile.TemporaryDirectory() as folder:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        done = run([*COMMAND, "hunt", *words], cwd=folder, capture_output=True, text=True, check=False)  # noqa: S603
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        if not (journal := Path(folder, "store/latest-night/runs.jsonl")).exists():
            sys.exit(done.stderr)
        lines = [json.loads(line) for line in journal.read_text().splitlines()]
    summaries = [line["outcome"]["summary"] for line in lines]
    minutes = lines[-1]["elapsed_s"] / 60
    faults = sum(fault["verified"] for summary in summaries for fault in summary["faults"])
    judged = sum(summary["verdict"] in ("valid", "invalid") for summary in summaries)
    cpu_s = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return f"{faults / minutes:.0f} faults a minute; {judged} of {len(lines)} runs judged; {cpu_s:.0f} s of CPU time"


def main(system: str = "etcd", minutes: float = 4, *, options: str = "") -> None:
    """Print the figures."""
    words = [system, "--backend", "netns", "--seed", "1", "--for", f"{60 * minutes:g}s", *options.split()]
    for jobs in ("1", ""):
        print(f"--jobs {jobs or 'not given'}: {measure([*words, '--jobs', jobs] if jobs else words)}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1] if sys.argv[1:] else "etcd", float(sys.argv[2]) if sys.argv[2:] else 4)
