"""Run each test of the real examples with 20 seeds: python -m benchmarks.examples [FOLDER [OPTION OF PYTEST …]].

A test of a wrong variant passes if its anomaly is found. Install the requirements.txt of each folder first. This module
is also the plugin of pytest that repeats the tests and counts. Each repetition draws a new seed.
"""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
FOLDERS = ("sqlite_claim", "postgres_claim", "procrastinate_jobs", "patroni")
SEEDS = 20


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat each test."""
    metafunc.fixturenames.append("repetition")
    metafunc.parametrize("repetition", range(SEEDS))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how often each test passed."""
    passed, failed, errors = (
        Counter(report.nodeid.partition("[")[0] for report in terminalreporter.stats.get(outcome, ()))
        for outcome in ("passed", "failed", "error")
    )
    for test, runs in (passed + failed + errors).items():
        terminalreporter.write_line(f"{passed[test]} of {runs}  {test}")


def main() -> None:
    """Run one session of pytest for each folder."""
    for folder in sys.argv[1:2] or FOLDERS:
        argv = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "benchmarks.examples", f"examples/{folder}"]
        subprocess.run([*argv, *sys.argv[2:]], cwd=ROOT, check=False)  # noqa: S603 - our own command


if __name__ == "__main__":
    main()
