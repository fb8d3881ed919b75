"""Measure the figures of docs/benchmarks.md, one benchmark after the other: python -m benchmarks."""

from __future__ import annotations

import subprocess
import sys
import time
from typing import Final

from benchmarks import names

WORDS: Final = {"benchmarks.nemeses": ["etcd:netns"], "benchmarks.forward": ["100000", "1000000"]}
"""The arguments with which docs/benchmarks.md shows a benchmark."""
OF_FINDINGS: Final = "benchmarks.examples"
"""It counts how often anomalies appear, for hours. docs/findings.md has its commands."""


def main() -> None:
    """Give each a process of its own, because some change their process. One that fails does not stop the others."""
    failed, begin_s = [], time.monotonic()
    for name in (each for each in names() if each != OF_FINDINGS):
        words = ["-m", name, *WORDS.get(name, ())]
        print(f"\nafter {time.monotonic() - begin_s:.0f} s: python {' '.join(words)}", flush=True)
        if subprocess.run([sys.executable, *words], check=False).returncode:  # noqa: S603 - our own module
            failed.append(name)
    if failed:
        sys.exit(f"these benchmarks failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
