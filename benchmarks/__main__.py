"""Measure the figures of docs/benchmarks.md, one benchmark after the other: python -m benchmarks."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

PAGE: Final = Path(__file__).parents[1] / "docs" / "benchmarks.md"


def commands() -> list[list[str]]:
    """Return the arguments of Python for each command that the page shows."""
    return [words.split() for words in re.findall(r"python (-m benchmarks\.[^`\n]+)", PAGE.read_text())]


def main() -> None:
    """Give each a process of its own, because some change their process. One that fails does not stop the others."""
    failed = []
    begin_s = time.monotonic()
    for words in commands():
        print(f"\nafter {time.monotonic() - begin_s:.0f} s: python {' '.join(words)}", flush=True)
        if subprocess.run([sys.executable, *words], check=False).returncode:  # noqa: S603 - our own module
            failed.append(words[1])
    if failed:
        sys.exit(f"these benchmarks failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
