"""The first seeds of `python -m benchmarks.simulated.runs`."""

from __future__ import annotations

import subprocess
import sys

import pytest

from benchmarks.simulated import runs
from tests.source import ROOT


@pytest.mark.parametrize("seeds", [1, pytest.param(3, marks=pytest.mark.soak)])
def test_the_coordinator_is_valid_in_every_workload(seeds: int) -> None:
    """Under all faults, no run accuses the correct coordinator, and each one comes to a verdict."""
    count = seeds * len(runs.WORKLOADS)
    done = subprocess.run([sys.executable, "-m", runs.__name__, str(count)], cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, f"'valid': {count}" in done.stdout) == (0, True), done.stdout + done.stderr
