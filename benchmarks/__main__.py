"""Run all benchmarks at full size, one after the other: python -m benchmarks."""

from __future__ import annotations

import subprocess
import sys

from benchmarks import names


def main() -> None:
    """Give each a process of its own, because some change their process. One that fails does not stop the others."""
    failed = []
    for name in names():
        print(f"\npython -m {name}", flush=True)
        if subprocess.run([sys.executable, "-m", name], check=False).returncode:  # noqa: S603 - our own module
            failed.append(name)
    if failed:
        sys.exit(f"these benchmarks failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
