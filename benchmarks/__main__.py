"""Measure the figures of docs/benchmarks.md, one benchmark after the other: python -m benchmarks."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from benchmarks import names

WORDS: Final = {"benchmarks.nemeses": ["etcd:netns"], "benchmarks.forward": ["100000"]}
"""The arguments with which docs/benchmarks.md shows a benchmark."""
PAGE: Final = Path(__file__).parents[1] / "docs" / "benchmarks.md"


def main() -> None:
    """Give each a process of its own, because some change their process. One that fails does not stop the others."""
    failed = []
    begin_s = time.monotonic()
    page = PAGE.read_text()
    for name in sorted((name for name in names() if f"python -m {name}" in page), key=page.index):
        words = ["-m", name, *WORDS.get(name, ())]
        print(f"\nafter {time.monotonic() - begin_s:.0f} s: python {' '.join(words)}", flush=True)
        if subprocess.run([sys.executable, *words], check=False).returncode:  # noqa: S603 - our own module
            failed.append(name)
    if failed:
        sys.exit(f"these benchmarks failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
