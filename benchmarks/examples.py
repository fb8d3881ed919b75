"""Run each test of the real examples with 20 seeds: python -m benchmarks.examples [FOLDER [OPTION OF PYTEST …]].

A test of a wrong variant passes if its anomaly is found. This module is also the plugin of pytest that repeats the
tests and counts. Each repetition draws a new seed.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
FOLDERS = ("sqlite_claim", "postgres_claim", "procrastinate_jobs", "patroni")
SEEDS = 20
REAL = True
TINY = {"folder": "sqlite_claim", "options": ["-k", "test_wrong", "--repetitions=1"]}


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add --repetitions."""
    parser.addoption("--repetitions", type=int, default=SEEDS, help="runs of each test")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat each test."""
    metafunc.fixturenames.append("repetition")
    metafunc.parametrize("repetition", range(metafunc.config.option.repetitions))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how often each test passed."""
    passed, failed, errors = (
        Counter(report.nodeid.partition("[")[0] for report in terminalreporter.stats.get(outcome, ()))
        for outcome in ("passed", "failed", "error")
    )
    for test, runs in (passed + failed + errors).items():
        terminalreporter.write_line(f"{passed[test]} of {runs}  {test}")


def main(folder: str = "", options: Sequence[str] = ()) -> None:
    """Run one session of pytest for a folder, or for each. A test that fails is a result; any other trouble is not."""
    for example in [folder] if folder else FOLDERS:
        argv = [
            sys.executable,
            "-m",
            "pytest",
            "-q",
            "--tb=short",
            "-p",
            "benchmarks.examples",
            ROOT / "examples" / example,
        ]
        environment = os.environ | {"PYTHONPATH": str(ROOT)}
        done = subprocess.run([*argv, *options], env=environment, check=False)  # noqa: S603 - our own command
        if done.returncode != pytest.ExitCode.TESTS_FAILED:
            done.check_returncode()


if __name__ == "__main__":
    main("".join(sys.argv[1:2]), sys.argv[2:])
