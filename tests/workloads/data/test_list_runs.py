"""Whole runs of the workloads set and append in memory: every bug of the register shows in them too."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer.clusters.systems.memory.bugs.register import REGISTER_BUGS
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from tests.harness import virtual_runs
from tests.seeds import seed_count

WORKLOADS = ("set", "append")
SEEDS_MAX = 20
CORRECT_SEEDS = seed_count(6)


def run(workload: str, seed: int, folder: Path, bug: str = "", nemesis: tuple[str, ...] = ()) -> Summary:
    """Return a short run's verdict."""
    options = {"bug": bug} if bug else {}
    shape = RunConfig(
        system="memory",
        workload=workload,
        seed=seed,
        time_limit_s=2.0,
        interval_s=0.5,
        nemesis=nemesis,
        options=options,
    )
    return virtual_runs.run(shape, folder)[0]


@pytest.mark.parametrize("workload", WORKLOADS)
@pytest.mark.parametrize("bug", REGISTER_BUGS)
def test_the_bugs_of_the_register_are_found(workload: str, bug: str, tmp_path: Path) -> None:
    """One of the first seeds is enough for each."""
    nemesis = ("partition",) if bug == "split-brain" else ()
    assert any(run(workload, seed, tmp_path, bug, nemesis).verdict == "invalid" for seed in range(SEEDS_MAX))


@pytest.mark.parametrize("workload", WORKLOADS)
def test_the_correct_form_is_never_accused(workload: str, tmp_path: Path) -> None:
    for seed in range(CORRECT_SEEDS):
        summary = run(workload, seed, tmp_path, nemesis=("partition", "pause", "kill") * (seed % 2))
        assert (summary.verdict, summary.error, summary.anomalies) == ("valid", None, ())
