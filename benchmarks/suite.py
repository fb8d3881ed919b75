"""Measure how long `pytest --cluster=5` takes on etcd.

    python -m benchmarks.suite [PYTEST [OPTION…]]

PYTEST is the command of another installation, such as an earlier release. The CPU time is that of the whole machine,
because servers in containers are not children of the session.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from kingslayer.harness.batch.hunt.headroom import look

REAL = True
TINY = {
    "options": ["--cluster=1", "--cluster-backend=netns", "--cluster-nemesis=none", "--cluster-time-limit=1", "-k[set]"]
}
PYTEST = str(Path(sys.executable).with_name("pytest"))


def main(pytest: str = PYTEST, options: Sequence[str] = ()) -> None:
    """Run one session in an empty folder, and print its times and its last line."""
    with tempfile.TemporaryDirectory() as folder:
        before, argv = look(), [pytest, "--cluster=5", "--cluster-seed=1", "-q", *options]
        done = subprocess.run(argv, cwd=folder, stdout=subprocess.PIPE, text=True, check=False)  # noqa: S603
        after = look()
    print(f"{after.time_s - before.time_s:.0f} s, {after.busy_s - before.busy_s:.0f} CPU seconds")
    print(*done.stdout.splitlines()[-1:])


if __name__ == "__main__":
    main(sys.argv[1] if sys.argv[1:] else PYTEST, sys.argv[2:])
